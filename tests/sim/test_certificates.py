"""Certificates of several hosts in virtual time, over months: always a valid one, and few
requests.
"""

from __future__ import annotations

from random import Random

import pytest

from supervisor.cluster.certificates.core.schedule import CLAIM_S, Stage, rank_hosts
from tests.support.sim.certificates import DAY, HOUR, World, stage_of

pytestmark = pytest.mark.simulation
WWW = "www.example.com"


def test_one_request_for_each_term_gives_all_hosts_a_valid_certificate() -> None:
    world = World(3, [WWW])
    world.run(HOUR)
    for _ in range(365):
        assert all(world.valid(host, WWW) for host in world.hosts)
        world.run(DAY)
    assert world.requests(WWW) == 7, "one, and one each 60 days"


def test_the_last_host_renews_alone() -> None:
    """Without a majority, whichever of two is lost."""
    for lost in range(2):
        world = World(2, [WWW])
        world.run(HOUR)
        world.stop(world.hosts[lost])
        for _ in range(200):
            world.run(DAY)
            assert world.valid(world.hosts[1 - lost], WWW)
        assert world.requests(WWW) == 4


def test_another_host_continues_when_the_one_that_asks_is_lost() -> None:
    world = World(2, [WWW])
    first = rank_hosts(WWW, [host.name for host in world.hosts])[0]
    (asks,), (other,) = (
        [host for host in world.hosts if (host.name == first) is is_first]
        for is_first in (True, False)
    )
    world.run(10)
    assert asks.order is not None
    world.run(10)
    assert stage_of(other, WWW) is Stage.ASKING
    world.stop(asks)
    world.run(CLAIM_S + 60)
    assert world.valid(other, WWW)
    assert world.requests(WWW) == 1


def test_hosts_that_are_cut_off_from_each_other_ask_once_each() -> None:
    world = World(4, [WWW])
    world.run(1)
    for number, host in enumerate(world.hosts):
        host.part = number
        host.documents = dict(world.hosts[0].documents)
    world.run(DAY)
    assert world.requests(WWW) == 4
    assert world.authority.refused == 0
    for host in world.hosts:
        host.part = 0
    world.run(DAY)
    assert len({host.certificates[WWW] for host in world.hosts}) == 1
    assert world.requests(WWW) == 4


def test_wrong_names_use_up_no_limit_and_keep_no_other_name_waiting() -> None:
    wrong = [f"{number}.wrong.example.com" for number in range(8)]
    world = World(2, [*wrong, WWW])
    world.authority.wrong.update(wrong)
    world.run(2 * HOUR)
    assert world.valid(world.hosts[0], WWW)
    before = len(world.authority.orders)
    world.run(DAY)
    assert world.authority.refused == 0
    assert len(world.authority.orders) - before < 24 * 12
    world.authority.wrong.clear()
    world.run(DAY)
    assert all(world.valid(host, name) for host in world.hosts for name in wrong), (
        "mended names get one by themselves"
    )


def run_seed(seed: int) -> World:
    """Half a year with faults: lost hosts, a split network, an authority that is away for days,
    wrong clocks.
    """
    chance = Random(seed)
    names = [f"{number}.example.com" for number in range(4)]
    world = World(chance.randint(2, 4), [*names, "wrong.example.com"], seed)
    world.authority.wrong.add("wrong.example.com")
    for host in world.hosts:
        host.clock_s = chance.uniform(-300, 300)
    world.run(DAY)
    away_s = 0.0
    while world.now < 1_180 * DAY:
        host = chance.choice(world.hosts)
        match chance.choice(("stop", "start", "start", "split", "heal", "heal", "away")):
            case "stop" if len(world.living) > 1:
                world.stop(host)
            case "start":
                host.alive = True
            case "split":
                host.part = chance.randint(0, 1)
            case "heal":
                for each in world.hosts:
                    each.part = 0
            case "away":
                world.authority.away = away_s < 10 * DAY
        seconds = chance.choice((10.0, 60.0, HOUR, DAY, 3 * DAY))
        away_s = away_s + seconds if world.authority.away else 0.0
        world.run(seconds)
        if away_s > 10 * DAY or chance.random() < 0.3:
            world.authority.away, away_s = False, 0.0
        # a host that was away for long has the time to hear of the others, or to ask
        world.run(HOUR)
        assert world.authority.away or all(
            world.valid(each, name) for each in world.living for name in names
        ), (seed, world.now)
    assert world.authority.refused == 0, seed
    for name in names:
        assert world.requests(name) <= 4 * len(world.hosts), (seed, name)
    return world


@pytest.mark.parametrize("seed", [0, *(pytest.param(n, marks=pytest.mark.long) for n in (1, 2))])
def test_there_is_always_a_valid_certificate_and_few_requests(seed: int) -> None:
    run_seed(seed)


@pytest.mark.long
@pytest.mark.parametrize("first", range(100, 200, 10))
def test_the_same_with_many_seeds(first: int) -> None:
    for seed in range(first, first + 10):
        run_seed(seed)
