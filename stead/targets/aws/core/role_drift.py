"""Compare what an account has with the `aws` keys that a fleet's stack has recorded.

CloudFormation neither notices nor reverts a manual change of a resource. Only the effects of the
file's keys are compared, and an optional key only if the file has it.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from msgspec import Struct

from stead.aws.template.hosts import DAY_S
from stead.aws.template.stack_record import StackSettings
from stead.files.aws_roles import AwsRole
from steadlib.listing import summarize_names

type Row = Mapping[str, Any]  # An item of an AWS response.


class RoleResources(Struct, frozen=True, kw_only=True):
    """What the account has of one role.

    Attributes:
        group: Its Auto Scaling group, unless that has been deleted.
        policies: That group's scaling policies, if the role has `scale_cpu`.
        instance_settings: The digest of each running instance's settings, by ID.
        permissions: The text of its IAM role's policy, if the role has `service_roles`.
    """

    group: Row | None
    policies: list[Row]
    instance_settings: Mapping[str, str]
    has_iam_role: bool
    permissions: str


class Difference(Struct, frozen=True):
    key: str  # The key of an `aws` table that is not in force.
    text: str
    needs_replacement: bool = False  # Whether it concerns an instance, and not its group.


def compare_role(
    settings: StackSettings, role: AwsRole, found: RoleResources
) -> Iterator[Difference]:
    if not found.has_iam_role:
        yield Difference("iam_role", f"its IAM role {role.iam_role} does not exist")
    elif denied := [arn for arn in role.service_roles if f'"{arn}"' not in found.permissions]:
        yield Difference("service_roles", f"its hosts may not assume {summarize_names(denied)}")
    if found.group is None:
        yield Difference("hosts", "its Auto Scaling group does not exist")
        return
    yield from _compare_size(role, found.group, found.policies)
    yield from _compare_group(settings, role, found.group)
    yield from _compare_instances(settings, role, found.group, found.instance_settings)


def _compare_size(role: AwsRole, group: Row, policies: list[Row]) -> Iterator[Difference]:
    scale_cpu = role.numbers.get("scale_cpu")
    maximum = role.present_hosts * (2 if scale_cpu else 1)
    if not role.hosts <= group["DesiredCapacity"] <= maximum:
        text = f"its Auto Scaling group has the size {group['DesiredCapacity']}, not {role.hosts}"
        yield Difference("hosts", text)
    if not scale_cpu:
        return
    if group["MaxSize"] < maximum:
        text = f"its Auto Scaling group can grow only to {group['MaxSize']}, not to {maximum}"
        yield Difference("scale_cpu", text)
    targets = [
        policy.get("TargetTrackingConfiguration", {}).get("TargetValue")
        for policy in policies
        if policy.get("Enabled", True)
    ]
    if scale_cpu not in targets:
        yield Difference("scale_cpu", f"no scaling policy keeps its CPU usage at {scale_cpu}%")


def _compare_group(settings: StackSettings, role: AwsRole, group: Row) -> Iterator[Difference]:
    zone_count = len(group["AvailabilityZones"])
    wanted_zones = max(1, role.present_hosts) if role.volume_gib else settings.zones
    if zone_count < wanted_zones:
        yield Difference("zones", f"its hosts start in only {zone_count} of {wanted_zones} zones")
    pool_size = role.numbers.get("warm_pool")
    if pool_size and group.get("WarmPoolConfiguration", {}).get("MinSize") != pool_size:
        yield Difference("warm_pool", f"it has no warm pool of the size {pool_size}")
    days = role.numbers.get("max_age_days")
    if days and group.get("MaxInstanceLifetime") != days * DAY_S:
        yield Difference("max_age_days", f"its instances are not replaced after {days} days")


def _compare_instances(
    settings: StackSettings, role: AwsRole, group: Row, instance_settings: Mapping[str, str]
) -> Iterator[Difference]:
    digest = settings.digest_instances(role)
    for item in group["Instances"]:
        if item["LifecycleState"] != "InService":  # A replaced instance runs for a while.
            continue
        name, kind = item["InstanceId"], item["InstanceType"]
        if role.instance_type not in ("", kind):
            text = f"{name} is a {kind}, not a {role.instance_type}"
            yield Difference("instance_type", text, needs_replacement=True)
        elif instance_settings.get(name, "") not in ("", digest):
            text = f"{name} has another image, disk or generation than the file"
            yield Difference("generation", text, needs_replacement=True)


def compare_gateways(settings: StackSettings, gateways: list[Row]) -> Iterator[Difference]:
    count = sum(gateway["State"] == "available" for gateway in gateways)
    if count < settings.nat_gateways:
        text = f"only {count} of its {settings.nat_gateways} NAT gateways are available"
        yield Difference("nat_gateways", text)
