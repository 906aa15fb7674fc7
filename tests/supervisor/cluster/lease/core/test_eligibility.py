"""Tests for how the state of a service decides whether its host may hold the leader lease."""

from __future__ import annotations

import pytest

from steadlib.limits import LEASE_S
from supervisor.cluster.lease.core.eligibility import (
    LeaderCandidate,
    explain_ineligibility,
    is_ready,
)
from supervisor.model.lifecycle.events import ServiceHealth, ServiceState
from tests.support.ring.lease_table import IDS, ElectorGroup


@pytest.mark.parametrize(
    ("candidate", "reason"),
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
def test_eligibility_depends_on_the_service_state(
    candidate: LeaderCandidate | None, reason: str
) -> None:
    """A waiting service may be waiting for a leader, and a job is normally down between runs."""
    if reason:
        assert reason in explain_ineligibility(candidate)
    else:
        assert explain_ineligibility(candidate) == ""  # The host may lead.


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
    """A service that is still starting may lead only if no other can."""
    assert is_ready(candidate) is ready


def test_leader_releases_the_lease_when_its_service_stays_down() -> None:
    """The grace period is half a lease, so that a restart does not change the leader."""
    election = ElectorGroup()
    election.grant(IDS[0], now=10.0)
    lease = election.leases[IDS[0]]
    for now, is_held in (
        (11.0, True),
        (11.0 + LEASE_S / 2 - 0.1, True),
        (11.0 + LEASE_S / 2, False),
        (60.0, False),
    ):
        lease.update(
            now,
            {},
            election.orders,
            suitability=0,
            alive=frozenset(IDS),
            ineligible_reason="its service is down",
        )
        assert (lease.get_held_token(now) is not None) is is_held
    lease.update(
        60.0,
        {},
        election.orders,
        suitability=0,
        alive=frozenset(IDS),
        ineligible_reason="its service is down",
    )
    assert "its service is down" in lease.status_reason


def test_leader_keeps_the_lease_during_short_restarts() -> None:
    """The service is up every fifth second, which restarts the grace period."""
    election = ElectorGroup()
    election.grant(IDS[0], now=10.0)
    lease = election.leases[IDS[0]]
    for second in range(11, 20):
        lease.update(
            float(second),
            {},
            election.orders,
            suitability=0,
            alive=frozenset(IDS),
            ineligible_reason="its service is down" if second % 5 else "",
        )
        assert lease.get_held_token(float(second)) is not None
