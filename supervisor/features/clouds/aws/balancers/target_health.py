"""Parse AWS's descriptions of target groups, and explain the health of their targets.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Mapping
from ipaddress import IPv6Address
from typing import Any, Final

from msgspec import Struct

from steadlib.errors import UsageError
from supervisor.model.lifecycle.registration import TargetReading, TargetState

STATES: Final[Mapping[str, TargetState]] = {
    "initial": TargetState.INITIAL,
    "healthy": TargetState.HEALTHY,
    "unhealthy": TargetState.UNHEALTHY,
    # A Network Load Balancer is draining the target's open connections.
    "unhealthy.draining": TargetState.UNHEALTHY,
    "draining": TargetState.DRAINING,
    "unused": TargetState.UNUSED,
}
REASONS: Final[Mapping[str, str]] = {
    "Elb.RegistrationInProgress": "registration with the load balancer is in progress",
    "Elb.InitialHealthChecking": "it has not passed enough health checks yet",
    "Target.Timeout": (
        "health checks time out; check that the security group allows traffic from the load "
        "balancer"
    ),
    "Target.FailedHealthChecks": "health checks cannot connect or get an invalid response",
    "Target.NotInUse": (
        "no listener uses this target group, or its load balancer is not enabled in this zone"
    ),
    "Target.InvalidState": "its instance is stopped or terminated",
    "Target.IpUnusable": "its address is reserved for a load balancer",
    "Target.DeregistrationInProgress": (
        "open connections are draining until the deregistration delay expires"
    ),
    "Elb.InternalError": "AWS reported an internal error",
}


class Target(Struct, frozen=True, order=True):
    """A member of a target group, identified by an instance ID or IP address and a port."""

    id: str
    port: int
    zone: str = ""  # The Availability Zone, for an address outside the group's VPC.

    @classmethod
    def parse(cls, text: str) -> Target:
        """Parse the `ID:PORT` form that str() returns."""
        name, _, port = text.rpartition(":")
        return cls(name.removeprefix("[").removesuffix("]"), int(port))

    def __str__(self) -> str:
        return f"[{self.id}]:{self.port}" if ":" in self.id else f"{self.id}:{self.port}"

    def to_description(self, *, register: bool = False) -> dict[str, str | int]:
        """Return the target as a TargetDescription for the AWS API."""
        fields: dict[str, str | int] = {"Id": self.id, "Port": self.port}
        if self.zone and register:
            fields["AvailabilityZone"] = self.zone
        return fields


class TargetGroup(Struct, frozen=True, kw_only=True):
    """A target group. `by_instance` is true if its targets are instance IDs, not IP addresses."""

    arn: str
    name: str
    port: int
    by_instance: bool
    ipv6: bool


def parse_group(description: Mapping[str, Any]) -> TargetGroup:
    """Parse a target group description.

    Raise UsageError if the target type is neither `instance` nor `ip`.
    """
    kind = str(description.get("TargetType", "instance"))
    name = str(description["TargetGroupName"])
    if kind not in ("instance", "ip"):
        raise UsageError(
            f"target group {name}",
            f"has the unsupported target type {kind}",
            next="use a target group for instances or IP addresses",
        )
    return TargetGroup(
        arn=str(description["TargetGroupArn"]),
        name=name,
        port=int(description.get("Port", 0)),
        by_instance=kind == "instance",
        ipv6=description.get("IpAddressType") == "ipv6",
    )


def get_arn_region(name: str) -> str:
    """Return the region of an ARN, or an empty string for a plain name."""
    # An ARN has the form arn:PARTITION:SERVICE:REGION:ACCOUNT:RESOURCE.
    return name.split(":")[3] if name.startswith("arn:") and name.count(":") >= 5 else ""


def parse_health(description: Mapping[str, Any]) -> TargetReading:
    """Parse a TargetHealthDescription into the health of one target."""
    health = description.get("TargetHealth", {})
    state, reason, detail = (
        str(health.get(key) or "") for key in ("State", "Reason", "Description")
    )
    if reason == "Target.NotRegistered":
        return TargetReading(TargetState.ABSENT)
    if reason == "Target.HealthCheckDisabled":
        return TargetReading(TargetState.HEALTHY, "the target group has no health checks")
    if reason in ("Target.InvalidState", "Target.IpUnusable"):
        return TargetReading(TargetState.UNHEALTHY, REASONS[reason])
    if reason == "Target.ResponseCodeMismatch":
        explanation = detail or "health checks return an unexpected status code"
    else:
        explanation = REASONS.get(reason, "")
    return TargetReading(
        STATES.get(state, TargetState.UNAVAILABLE), explanation or detail or reason
    )


def parse_health_response(response: Mapping[str, Any]) -> dict[tuple[str, int], TargetReading]:
    """Parse a DescribeTargetHealth response into a mapping from (ID, port) to health."""
    health_by_target = {}
    for description in response.get("TargetHealthDescriptions", ()):
        target = description.get("Target", {})
        target_id = normalize_target_id(str(target.get("Id")))
        port = int(target.get("Port") or 0)
        health_by_target[target_id, port] = parse_health(description)
    return health_by_target


def normalize_target_id(target_id: str) -> str:
    """Normalize the notation of an IPv6 address. Return other target IDs unchanged."""
    return str(IPv6Address(target_id)) if ":" in target_id else target_id
