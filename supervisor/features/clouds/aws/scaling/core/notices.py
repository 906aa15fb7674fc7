"""Interpret the metadata service's notices about the shutdown of this instance.

A rebalance recommendation does not trigger a shutdown. It means only that a Spot instance is at an
elevated risk of interruption. It may arrive long before an interruption notice, at the same time,
or without one.

A Spot instance is notified two minutes before it is terminated or stopped. A stopped instance
returns with its disk intact, so it remains a ring member. Hibernation needs no handling, because it
starts immediately and all processes resume afterwards.

An instance that is terminated by its Auto Scaling group is held by the group's lifecycle hook, if
there is one. The same applies when an instance refresh replaces the root volume, after which the
instance counts as a new host.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from datetime import datetime
from typing import Any, Final

from msgspec import Struct

from steadlib.errors import FormatError

# The part of the two-minute Spot notice that is reserved for cleanup after the services have
# stopped.
SPOT_RESERVE_S: Final = 20.0
# The minimum time for stopping the services if the notice arrives late.
SPOT_STOP_MIN_S: Final = 5.0
# The time for stopping the services while a lifecycle hook holds the instance.
SCALE_IN_STOP_S: Final = 900.0
# The longest wait before that for the turn and for a replacement, which must launch and copy data.
SCALE_IN_LEAVE_S: Final = 1800.0
SPOT_LEAVE_S: Final = 50.0  # The same for a Spot notice.
SPOT_DRAIN_MIN_S: Final = 45.0  # The part of a Spot notice that such a wait leaves for the drain.
SPOT_ACTION_PATH: Final = "meta-data/spot/instance-action"
REBALANCE_PATH: Final = "meta-data/events/recommendations/rebalance"
TARGET_STATE_PATH: Final = "meta-data/autoscaling/target-lifecycle-state"
# The states of an instance in a warm pool.
WARM_POOL_STATES: Final = frozenset({"Warmed:Stopped", "Warmed:Hibernated", "Warmed:Running"})
ROOT_VOLUME_REPLACED: Final = "RootVolumeReplaced"
TERMINATED_STATES: Final = frozenset({"Terminated", "Warmed:Terminated", ROOT_VOLUME_REPLACED})


class PendingShutdown(Struct, frozen=True, kw_only=True):
    """A pending shutdown of this host by AWS.

    `leave_timeout_s` is the longest wait for the other hosts, and `stop_timeout_s` the time for
    stopping the services. `is_permanent` is true if the instance will not return. `can_wait` is
    true if a lifecycle hook may hold the instance. Otherwise, the wait counts against
    `stop_timeout_s`.
    """

    reason: str
    stop_timeout_s: float
    is_permanent: bool
    can_wait: bool = False
    leave_timeout_s: float = 0.0


def parse_shutdown(
    spot_notice: str | None, target_state: str | None, wall_s: float
) -> PendingShutdown | None:
    """Parse the SPOT_ACTION_PATH and TARGET_STATE_PATH metadata values into a pending shutdown.

    Return None if the host will keep running. Raise FormatError if the Spot notice is malformed.
    """
    if (
        spot_notice is not None
        and (shutdown := _parse_spot_notice(spot_notice, wall_s)) is not None
    ):
        return shutdown
    if target_state in TERMINATED_STATES:
        action = (
            "is replacing the root volume of"
            if target_state == ROOT_VOLUME_REPLACED
            else "is terminating"
        )
        reason = f"its Auto Scaling group {action} this instance"
        return PendingShutdown(
            reason=reason,
            stop_timeout_s=SCALE_IN_STOP_S,
            is_permanent=True,
            can_wait=True,
            leave_timeout_s=0.0 if target_state == "Warmed:Terminated" else SCALE_IN_LEAVE_S,
        )
    return None


def expects_instance(scaling_group: Mapping[str, Any]) -> bool:
    """Return whether a group from DescribeAutoScalingGroups is launching an instance, or will."""
    instances = scaling_group["Instances"]
    if any(instance["LifecycleState"].startswith("Pending") for instance in instances):
        return True
    if any(item["ProcessName"] == "Launch" for item in scaling_group.get("SuspendedProcesses", ())):
        return False
    in_service = (item for item in instances if item["LifecycleState"] == "InService")
    capacity = sum(int(instance.get("WeightedCapacity", 1)) for instance in in_service)
    return capacity < int(scaling_group["DesiredCapacity"])


def describe_risk(recommendation: str | None) -> str:
    """Describe the risk indicated by the REBALANCE_PATH metadata value.

    Return an empty string if there is no recommendation. Raise FormatError if it is malformed.
    """
    if recommendation is None:
        return ""
    try:
        time = datetime.fromisoformat(str(json.loads(recommendation)["noticeTime"]))
    except ValueError, KeyError, TypeError:
        raise FormatError(
            "rebalance recommendation", f"cannot be read: {recommendation[:200]!r}"
        ) from None
    return (
        f"rebalance recommendation at {time:%Y-%m-%dT%H:%M:%SZ}: "
        "EC2 may interrupt this Spot Instance soon"
    )


def _parse_spot_notice(text: str, wall_s: float) -> PendingShutdown | None:
    try:
        notice = json.loads(text)
        action, time = str(notice["action"]), str(notice["time"])
        remaining_s = datetime.fromisoformat(time).timestamp() - wall_s
    except ValueError, KeyError, TypeError:
        raise FormatError("spot notice", f"cannot be read: {text[:200]!r}") from None
    if action not in ("terminate", "stop"):
        return None
    stop_timeout_s = max(SPOT_STOP_MIN_S, remaining_s - SPOT_RESERVE_S)
    return PendingShutdown(
        reason=f"EC2 will interrupt this Spot Instance at {time}: {action}",
        stop_timeout_s=stop_timeout_s,
        leave_timeout_s=max(0.0, min(SPOT_LEAVE_S, stop_timeout_s - SPOT_DRAIN_MIN_S)),
        is_permanent=action == "terminate",
    )
