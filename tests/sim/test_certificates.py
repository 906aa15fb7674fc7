"""Test TLS certificate renewal across several hosts, over months of virtual time.

Every host must always have a valid certificate, and the hosts together must stay within the rate
limits of the certificate authority (CA). `World(N, domains)` simulates N hosts, and `run` advances
the time by a number of seconds.
"""

from __future__ import annotations

from random import Random

import pytest

from supervisor.certificates.core.schedule import CLAIM_S, Stage, rank_hosts
from tests.support.marks import mark_long_after_first
from tests.support.seeds import scale_seeds
from tests.support.sim.certificates import DAY, HOUR, World, get_stage

pytestmark = pytest.mark.simulation
WWW = "www.example.com"


def test_one_order_per_renewal_gives_all_hosts_a_valid_certificate() -> None:
    world = World(3, [WWW])
    world.run(HOUR)
    for _ in range(365):
        assert all(world.has_valid_certificate(host, WWW) for host in world.hosts)
        world.run(DAY)
    assert world.count_orders(WWW) == 7, "expected one order, then a renewal every 60 days"


def test_last_surviving_host_renews_the_certificate() -> None:
    """Renewal needs no majority, so it does not matter which of two hosts is lost."""
    for lost in range(2):
        world = World(2, [WWW])
        world.run(HOUR)
        world.stop(world.hosts[lost])
        for _ in range(200):
            world.run(DAY)
            assert world.has_valid_certificate(world.hosts[1 - lost], WWW)
        # 200 days include the first order and three renewals.
        assert world.count_orders(WWW) == 4


def test_another_host_takes_over_when_the_ordering_host_is_lost() -> None:
    world = World(2, [WWW])
    # The highest-ranked host places the order.
    first = rank_hosts(WWW, [host.name for host in world.hosts])[0]
    (ordering_host,), (other,) = (
        [host for host in world.hosts if (host.name == first) is is_first]
        for is_first in (True, False)
    )
    world.run(10)
    assert ordering_host.order is not None
    world.run(10)
    # The other host sees the order in progress, and takes over once its claim expires.
    assert get_stage(other, WWW) is Stage.ASKING
    world.stop(ordering_host)
    world.run(CLAIM_S + 60)
    assert world.has_valid_certificate(other, WWW)
    assert world.count_orders(WWW) == 1


def test_partitioned_hosts_order_one_certificate_each() -> None:
    world = World(4, [WWW])
    world.run(1)
    for number, host in enumerate(world.hosts):
        # Put each host into its own partition.
        host.partition = number
        host.documents = dict(world.hosts[0].documents)
    world.run(DAY)
    assert world.count_orders(WWW) == 4
    assert world.authority.rate_limited == 0
    for host in world.hosts:
        # After the partition heals, the hosts agree on one certificate without a new order.
        host.partition = 0
    world.run(DAY)
    assert len({host.certificates[WWW] for host in world.hosts}) == 1
    assert world.count_orders(WWW) == 4


def test_invalid_domains_neither_exhaust_rate_limits_nor_block_other_domains() -> None:
    invalid_domains = [f"{number}.wrong.example.com" for number in range(8)]
    world = World(2, [*invalid_domains, WWW])
    world.authority.invalid_domains.update(invalid_domains)
    world.run(2 * HOUR)
    assert world.has_valid_certificate(world.hosts[0], WWW)
    order_count = len(world.authority.orders)
    world.run(DAY)
    assert world.authority.rate_limited == 0
    # The invalid domains cause fewer than 12 orders per hour.
    assert len(world.authority.orders) - order_count < 24 * 12
    world.authority.invalid_domains.clear()
    world.run(DAY)
    assert all(
        world.has_valid_certificate(host, name) for host in world.hosts for name in invalid_domains
    ), "a corrected domain must get its certificate automatically"


def run_seed(seed: int) -> World:
    """Simulate half a year with lost hosts, partitions, CA outages and clock skew."""
    rng = Random(seed)
    names = [f"{number}.example.com" for number in range(4)]
    world = World(rng.randint(2, 4), [*names, "wrong.example.com"], seed)
    world.authority.invalid_domains.add("wrong.example.com")
    for host in world.hosts:
        host.clock_skew_s = rng.uniform(-300, 300)
    world.run(DAY)
    outage_s = 0.0
    # The simulated clock starts on day 1,000.
    while world.now < 1_180 * DAY:
        host = rng.choice(world.hosts)
        match rng.choice(("stop", "start", "start", "split", "heal", "heal", "outage")):
            case "stop" if len(world.live_hosts) > 1:
                world.stop(host)
            case "start":
                host.alive = True
            case "split":
                host.partition = rng.randint(0, 1)
            case "heal":
                for peer in world.hosts:
                    peer.partition = 0
            case "outage":
                world.authority.is_down = outage_s < 10 * DAY
        seconds = rng.choice((10.0, 60.0, HOUR, DAY, 3 * DAY))
        outage_s = outage_s + seconds if world.authority.is_down else 0.0
        world.run(seconds)
        if outage_s > 10 * DAY or rng.random() < 0.3:
            world.authority.is_down, outage_s = False, 0.0
        # Give a host that has just returned time to synchronize or to order a certificate.
        world.run(HOUR)
        assert world.authority.is_down or all(
            world.has_valid_certificate(peer, name) for peer in world.live_hosts for name in names
        ), (seed, world.now)
    assert world.authority.rate_limited == 0, seed
    for name in names:
        # Half a year needs up to four certificates, which partitioned hosts may each order.
        assert world.count_orders(name) <= 4 * len(world.hosts), (seed, name)
    return world


@pytest.mark.parametrize("seed", mark_long_after_first(scale_seeds(range(6))))
def test_certificates_stay_valid_under_random_faults(seed: int) -> None:
    run_seed(seed)
