"""Who may lead: a host whose service could."""

from __future__ import annotations

import pytest

from steadlib.limits import LEASE_S
from supervisor.cluster.lease.core.eligibility import (
    LeaderCandidate,
    explain_ineligibility,
    is_ready,
)
from supervisor.model.lifecycle.events import ServiceHealth, ServiceState
from tests.support.ring.lease_table import IDS, Table


@pytest.mark.parametrize(
    ("candidate", "why"),
    [
        (None, "not loaded"),
        (LeaderCandidate(state=ServiceState.READY), ""),
        (LeaderCandidate(state=ServiceState.READY, health=ServiceHealth.UNHEALTHY), "unhealthy"),
        (LeaderCandidate(state=ServiceState.READY, should_run=False), "stopped"),
        (LeaderCandidate(state=ServiceState.WAITING), ""),
        (LeaderCandidate(state=ServiceState.STARTING), ""),
        (LeaderCandidate(state=ServiceState.CRASH_LOOPING), "crash-looping"),
        (LeaderCandidate(state=ServiceState.BACKOFF), "backoff"),
        (LeaderCandidate(state=ServiceState.DOWN), "down"),
        (LeaderCandidate(state=ServiceState.DOWN, is_job=True), ""),
    ],
)
def test_a_host_leads_only_with_a_service_that_can(
    candidate: LeaderCandidate | None, why: str
) -> None:
    """What waits may wait for a leader, and a job is down between its runs."""
    assert why in explain_ineligibility(candidate)
    assert bool(why) is bool(explain_ineligibility(candidate))


@pytest.mark.parametrize(
    ("candidate", "ready"),
    [
        (LeaderCandidate(state=ServiceState.READY), True),
        (LeaderCandidate(state=ServiceState.DOWN, is_job=True), True),
        (LeaderCandidate(state=ServiceState.STARTING), False),
        (LeaderCandidate(state=ServiceState.READY, health=ServiceHealth.UNHEALTHY), False),
    ],
)
def test_a_lease_is_handed_over_to_a_service_that_is_ready(
    candidate: LeaderCandidate, ready: bool
) -> None:
    """One that still starts may lead, but only if no other can."""
    assert is_ready(candidate) is ready


def test_a_leader_whose_service_is_gone_gives_the_lease_back_and_does_not_ask_again() -> None:
    """A restart takes less than half a lease, and costs nobody the lead."""
    table = Table()
    table.grant(IDS[0], 10.0)
    first = table.leases[IDS[0]]
    for now, holds in (
        (11.0, True),
        (11.0 + LEASE_S / 2 - 0.1, True),
        (11.0 + LEASE_S / 2, False),
        (60.0, False),
    ):
        first.update(
            now,
            {},
            table.wish,
            suitability=0,
            alive=frozenset(IDS),
            ineligible_reason="its service is down",
        )
        assert (first.get_held_token(now) is not None) is holds
    first.update(
        60.0,
        {},
        table.wish,
        suitability=0,
        alive=frozenset(IDS),
        ineligible_reason="its service is down",
    )
    assert "its service is down" in first.status_reason


def test_a_short_restart_keeps_the_lead() -> None:
    table = Table()
    table.grant(IDS[0], 10.0)
    first = table.leases[IDS[0]]
    for second in range(11, 20):
        first.update(
            float(second),
            {},
            table.wish,
            suitability=0,
            alive=frozenset(IDS),
            ineligible_reason="its service is down" if second % 5 else "",
        )
        assert first.get_held_token(float(second)) is not None
