"""Prevent instance refreshes and rollouts from taking hosts out of service at the same time.

In a rollout, a host's "turn" is the period during which that host is updated. No turn starts while
an instance refresh is in progress, because each host checks with AWS before its turn (see
refresh_freeze.py).

If a refresh starts during a turn, the host that is being replaced keeps serving until the turn has
finished. That host first waits a few seconds, so that it learns of any turn that started at the
same time.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Any, Final

# The time for all hosts to learn of a turn that started together with an instance refresh.
TURN_PROPAGATION_S: Final = 8.0
# The maximum time for which a refresh waits for turns. An update and its rollback take ten minutes.
REFRESH_WAIT_S: Final = 900.0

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


def explain_shutdown_delay(refresh: str, updating_hosts: Collection[str], waited_s: float) -> str:
    """Return why a host being replaced must keep serving, or an empty string if it may stop.

    `updating_hosts` names the other hosts that are currently being updated in a rollout of this
    host's groups. `waited_s` is the time since this host received its termination notice.
    """
    if not refresh or waited_s >= REFRESH_WAIT_S:
        return ""
    if updating_hosts:
        return (
            f"{refresh} is waiting for a rollout to finish updating "
            f"{', '.join(sorted(updating_hosts))}"
        )
    if waited_s < TURN_PROPAGATION_S:
        return f"{refresh} is waiting in case a rollout has just started updating other hosts"
    return ""
