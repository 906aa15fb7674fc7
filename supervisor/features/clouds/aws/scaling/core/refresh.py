"""Prevent instance refreshes and rollouts from taking hosts out of service at the same time.

In a rollout, a host's "turn" is the period during which that host is updated. No turn starts while
an instance refresh is in progress, because each host checks with AWS before its turn (see
refresh_freeze.py).

If a refresh starts during a turn, the host that is being replaced waits for its own turn, as in
every departure.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, Final

ACTIVE: Final = frozenset({"Pending", "InProgress", "Cancelling", "RollbackInProgress"})


def describe_active_refresh(refreshes: Iterable[Mapping[str, Any]]) -> str:
    """Describe the active instance refresh, or return an empty string if there is none.

    `refreshes` comes from a DescribeInstanceRefreshes response.
    """
    for refresh in refreshes:
        if refresh["Status"] in ACTIVE:
            return (
                f"instance refresh {refresh['InstanceRefreshId']} of Auto Scaling group "
                f"{refresh['AutoScalingGroupName']}"
            )
    return ""
