"""Decide whether a new instance is ready to enter service in its Auto Scaling group.

The group waits until the host completes its launch lifecycle hook. The decision is one of these:

- CONTINUE once all services have been ready for a short period. The delay allows for further
  services to be loaded.
- WAIT while a service is not ready. Replacing the host would not help, because the replacement
  would start the same release. While the host waits, the group neither counts it as in service nor
  launches another.
- ABANDON, which replaces the host, just before the hook times out. Otherwise, a hook whose default
  result is CONTINUE would put the host into service.
- ABANDON earlier if the host cannot reach the other members or the depot, unless another launch in
  the group has failed recently.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from enum import StrEnum
from typing import Any, Final

from msgspec import UNSET, Struct

from steadlib.errors import ServiceError
from supervisor.model.lifecycle.events import ServiceHealth
from supervisor.model.messages.service_status import ServiceRow

# Once all services have been ready for this long, assume that no more will be loaded.
LAUNCH_SETTLED_S: Final = 10.0
# If no service is loaded within this time, assume that none will be until the host is in service.
LAUNCH_IDLE_S: Final = 900.0
# A new host without a ring or depot is replaced after this time. It reports the reason after 600 s.
LAUNCH_ISOLATED_S: Final = 900.0
# The minimum interval between such replacements in one group. It prevents an endless replacement
# loop when a fault affects all hosts.
MIN_ABANDON_INTERVAL_S: Final = 6 * 3600.0
# The states in which the hook is not active yet.
PENDING_STATES: Final = frozenset({"Pending", "Warmed:Pending"})
HOOK_WAIT_STATES: Final = frozenset({"Pending:Wait", "Warmed:Pending:Wait"})


class LaunchAction(StrEnum):
    WAIT = "wait"
    CONTINUE = "CONTINUE"  # The uppercase values are passed to CompleteLifecycleAction.
    ABANDON = "ABANDON"


class LaunchDecision(Struct, frozen=True):
    action: LaunchAction
    reason: str


class LaunchingHost(Struct, frozen=True, kw_only=True):
    """The state of a host that its Auto Scaling group is waiting for.

    All times are in seconds.

    Attributes:
        `ready_by_service`: Whether each service is ready.
        `unchanged_s`: How long `ready_by_service` has been unchanged.
        `waited_s`: How long ago the host learned of the lifecycle hook.
        `wait_limit_s`: The value of `waited_s` at which AWS stops waiting.
        `isolation_reason`: Why the host cannot work as a ring member, or an empty string if it can.
        `isolated_s`: How long the host has been isolated for such a reason.
        `since_failed_launch_s`: How long ago another launch in the group failed, or None if none is
        known.
    """

    ready_by_service: Mapping[str, bool]
    unchanged_s: float = 0.0
    waited_s: float = 0.0
    wait_limit_s: float
    isolation_reason: str = ""
    isolated_s: float = 0.0
    since_failed_launch_s: float | None = None


def decide_launch(host: LaunchingHost) -> LaunchDecision:
    not_ready = sorted(name for name, ready in host.ready_by_service.items() if not ready)
    if host.ready_by_service and not not_ready:
        if host.unchanged_s >= LAUNCH_SETTLED_S:
            return LaunchDecision(
                LaunchAction.CONTINUE, f"ready: {', '.join(sorted(host.ready_by_service))}"
            )
        return LaunchDecision(LaunchAction.WAIT, "all services have just become ready")
    reason = f"not ready: {', '.join(not_ready)}" if not_ready else "no service is loaded"
    if not host.ready_by_service and not host.isolation_reason and host.waited_s >= LAUNCH_IDLE_S:
        return LaunchDecision(LaunchAction.CONTINUE, f"{reason}; services can be loaded later")
    if host.waited_s >= host.wait_limit_s:
        action = LaunchAction.ABANDON if not_ready else LaunchAction.CONTINUE
        return LaunchDecision(action, f"{reason}; the lifecycle hook is about to time out")
    if not host.isolation_reason:
        return LaunchDecision(
            LaunchAction.WAIT,
            f"{reason}; this host is not replaced, because a replacement would start the same "
            "services",
        )
    reason = f"{reason}, and {host.isolation_reason}"
    if host.isolated_s < LAUNCH_ISOLATED_S:
        return LaunchDecision(LaunchAction.WAIT, reason)
    if (
        host.since_failed_launch_s is not None
        and host.since_failed_launch_s < MIN_ABANDON_INTERVAL_S
    ):
        return LaunchDecision(
            LaunchAction.WAIT,
            f"{reason}; this host is not replaced, because another new host failed recently",
        )
    return LaunchDecision(LaunchAction.ABANDON, f"{reason}; a replacement host may succeed")


def require_healthy(rows: Iterable[ServiceRow]) -> None:
    """Raise ServiceError if a row of `stead svc status` shows that the group must still wait."""
    for row in rows:
        if row.desired != "up" or row.schedule is not UNSET:  # Skip stopped services and jobs.
            continue
        name = row.service
        if not row.ready or row.health != ServiceHealth.HEALTHY:
            raise ServiceError(
                f"service {name}", f"is not healthy: {row.because}", next=f"stead why {name}"
            )
        if row.awaits is not UNSET:
            raise ServiceError(
                f"service {name}",
                f"is not receiving requests: {row.awaits}",
                next=f"stead why {name}",
            )


def find_last_failed_launch(activities: Iterable[Mapping[str, Any]]) -> float | None:
    """Return the Unix time of the last failed or cancelled launch, or None.

    `activities` comes from a DescribeScalingActivities response.
    """
    failed_launches = (
        activity
        for activity in activities
        if activity["StatusCode"] in ("Failed", "Cancelled")
        and "Launching" in activity.get("Description", "")
    )
    end_times = (activity.get("EndTime") or activity["StartTime"] for activity in failed_launches)
    return max((end_time.timestamp() for end_time in end_times), default=None)
