"""Nine hosts in three zones, as `stead aws template` makes them, lose one zone. Leases and rollouts
continue with the other two.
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
from tests.support.sim.lease_seeds import END_S, Electors
from tests.support.sim.rollouts.checkers import Safety
from tests.support.sim.rollouts.world import Fleet, Host, release

pytestmark = pytest.mark.simulation

ZONES = ("a", "b", "c")
SEEDS = range(6)


# --- leases


def lead(ring: Electors, within_s: float = END_S) -> str | None:
    """Who leads, once one does."""
    until = ring.world.now + within_s
    while ring.holder() is None and ring.world.now < until:
        ring.world.run(ring.world.now + 1)
    return ring.holder()


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("lost", ZONES)
def test_another_zone_leads_when_one_is_lost(seed: int, lost: str) -> None:
    """With an elector in each. There is never a second leader, which the electors check after every
    decision.
    """
    ring = Electors(seed, len(ZONES))
    zones = dict(zip(ring.all, ZONES, strict=True))
    assert lead(ring) is not None
    token = ring.greatest
    gone = next(name for name, zone in zones.items() if zone == lost)
    led = ring.holder() == gone
    ring.all[gone].crash()
    ring.world.run(ring.world.now + 3 * ring.pending.lease_s)
    leader = lead(ring)
    assert leader is not None
    assert zones[leader] != lost
    assert ring.greatest > token or not led


def test_two_electors_in_the_lost_zone_leave_no_majority() -> None:
    """So the place of the electors matters."""
    ring = Electors(1, len(ZONES))
    assert lead(ring) is not None
    for name in ("e0", "e1"):
        ring.all[name].crash()
    ring.world.run(ring.world.now + 3 * ring.pending.lease_s)
    assert lead(ring) is None


@pytest.mark.parametrize("seed", SEEDS)
def test_each_zone_keeps_an_elector_while_all_hosts_are_replaced(seed: int) -> None:
    """As by the template's --max-age: one host after the other, the next one in the same zone."""
    chance = Random(seed)
    zones = {bytes([number]) * 16: ZONES[number % 3] for number in range(1, 10)}
    electors: tuple[MemberId, ...] = tuple(
        next(each for each, at in zones.items() if at == zone) for zone in ZONES
    )
    old = list(zones)
    chance.shuffle(old)
    for number, host in enumerate(old):
        zones[bytes([100 + number]) * 16] = zones[host]
        able = [each for each in zones if each != host]
        leader = next(each for each in electors if each != host)
        while (
            changed := choose_next_electors(
                Electorate(1, electors), leader, leaving=(host,), eligible=able, zones=zones
            )
        ) is not None:
            electors = changed
        del zones[host]
        assert sorted(zones[each] for each in electors) == list(ZONES)


# --- rollouts


def fleet_of(seed: int, absent: AbsentPolicy) -> Fleet:
    policy = Policy(max_unavailable=Amount(1), min_healthy_s=3.0, deadline_s=20.0, absent=absent)
    fleet = Fleet(seed, 9, policy=policy, start=RolloutTarget(release(0), 0))
    for number, host in enumerate(fleet.hosts.values()):
        host.zone = ZONES[number % 3]
    fleet.checkers.append(Safety(fleet, most_away=1))
    return fleet


def lose(fleet: Fleet, zone: str) -> tuple[list[Host], list[Host]]:
    """The lost hosts, and the others."""
    lost = [host for host in fleet.hosts.values() if host.zone == zone]
    for host in lost:
        host.crash()
        fleet.sides[host.name] = 1
    return lost, [host for host in fleet.hosts.values() if host not in lost]


def until_done(fleet: Fleet, hosts: list[Host], within_s: float) -> bool:
    until = fleet.world.now + within_s
    while fleet.world.now < until:
        fleet.run(1)
        if all(host.change is not None and host.change.result is Result.DONE for host in hosts):
            return True
    return False


@pytest.mark.parametrize("seed", SEEDS)
def test_a_rollout_continues_when_the_hosts_of_a_lost_zone_are_replaced(seed: int) -> None:
    """It waits until EC2 says that their instances have ended: then they have left the ring. New
    hosts start with the last good state.
    """
    fleet = fleet_of(seed, AbsentPolicy())
    next(iter(fleet.hosts.values())).requests.propose(
        RolloutTarget(release(1), None), why="a person"
    )
    fleet.run(5 + 4 * seed)  # before, during and after turns of the lost zone
    lost, others = lose(fleet, ZONES[seed % 3])
    assert not until_done(fleet, others, 300)
    for host in lost:
        host.depart()
    assert until_done(fleet, others, 300), fleet.lines[-20:]
    assert {host.service.runs.release for host in others} == {release(1)}


@pytest.mark.parametrize("seed", SEEDS)
def test_a_rollout_continues_without_a_lost_zone_if_its_policy_permits_it(seed: int) -> None:
    """`--absent "skip-after 1m up to 34%"`: a third of the hosts."""
    fleet = fleet_of(seed, AbsentPolicy(after_s=60.0, share=Amount(34, percent=True)))
    next(iter(fleet.hosts.values())).requests.propose(
        RolloutTarget(release(1), None), why="a person"
    )
    fleet.run(5 + 4 * seed)
    _, others = lose(fleet, ZONES[seed % 3])
    assert until_done(fleet, others, 600), fleet.lines[-20:]
    assert {host.service.runs.release for host in others} == {release(1)}
