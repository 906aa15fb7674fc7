"""Gather the facts for `stead aws doctor` with concurrent API calls that change nothing.

core/findings.py evaluates the facts.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Collection, Mapping
from email.utils import parsedate_to_datetime
from typing import Any, Final

from msgspec.structs import replace

from hart.installed.pins import read_table
from hart.root import Root
from stead.aws.doctor.core.findings import AwsFacts, PermissionFact, ProbeProblem
from stead.aws.doctor.core.permission_probes import (
    Access,
    HarmlessCall,
    ProbeResources,
    choose_harmless_call,
    classify_access,
    find_ring_target_group,
)
from stead.aws.doctor.core.ring_rules import find_blocked_hosts, parse_ring_hosts
from stead.aws.template.options import RING_TAG
from steadlib.clouds.aws.client import Aws
from steadlib.errors import SteadError, UnavailableError
from supervisor.base import clock
from supervisor.features.clouds.aws.join.core.selector import GROUP_TAG
from supervisor.features.clouds.aws.permissions import (
    OPTION_BY_SERVICE,
    OPTIONAL_FEATURES,
    STACK_FEATURES,
    load_permissions,
)
from supervisor.features.clouds.aws.service_role import assume_role
from supervisor.model.aws_role import build_session_name

# The timeout for one call, including retries. It is short because a user is waiting.
CALL_TIMEOUT_S: Final = 20.0


class Probes:
    """An AWS client for one run that records unresponsive services in `unresponsive_services`."""

    def __init__(self, aws: Aws) -> None:
        self._aws = aws
        self.unresponsive_services: set[str] = set()

    async def call_api(self, service: str, operation: str, **parameters: Any) -> dict[str, Any]:
        """Call an AWS API, and raise UnavailableError after `CALL_TIMEOUT_S` seconds."""
        try:
            async with asyncio.timeout(CALL_TIMEOUT_S):
                return await self._aws.call(service, operation, **parameters)
        except TimeoutError:
            self.unresponsive_services.add(service)
            raise UnavailableError(
                f"AWS {service}", f"did not respond within {CALL_TIMEOUT_S:g} s"
            ) from None
        except UnavailableError as error:
            if "code" not in error.data:  # An error code means that the service did respond.
                self.unresponsive_services.add(service)
            raise

    async def try_call_api(
        self, service: str, operation: str, **parameters: Any
    ) -> dict[str, Any] | None:
        """Call an AWS API, and return None if the call fails.

        The check of the corresponding permission reports the reason.
        """
        try:
            return await self.call_api(service, operation, **parameters)
        except SteadError:
            return None

    async def check_permission(
        self, feature: str, permission: str, resources: ProbeResources, *, is_required: bool = False
    ) -> PermissionFact:
        """Test whether the role has a permission.

        If `is_required` is true, the operator named the feature explicitly, so the permission is
        treated as required.
        """
        call: HarmlessCall | str
        if feature == "depot":
            call = "the names of the bucket and the secrets are known only to the depot"
        else:
            call = choose_harmless_call(feature, permission, resources)
        if isinstance(call, HarmlessCall):
            try:
                await self.call_api(call.service, call.operation, **call.parameters)
                access, reason = classify_access(None)
            except SteadError as error:
                access, reason = classify_access(error)
        else:  # `call` is the reason why the permission cannot be tested.
            access, reason = Access.UNKNOWN, call
        service, _, _action = permission.partition(":")
        # Some AWS services are used only if the supervisor has a certain command-line option.
        option = "" if is_required else OPTION_BY_SERVICE.get(service, "")
        return PermissionFact(
            feature=feature, permission=permission, access=access, reason=reason, option=option
        )


async def gather_facts(
    aws: Aws, ring: str, features: Collection[str], root: Root | None = None
) -> AwsFacts:
    """Gather all facts about this instance, within a minute.

    Without credentials, return only the facts that do not require them. `ring` is the name of the
    Stead cluster. If it is empty, read it from the instance's tag. If `root` is given, also test
    the roles of the services that are loaded there.
    """
    probes = Probes(aws)
    try:
        identity = await aws.metadata.identity()
        facts = AwsFacts(instance=identity.instance, region=identity.region)
    except SteadError as error:
        facts = AwsFacts(metadata_problem=ProbeProblem(description=error.cause, fix=error.next))
    try:
        caller = await probes.call_api("sts", "GetCallerIdentity")
    except SteadError as error:
        return replace(
            facts,
            caller_problem=ProbeProblem(description=error.cause, fix=error.next),
            unresponsive_services=tuple(probes.unresponsive_services),
        )
    facts = replace(
        facts, caller=caller["Arn"], skew_s=measure_clock_skew(caller), region=await aws.region()
    )
    if root is not None and (not features or "service-roles" in features):
        facts = replace(facts, service_role_problems=await check_service_roles(aws, root))
    instance = await describe_instance(probes, facts.instance)
    resources = await _find_probe_resources(probes, instance, ring)
    permissions = await _check_permissions(probes, features, resources)
    return replace(
        await add_reachability(facts, probes, instance, resources.ring),
        metadata_options=instance.get("MetadataOptions"),
        permissions=permissions,
        ring=resources.ring,
        unresponsive_services=tuple(sorted(probes.unresponsive_services)),
    )


async def check_service_roles(aws: Aws, root: Root) -> dict[str, ProbeProblem | None]:
    """Try to assume the role of each loaded service that has one, and discard the credentials."""
    problems: dict[str, ProbeProblem | None] = {}
    for path in sorted((root.sup / "specs").glob("*.spec")):
        spec = read_table(path)
        if not (role := spec.get("aws_role")):
            continue
        # Use the supervisor's session name, because a trust policy can require it.
        service_group = f"{path.stem}.{spec.get('group', 'default')}"
        try:
            await assume_role(aws, role, build_session_name(service_group, socket.gethostname()))
        except SteadError as error:
            problems[path.stem] = ProbeProblem(description=str(error), fix=error.next)
        else:
            problems[path.stem] = None
    return problems


async def _find_probe_resources(
    probes: Probes, instance: Mapping[str, Any], ring: str
) -> ProbeResources:
    """Find the ring, the Auto Scaling group and the target group that the instance belongs to."""
    tags = {tag["Key"]: tag["Value"] for tag in instance.get("Tags", ())}
    ring = ring or tags.get(RING_TAG, "")
    target_groups = await probes.try_call_api("elbv2", "DescribeTargetGroups") if ring else None
    return ProbeResources(
        ring=ring,
        scaling_group=tags.get(GROUP_TAG, ""),
        target_group=find_ring_target_group(target_groups or {}, ring),
    )


async def _check_permissions(
    probes: Probes, features: Collection[str], resources: ProbeResources
) -> tuple[PermissionFact, ...]:
    """Test the permissions of `features`, or by default those of all non-optional features."""
    selected_features = features or (load_permissions().keys() - OPTIONAL_FEATURES - STACK_FEATURES)
    checks = [
        probes.check_permission(feature, permission, resources, is_required=bool(features))
        for feature, permissions in load_permissions().items()
        if feature in selected_features
        for permission in permissions
    ]
    return tuple(await asyncio.gather(*checks))


async def describe_instance(probes: Probes, instance_id: str) -> Mapping[str, Any]:
    """Return the EC2 description of an instance, or an empty mapping if it is unavailable."""
    if not instance_id:
        return {}
    response = await probes.try_call_api("ec2", "DescribeInstances", InstanceIds=[instance_id])
    reservations = response.get("Reservations", ()) if response else ()
    instances: list[Mapping[str, Any]] = [
        entry for reservation in reservations for entry in reservation["Instances"]
    ]
    if not instances:
        return {}
    (instance,) = instances
    return instance


def measure_clock_skew(response: Mapping[str, Any]) -> float | None:
    """Return AWS time minus local time in whole seconds, based on the Date header."""
    date = response["ResponseMetadata"].get("HTTPHeaders", {}).get("date")
    return round(parsedate_to_datetime(date).timestamp() - clock.wall()) if date else None


async def add_reachability(
    facts: AwsFacts, probes: Probes, instance: Mapping[str, Any], ring: str
) -> AwsFacts:
    """Return `facts` with the ring hosts that the security groups block, if known."""
    groups = [group["GroupId"] for group in instance.get("SecurityGroups", ())]
    if not ring or not groups:
        return facts
    filters = [
        {"Name": f"tag:{RING_TAG}", "Values": [ring]},
        {"Name": "instance-state-name", "Values": ["running"]},
    ]
    ring_instances = await probes.try_call_api("ec2", "DescribeInstances", Filters=filters)
    security_groups = await probes.try_call_api("ec2", "DescribeSecurityGroups", GroupIds=groups)
    if ring_instances is None or security_groups is None:
        return replace(facts, security_groups=tuple(groups))
    hosts = [
        host
        for host in parse_ring_hosts(ring_instances)
        if host.instance_id != instance["InstanceId"]
    ]
    ingress_rules = [
        rule for group in security_groups["SecurityGroups"] for rule in group["IpPermissions"]
    ]
    return replace(
        facts,
        security_groups=tuple(groups),
        other_host_count=len(hosts),
        blocked_hosts=find_blocked_hosts(ingress_rules, hosts),
    )
