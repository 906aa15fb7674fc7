"""Test that leader election and rollouts survive the loss of an availability zone.

The layout is that of `stead aws template`: nine hosts in three zones. Each zone has one elector,
which is a host that votes in leader elections.
"""

from __future__ import annotations

from random import Random

import pytest

from supervisor.cluster.lease.core.elector_replacement import choose_next_electors
from supervisor.cluster.lease.core.lease import Electorate
from supervisor.cluster.rollout.core.document import Result
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.gossip.messages import MemberId
from supervisor.model.spec.update_policy import AbsentPolicy, Amount, Policy
from tests.support.sim.lease_seeds import ELECTION_TIMEOUT_S, ElectorGroup
from tests.support.sim.rollouts.checkers import SafetyChecker
from tests.support.sim.rollouts.world import Fleet, Host, release

pytestmark = pytest.mark.simulation

ZONES = ("a", "b", "c")
SEEDS = range(6)


# --- Leases


def wait_for_leader(ring: ElectorGroup, within_s: float = ELECTION_TIMEOUT_S) -> str | None:
    """Wait for a leader (the lease's holder), and return its name or None after the timeout."""
    deadline = ring.world.now + within_s
    while ring.holder() is None and ring.world.now < deadline:
        ring.world.run(ring.world.now + 1)
    return ring.holder()


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("lost_zone", ZONES)
def test_leader_is_elected_in_a_surviving_zone(seed: int, lost_zone: str) -> None:
    """The simulator also checks after every decision that there is no second leader."""
    ring = ElectorGroup(seed, len(ZONES))
    zones = dict(zip(ring.electors, ZONES, strict=True))
    assert wait_for_leader(ring) is not None
    token = ring.highest_token
    lost_elector = next(name for name, zone in zones.items() if zone == lost_zone)
    was_leader = ring.holder() == lost_elector
    ring.electors[lost_elector].crash()
    ring.world.run(ring.world.now + 3 * ring.pending.lease_s)
    leader = wait_for_leader(ring)
    assert leader is not None
    assert zones[leader] != lost_zone
    # If the leader was lost, its successor must have a higher fencing token.
    assert ring.highest_token > token or not was_leader


def test_two_electors_in_the_lost_zone_leave_no_majority() -> None:
    """The loss of two electors blocks elections, so electors must be spread across zones."""
    ring = ElectorGroup(1, len(ZONES))
    assert wait_for_leader(ring) is not None
    for name in ("e0", "e1"):
        ring.electors[name].crash()
    ring.world.run(ring.world.now + 3 * ring.pending.lease_s)
    assert wait_for_leader(ring) is None


@pytest.mark.parametrize("seed", SEEDS)
def test_each_zone_keeps_an_elector_while_all_hosts_are_replaced(seed: int) -> None:
    """Hosts are replaced one at a time within their zone, as the template's --max-age does."""
    rng = Random(seed)
    # Map the 16-byte IDs of nine hosts to their zones.
    zones = {bytes([number]) * 16: ZONES[number % 3] for number in range(1, 10)}
    electors: tuple[MemberId, ...] = tuple(
        next(member for member, member_zone in zones.items() if member_zone == zone)
        for zone in ZONES
    )
    old_hosts = list(zones)
    rng.shuffle(old_hosts)
    for number, host in enumerate(old_hosts):
        # Launch the replacement, and adjust the electors until no further change is needed.
        zones[bytes([100 + number]) * 16] = zones[host]
        eligible = [member for member in zones if member != host]
        leader = next(member for member in electors if member != host)
        while (
            changed := choose_next_electors(
                Electorate(1, electors), leader, leaving=(host,), eligible=eligible, zones=zones
            )
        ) is not None:
            electors = changed
        del zones[host]
        assert sorted(zones[member] for member in electors) == list(ZONES)


# --- Rollouts


def create_fleet(seed: int, absent: AbsentPolicy) -> Fleet:
    """Return nine hosts on release 0. `absent` says when a rollout may skip unreachable hosts.

    A `RolloutTarget` is a release and a configuration version. These tests apply no configuration,
    so the version is 0 or None.
    """
    policy = Policy(max_unavailable=Amount(1), min_healthy_s=3.0, deadline_s=20.0, absent=absent)
    fleet = Fleet(seed, 9, policy=policy, start=RolloutTarget(release(0), 0))
    for number, host in enumerate(fleet.hosts.values()):
        host.zone = ZONES[number % 3]
    fleet.checkers.append(SafetyChecker(fleet, max_unavailable=1))
    return fleet


def lose_zone(fleet: Fleet, zone: str) -> tuple[list[Host], list[Host]]:
    """Crash and disconnect a zone's hosts, and return them and the surviving hosts."""
    lost = [host for host in fleet.hosts.values() if host.zone == zone]
    for host in lost:
        host.crash()
        # Move the host to the other side of a network partition.
        fleet.sides[host.name] = 1
    return lost, [host for host in fleet.hosts.values() if host not in lost]


def wait_for_rollout(fleet: Fleet, hosts: list[Host], within_s: float) -> bool:
    deadline = fleet.world.now + within_s
    while fleet.world.now < deadline:
        fleet.run(1)
        if all(host.rollout is not None and host.rollout.result is Result.DONE for host in hosts):
            return True
    return False


@pytest.mark.parametrize("seed", SEEDS)
def test_rollout_continues_once_the_hosts_of_a_lost_zone_are_terminated(seed: int) -> None:
    """The rollout waits for the lost hosts until they are removed from the ring.

    In production, that happens when EC2 reports their instances as terminated.
    """
    fleet = create_fleet(seed, AbsentPolicy())
    next(iter(fleet.hosts.values())).requests.propose(
        RolloutTarget(release(1), None), why="a person"
    )
    fleet.run(5 + 4 * seed)  # The zone fails before, during or after the update of its hosts.
    lost, survivors = lose_zone(fleet, ZONES[seed % 3])
    assert not wait_for_rollout(fleet, survivors, 300)
    for host in lost:
        host.depart()
    assert wait_for_rollout(fleet, survivors, 300), fleet.lines[-20:]
    assert {host.service.running_state.release for host in survivors} == {release(1)}


@pytest.mark.parametrize("seed", SEEDS)
def test_rollout_skips_a_lost_zone_if_its_policy_allows(seed: int) -> None:
    """The policy `--absent "skip-after 1m up to 34%"` allows skipping a third of the hosts."""
    fleet = create_fleet(seed, AbsentPolicy(after_s=60.0, share=Amount(34, percent=True)))
    next(iter(fleet.hosts.values())).requests.propose(
        RolloutTarget(release(1), None), why="a person"
    )
    fleet.run(5 + 4 * seed)
    _, survivors = lose_zone(fleet, ZONES[seed % 3])
    assert wait_for_rollout(fleet, survivors, 600), fleet.lines[-20:]
    assert {host.service.running_state.release for host in survivors} == {release(1)}
