"""Judge the start of a group for which no rollout checks the members, such as a new service.

The start has succeeded once no host is still starting, and at least one has a working service. A
host that fails while others serve does not fail the change, because the fault may be its own.

The start is failing if a host has failed and none works. A *blocked* host, which keeps retrying
something that probably needs an operator, does not count as still starting.

A service that takes the place of another one *needs all* of its hosts, because each of them gives
up a working service for it.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import Enum, auto

from msgspec import Struct

from supervisor.fleet.core.status_types import Convergence, FleetService


class Start(Enum):
    PENDING = auto()
    FAILING = auto()
    SUCCEEDED = auto()


class StartVerdict(Struct, frozen=True):
    start: Start
    reason: str = ""
    may_recover: bool = False  # Whether other hosts than the failed ones are still starting.


def judge_start(statuses: Mapping[str, FleetService], *, needs_all: bool = False) -> StartVerdict:
    """Judge a start by the service's status on each reachable host, by the hosts' names."""
    failures = {
        name: status.reason
        for name, status in statuses.items()
        if status.state is Convergence.FAILED
    }
    pending = [status for status in statuses.values() if status.state is Convergence.PENDING]
    # A service that an operator has stopped or changed by hand counts as working, so that the start
    # does not wait for it. But once a host has failed, only a converged service counts.
    working_states = {Convergence.CONVERGED}
    if not failures:
        working_states |= {Convergence.STOPPED, Convergence.MANUAL}
    working_count = sum(status.state in working_states for status in statuses.values())
    is_starting = any(needs_all or not status.is_blocked for status in pending)
    if failures and (needs_all or not working_count):
        name = min(failures)
        reason = f"failed on {name}: {failures[name]}"
        return StartVerdict(Start.FAILING, reason, may_recover=is_starting and not needs_all)
    if working_count and not is_starting:
        return StartVerdict(Start.SUCCEEDED)
    return StartVerdict(Start.PENDING)
