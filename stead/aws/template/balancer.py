"""Define the load balancer resources that route requests to the hosts.

These are a target group and either a new load balancer or a rule in an existing listener.

`fleet` has the template's options. Its `own_stack` is set if `stead apply` manages the stack, and
is None for `stead aws template`.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Final

from stead.aws.template.elements import Resource, ResourceAttributes, attribute, ref, resource
from stead.aws.template.hosts import build_listener
from stead.aws.template.network import get_vpc_id, list_subnet_ids
from stead.aws.template.options import HEALTH_PORT, Fleet, build_tags
from stead.aws.template.stack_record import StackSettings

# The time for in-flight requests to finish when a host leaves the target group.
DRAIN_S: Final = 60
REDIRECT_ACTION: Final = {
    "Type": "redirect",
    "RedirectConfig": {"Protocol": "HTTPS", "Port": "443", "StatusCode": "HTTP_301"},
}


def build_balancer_resources(fleet: Fleet) -> dict[str, Resource]:
    """Return the load balancer resources by logical ID.

    The result is empty if the port is 0 or the fleet uses an existing target group.
    """
    if not fleet.port or fleet.existing_target_group:
        return {}
    if fleet.own_stack is not None:
        return build_own_balancer(fleet, fleet.own_stack)
    forward_action = build_forward_action("Targets")
    if fleet.listener:
        resources = {"ListenerRule": build_listener_rule(fleet, forward_action)}
    else:
        http_action = REDIRECT_ACTION if fleet.has_https else forward_action
        resources = build_new_balancer(fleet, http_action, forward_action)
    check = {"HealthCheckPath": fleet.health_path, "Matcher": {"HttpCode": "200-299"}}
    return {**resources, "Targets": build_target_group(fleet, check)}


def build_own_balancer(fleet: Fleet, settings: StackSettings) -> dict[str, Resource]:
    """Return the load balancer of a stack that `stead apply` manages, with its target groups."""
    actions = [build_forward_action(target.logical_id) for target in settings.targets]
    # There are two targets while the service's port changes: the present one and the next. A
    # listener for HTTPS that is added meanwhile starts with the next one.
    if settings.is_https_next:
        resources = build_new_balancer(fleet, actions[0], actions[-1])
    else:
        http_action = REDIRECT_ACTION if fleet.has_https else actions[0]
        resources = build_new_balancer(fleet, http_action, actions[0])
    for target in settings.targets:
        # Only the package knows its own check.
        path = f"/v1/services/{target.service}/health"
        check = {"HealthCheckPort": str(HEALTH_PORT), "HealthCheckPath": path}
        resources[target.logical_id] = build_target_group(replace(fleet, port=target.port), check)
    return resources


def build_forward_action(target_group: str) -> dict[str, object]:
    return {"Type": "forward", "TargetGroupArn": ref(target_group)}


def build_target_group(fleet: Fleet, health_check: Mapping[str, object]) -> Resource:
    properties = {
        "Name": fleet.target_group_name,
        "VpcId": get_vpc_id(fleet),
        "TargetType": "instance",
        "Protocol": "HTTP",
        "Port": fleet.port,
        **health_check,
        "HealthCheckIntervalSeconds": 10,
        "HealthyThresholdCount": 2,
        "UnhealthyThresholdCount": 2,
        "TargetGroupAttributes": [
            {"Key": "deregistration_delay.timeout_seconds", "Value": str(DRAIN_S)}
        ],
        "Tags": build_tags(fleet, "targets"),
    }
    return resource("ElasticLoadBalancingV2::TargetGroup", properties)


def build_listener_rule(fleet: Fleet, forward_action: Mapping[str, object]) -> Resource:
    """Return the rule that selects the fleet's requests in an existing listener."""
    host_condition = {
        "Field": "host-header",
        "HostHeaderConfig": {"Values": list(fleet.listener_hosts)},
    }
    catch_all = {"Field": "path-pattern", "PathPatternConfig": {"Values": ["/*"]}}
    properties = {
        "ListenerArn": fleet.listener,
        "Priority": fleet.listener_priority,
        "Conditions": [host_condition if fleet.listener_hosts else catch_all],
        "Actions": [forward_action],
    }
    return resource("ElasticLoadBalancingV2::ListenerRule", properties)


def build_new_balancer(
    fleet: Fleet, http_action: Mapping[str, object], https_action: Mapping[str, object]
) -> dict[str, Resource]:
    properties = {
        "Type": "application",
        "Scheme": "internet-facing",
        "Subnets": list_subnet_ids(fleet),
        "SecurityGroups": [attribute("GroupId", "BalancerGroup")],
        "Tags": build_tags(fleet, "balancer"),
    }
    dependencies: ResourceAttributes = {} if fleet.vpc else {"DependsOn": "DefaultRoute"}
    resources = {
        "Balancer": resource("ElasticLoadBalancingV2::LoadBalancer", properties, **dependencies),
        "Listener": build_listener(80, "HTTP", http_action),
    }
    if fleet.has_https:
        resources["SecureListener"] = build_listener(
            443,
            "HTTPS",
            https_action,
            Certificates=[{"CertificateArn": fleet.certificate or ref("Certificate")}],
            SslPolicy="ELBSecurityPolicy-TLS13-1-2-2021-06",
        )
        # When a certificate is added, port 80 must not redirect before port 443 is open.
        resources["Listener"]["DependsOn"] = "SecureListener"
    return resources
