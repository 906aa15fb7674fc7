"""Random departures and failures of a leader's hosts, and the faults that they must find."""

import pytest

from supervisor.cluster.departure.driver import Departure
from supervisor.cluster.lease.enforcement import Enforcement
from tests.support.sim.fleet.leader_seeds import describe_failure

pytestmark = [pytest.mark.simulation, pytest.mark.long]
SEEDS = range(30)


@pytest.mark.parametrize("seed", SEEDS)
def test_a_group_keeps_exactly_one_leader(seed):
    assert describe_failure(seed) == ""


def test_hosts_that_leave_together_are_found(monkeypatch):
    monkeypatch.setattr(Departure, "advance", lambda *_, **__: None)
    assert any("handover" in describe_failure(seed) for seed in SEEDS)


def test_a_leader_that_outlives_its_lease_is_found(monkeypatch):
    monkeypatch.setattr(Enforcement, "update", lambda _: None)
    assert any("one leader" in describe_failure(seed) for seed in SEEDS)
