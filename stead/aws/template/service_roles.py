"""Define the IAM roles that belong to single services.

Only the hosts' role may assume such a role. The supervisor does so and gives the credentials to the
service (see supervisor/service/role_credentials.py).
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from copy import deepcopy
from dataclasses import replace

from hart.toml import dumps, loads
from stead.aws.template.elements import Output, Resource, Value, attribute, resource
from stead.aws.template.options import POLICY_ARN, Fleet
from steadlib.errors import UsageError
from supervisor.model.spec.publication import ANY_SOURCE, Publication
from supervisor.model.spec.spec import ServiceSpec


def add_service_roles(
    fleet: Fleet, options: Sequence[str], services: Mapping[str, ServiceSpec]
) -> Fleet:
    """Return the fleet with the roles from `--service-role` and from the specs of its services."""
    policies_by_service: dict[str, tuple[str, ...]] = {}
    for option in dict.fromkeys(options):
        name, has_policy, policy = option.partition("=")
        subject = f"--service-role {option}"
        if name not in services:
            raise UsageError(
                subject,
                f"the hosts have no service {name} (available: {', '.join(services) or 'none'})",
                next="name a service from --service or --file, without its origin",
            )
        if services[name].aws_role:
            raise UsageError(
                subject,
                f"the service already has the role {services[name].aws_role}",
                next="remove this option, or remove aws_role from --file",
            )
        if has_policy and not POLICY_ARN.fullmatch(policy):
            raise UsageError(
                subject,
                f"{policy!r} is not the ARN of a managed policy",
                next="aws iam list-policies",
            )
        policies_by_service.setdefault(name, ())
        if policy:
            policies_by_service[name] += (policy,)
    # Terraform's names are derived from the logical IDs, and are in lowercase.
    logical_ids = {get_logical_id(name).lower() for name in policies_by_service}
    if len(logical_ids) < len(policies_by_service):
        raise UsageError(
            "--service-role",
            "two of the services have names that differ only in case or punctuation",
            next="rename one of the services in --file",
        )
    existing_roles = sorted({spec.aws_role for spec in services.values() if spec.aws_role})
    return replace(
        fleet, service_roles=policies_by_service, existing_service_roles=tuple(existing_roles)
    )


def get_logical_id(service: str) -> str:
    """Return the logical ID of a service's role, such as `ServiceWebRole`.

    AWS derives the role's name from it. The fixed prefix ensures that a join rule for `HostRole-*`
    never matches the role of a service.
    """
    return f"Service{''.join(word.capitalize() for word in re.split('[-_]', service))}Role"


def list_service_role_arns(fleet: Fleet) -> list[Value]:
    """Return the ARNs of the roles that the hosts assume for their services."""
    created_roles = [attribute("Arn", get_logical_id(name)) for name in fleet.service_roles]
    return [*created_roles, *fleet.existing_service_roles]


def build_service_roles(fleet: Fleet) -> dict[str, Resource]:
    trust = {
        "Effect": "Allow",
        "Principal": {"AWS": attribute("Arn", "HostRole")},
        "Action": "sts:AssumeRole",
    }
    resources: dict[str, Resource] = {}
    for name, policies in fleet.service_roles.items():
        properties: dict[str, object] = {
            "Description": f"Service {name} of the ring {fleet.ring}",
            "AssumeRolePolicyDocument": {"Version": "2012-10-17", "Statement": [trust]},
            # Terraform would keep the last policy attached if an empty list were omitted.
            "ManagedPolicyArns": list(policies),
        }
        resources[get_logical_id(name)] = resource("IAM::Role", properties)
    return resources


def build_service_role_outputs(fleet: Fleet) -> dict[str, Output]:
    return {
        get_logical_id(name): {
            "Description": f"IAM role of the service {name}",
            "Value": attribute("Arn", get_logical_id(name)),
        }
        for name in fleet.service_roles
    }


def render_host_file(fleet: Fleet) -> str:
    """Return the host file for Fn::Sub, with a placeholder for each role that the stack creates.

    An isolated service admits its load balancer, unless the file names the networks to admit.
    """
    # Escape `${` in the user's text, so that Fn::Sub does not treat it as a placeholder.
    escaped_text = fleet.host_file.replace("${", "${!")
    original = loads(escaped_text, thing="--file")
    document = deepcopy(original)
    for name, service in document.get("service", {}).items():
        if name in fleet.service_roles:
            service |= {"isolate": True, "aws_role": f"${{{get_logical_id(name)}.Arn}}"}
        if service.get("isolate"):
            for balancer in service.get("load_balancers", ()):
                match = re.search(r",port=(\d+)", balancer)
                port = int(match[1]) if match else fleet.port
                service["publish"] = admit_balancer(service.get("publish", []), port)
    return escaped_text if document == original else dumps(document)


def admit_balancer(sources: Sequence[str], port: int) -> list[str]:
    """Open the port unless a network may already use it. The security group limits the sources."""
    networks = [item for item in map(Publication.parse, sources) if not item.is_group]
    if any(item.covers(port) for item in networks):
        return list(sources)
    return [*sources, f"{port}={ANY_SOURCE}" if networks and port else ANY_SOURCE]
