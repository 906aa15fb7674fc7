"""A running project moves into the private network, changes its hosts, and moves out again."""

import json

import pytest

from supervisor.model.verdict import Level
from supervisor.monitoring.incidents.core.network_problems import (
    ADDRESS_FALLBACK_TOPIC,
    REJECTED_CLIENT_TOPIC,
)
from tests.support.lab.deployments import DOMAIN, deployed, pages
from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Laptop
from tests.support.lab.tunnels import ip, list_clients, list_tunnel_addresses
from tests.support.ring.operator_keys import write_key
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(2800)]

# Each request opens a connection to PostgreSQL, which responds with R if it accepts the client.
CONNECT = r"""
    my ($server_address) = $ENV{DATABASE_URL} =~ m{@([^/]+)};
    my $database = IO::Socket::INET->new(PeerAddr => $server_address, Timeout => 5);
    if ($database) {
        print $database pack("N2", 18, 196608), "user\0app\0\0";
        read $database, $word, 1;
    } else { $word = "unreachable" }
    print $client"""
SERVED = {"R fine"}


def list_endpoints(lab: Lab, host: str) -> list[str]:
    status = json.loads(lab.run(host, "cat /hab/svc/private-network/var/status.json").stdout)
    return [link["endpoint"] for link in status["links"].values() if link["state"] == "up"]


def list_live_addresses(lab: Lab, host: str) -> set[str]:
    rows = json.loads(lab.run(host, "stead ring members --json").stdout)
    return {row["address"].rpartition(":")[0] for row in rows if row["health"] == "alive"}


def has_remains(lab: Lab, host: str) -> bool:
    return "stead0" in ip(lab, host, "link") or "unreachable" in ip(lab, host, "route")


def test_a_locked_and_isolated_project_uses_the_private_network_from_start_to_end(
    ann: Laptop, hosts: Lab, tmp_path
) -> None:
    line = write_key(tmp_path / "keys", "ann")
    ann.env["STEAD_OPERATOR_KEY"] = str(tmp_path / "keys/ann")
    first, second = deployed(
        ann, 2, f'operators = ["{line}"]\ndatabase = "postgresql"\nprivate-network = false\n'
    )
    ann.commit("server.pl", "\n    print $client", CONNECT)
    ann.stead("up")
    for number, host in enumerate((first, second), start=1):  # The provider's private network.
        ip(hosts, host, f"address add 10.7.0.{number}/24 dev eth0")

    ann.commit("stead.toml", "private-network = false", "private-network = true")
    ann.stead("status", code=12)
    ip(hosts, second, "rule add ipproto udp dport 9639 blackhole")
    with hosts.requests(second, DOMAIN) as responses:
        ann.stead("up", code=7)
        until("the attempt is undone", lambda: not has_remains(hosts, first))
        assert list_clients(hosts, first) == {hosts.address(first), hosts.address(second)}
        ip(hosts, second, "rule del ipproto udp dport 9639 blackhole")
        ann.stead("up")
        assert list_clients(hosts, first) == list_tunnel_addresses(hosts, first, second)
        until(
            "the named address is used",
            lambda: list_endpoints(hosts, first) == [hosts.address(second)],
        )
        assert (
            hosts.run(second, "stead config apply private-network.default mtu=900").returncode == 8
        )

        (third,) = hosts.boot(1)
        hosts.point(DOMAIN, first, second, third)
        ann.stead("host", "add", third)
    assert set(responses) == pages(hosts, [first, second, third]) == SERVED
    assert ann.json("status")["problems"] == []

    ip(hosts, third, "rule add ipproto udp dport 9639 blackhole")
    until(
        "the link is reported",
        lambda: json.loads(hosts.run(first, "stead svc status private-network --json").stdout)[0][
            "degraded"
        ],
    )
    ann.stead("status", code=12)
    hosts.lose(third)
    hosts.switch_on(third)
    until("the rebooted host serves", lambda: pages(hosts, [third]) == SERVED, within_s=180)

    ann.stead("host", "remove", second, "--yes", "--purge")
    assert not has_remains(hosts, second)
    assert hosts.run(second, "ls -d /hab").stdout == ""
    assert list_clients(hosts, first) == list_tunnel_addresses(hosts, first, third)

    ann.stead("backup")
    ann.stead("restore", "--yes", f"--host={third}", f"--host={(fourth := hosts.boot(1)[0])}")
    assert list_clients(hosts, third) == list_tunnel_addresses(hosts, third, fourth)
    assert not has_remains(hosts, first)

    ann.commit("stead.toml", "private-network = true", "private-network = false")
    with hosts.requests(fourth, DOMAIN) as responses:
        ann.stead("up", "--yes")
    assert set(responses) == pages(hosts, [third, fourth]) == SERVED
    assert list_clients(hosts, third) == {hosts.address(third), hosts.address(fourth)}
    assert not any(has_remains(hosts, host) for host in (third, fourth))
    assert ann.json("status")["problems"] == []


def test_stated_addresses_are_tested_used_and_given_up_when_they_break(
    ann: Laptop, hosts: Lab
) -> None:
    first, second = deployed(ann, 2)
    named, stated = {hosts.address(first), hosts.address(second)}, {"10.7.0.1", "10.7.0.2"}
    ip(hosts, first, "address add 10.7.0.1/24 dev eth0")
    ann.commit("stead.toml", new=f'[addresses]\n"{first}" = "10.7.0.1"\n"{second}" = "10.7.0.2"\n')
    ann.stead("up", "--yes", code=7)
    assert list_live_addresses(hosts, first) == named

    ip(hosts, second, "address add 10.7.0.2/24 dev eth0")
    assert "10.7.0.2" in ann.stead("up", "--yes")
    assert list_live_addresses(hosts, first) == stated
    until("the tunnel has moved", lambda: list_endpoints(hosts, first) == ["10.7.0.2"])

    ip(hosts, second, "route add blackhole 10.7.0.1")
    until("the tunnel falls back", lambda: list_endpoints(hosts, first) == [hosts.address(second)])
    until("the ring is split", lambda: len(list_live_addresses(hosts, first)) == 1)
    ann.stead("up", "--yes")
    assert list_live_addresses(hosts, first) == named
    connect = "setpriv --reuid=54321 bash -c ': </dev/tcp/127.0.0.1/8000'"
    assert hosts.run(first, connect).returncode != 0
    checks = ann.json("status")["checks"]
    risks = {check["subject"] for check in checks if check["result"] == Level.AT_RISK}
    assert {ADDRESS_FALLBACK_TOPIC, f"{REJECTED_CLIENT_TOPIC} of greeter"} <= risks

    ip(hosts, second, "rule add ipproto udp dport 9639 blackhole")
    until("every path is broken", lambda: not list_endpoints(hosts, first))
    ann.stead("up", code=7)
    ann.stead("status", code=12)
    ip(hosts, second, "rule del ipproto udp dport 9639 blackhole")
    ann.stead("up")
