"""Define a security group for each role of a stack that `stead apply` manages.

A *role* is one of the fleet file, such as `web`, and `group` has the template's options for it.

A *link* opens all ports of one role to another. The ports follow from packages and settings, whose
changes must not need a change of the stack.
"""

from __future__ import annotations

from typing import Final

from stead.aws.template.elements import Resource, attribute, resource
from stead.aws.template.network import build_ingress_rule, build_security_group
from stead.aws.template.options import HEALTH_PORT, Fleet

ROLE_GROUP: Final = "RoleGroup"  # The last part of the logical ID of each group.


def build_role_network(group: Fleet) -> dict[str, Resource]:
    """Return the security group of one role, and the rules that admit its clients."""
    if (settings := group.own_stack) is None:
        return {}
    name, role = group.qualify(ROLE_GROUP), group.host_label
    # Each rule is a resource, because two groups cannot refer to each other in their own rules.
    rules: dict[str, dict[str, object]] = {}
    for client in settings.roles:
        if client.name != role and (client.name, role) not in settings.links:
            continue
        for protocol in ("tcp", "udp"):
            rule = build_ingress_rule(
                0,
                description=f"role {client.name}",
                protocol=protocol,
                SourceSecurityGroupId=attribute("GroupId", client.id_prefix + ROLE_GROUP),
            )
            rules[f"From{client.id_prefix}{protocol.capitalize()}"] = rule | {"ToPort": 65535}
    balancer = attribute("GroupId", "BalancerGroup")
    for target in (target for target in settings.targets if role in target.roles):
        for purpose, port in ((f"Requests{target.port}", target.port), ("Checks", HEALTH_PORT)):
            rules[f"Balancer{purpose}"] = build_ingress_rule(
                port, description="load balancer", SourceSecurityGroupId=balancer
            )
    return {
        name: build_security_group(group, f"role {role}", []),
        **{
            group.qualify(suffix): resource(
                "EC2::SecurityGroupIngress", {"GroupId": attribute("GroupId", name), **rule}
            )
            for suffix, rule in rules.items()
        },
    }
