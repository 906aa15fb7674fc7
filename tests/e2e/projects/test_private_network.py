"""End-to-end tests of the private network, a WireGuard tunnel between a project's hosts.

The tunnel uses UDP port 9639, which the tests block to simulate a broken link.

`lab` provides the test hosts, and `ann` is the laptop of the developer who deploys to them.
"""

import json
from functools import partial

import pytest

from stead.cli.project.status_risks import ADDRESS_FALLBACK_TOPIC
from supervisor.health.network_risks import REJECTED_CLIENT_TOPIC
from supervisor.model.verdict import Level
from tests.support import waiting
from tests.support.lab.deployments import DOMAIN, deploy_greeter, fetch_pages
from tests.support.lab.isolation import PORT_SCAN_SCRIPT
from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Exit, Laptop
from tests.support.lab.tunnels import list_tunnel_addresses, read_database_address, run_ip
from tests.support.ring.operator_keys import write_key

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(2800)]

until = partial(waiting.until, interval_s=2)  # Most checks log in to a host.

# Each request opens a connection to PostgreSQL, which responds with R if it accepts the client.
CONNECT_TO_DATABASE = r"""
    my ($server_address) = $ENV{DATABASE_URL} =~ m{@([^/]+)};
    my $database = IO::Socket::INET->new(PeerAddr => $server_address, Timeout => 5);
    if ($database) {
        print $database pack("N2", 18, 196608), "user\0app\0\0";
        read $database, $word, 1;
    } else { $word = "unreachable" }
    print $client"""
LIST_INSTALLATION = (
    "ls -d /hab /usr/bin/stead /etc/systemd/system/stead* /etc/systemd/system/*/stead* "
    "/etc/needrestart; id hab"
)
HEALTHY_PAGES = {"R fine"}


def list_endpoints(lab: Lab, host: str) -> list[str]:
    status = json.loads(lab.run(host, "cat /hab/svc/private-network/var/status.json").stdout)
    return [link["endpoint"] for link in status["links"].values() if link["state"] == "up"]


def list_live_addresses(lab: Lab, host: str) -> set[str]:
    rows = json.loads(lab.run(host, "stead ring members --json").stdout)
    return {row["address"].rpartition(":")[0] for row in rows if row["health"] == "alive"}


def has_tunnel_leftovers(lab: Lab, host: str) -> bool:
    return "stead0" in run_ip(lab, host, "link") or "unreachable" in run_ip(lab, host, "route")


def await_tunnel_use(lab: Lab, client: str, server: str) -> None:
    (address,) = list_tunnel_addresses(lab, server)
    until("the application uses the tunnel", lambda: read_database_address(lab, client) == address)


def can_reach_database(lab: Lab, client: str, server: str) -> bool:
    """Return whether root on a host can connect to PostgreSQL outside the tunnel."""
    return bool(lab.run(client, f"bash -s {lab.address(server)}:5432", PORT_SCAN_SCRIPT).stdout)


def test_private_network_is_enabled_survives_host_changes_and_is_disabled(
    ann: Laptop, lab: Lab, tmp_path
) -> None:
    public_key = write_key(tmp_path / "keys", "ann")
    ann.env["STEAD_OPERATOR_KEY"] = str(tmp_path / "keys/ann")
    first, second = deploy_greeter(
        ann, 2, f'operators = ["{public_key}"]\ndatabase = "postgresql"\nprivate-network = false\n'
    )
    ann.commit("server.pl", "\n    print $client", CONNECT_TO_DATABASE)
    ann.stead("up")
    for number, host in enumerate((first, second), start=1):  # The provider's private network.
        run_ip(lab, host, f"address add 10.7.0.{number}/24 dev eth0")

    # Enabling the tunnel fails while its port is blocked, and causes no downtime either way.
    ann.commit("stead.toml", "private-network = false", "private-network = true")
    ann.stead("status", code=Exit.PROBLEM_FOUND)
    run_ip(lab, second, "rule add ipproto udp dport 9639 blackhole")
    with lab.send_requests(second, DOMAIN) as responses:
        ann.stead("up", code=Exit.UNAVAILABLE)
        until("the attempt is undone", lambda: not has_tunnel_leftovers(lab, first))
        assert read_database_address(lab, second) == lab.address(first)
        assert can_reach_database(lab, second, first)
        run_ip(lab, second, "rule del ipproto udp dport 9639 blackhole")
        ann.stead("up")
        await_tunnel_use(lab, second, first)
        until(
            "the tunnel uses the SSH address",
            lambda: list_endpoints(lab, first) == [lab.address(second)],
        )
        assert (
            lab.run(second, "stead config apply private-network.default mtu=900").returncode
            == Exit.DENIED
        )

        (third,) = lab.boot(1)
        lab.point_dns(DOMAIN, first, second, third)
        ann.stead("host", "add", third)
    assert set(responses) == fetch_pages(lab, [first, second, third]) == HEALTHY_PAGES
    assert ann.json("status")["problems"] == []

    # A broken link is reported, and the tunnel comes back after a reboot.
    run_ip(lab, third, "rule add ipproto udp dport 9639 blackhole")
    until(
        "the broken link is reported",
        lambda: json.loads(lab.run(first, "stead svc status private-network --json").stdout)[0][
            "degraded"
        ],
    )
    ann.stead("status", code=Exit.PROBLEM_FOUND)
    lab.power_off(third)
    lab.power_on(third)
    until(
        "the rebooted host serves", lambda: fetch_pages(lab, [third]) == HEALTHY_PAGES, within_s=180
    )

    # Hosts that are removed or replaced by a restore leave the tunnel.
    output = ann.stead("host", "remove", second, "--yes", "--purge")
    assert "deleted Stead and all files of greeter" in output
    assert not has_tunnel_leftovers(lab, second)
    assert lab.run(second, LIST_INSTALLATION).stdout == ""
    await_tunnel_use(lab, third, first)
    assert not can_reach_database(lab, second, first)

    ann.stead("backup")
    ann.stead("restore", "--yes", f"--host={third}", f"--host={(fourth := lab.boot(1)[0])}")
    await_tunnel_use(lab, fourth, third)
    assert not can_reach_database(lab, first, third)
    assert not has_tunnel_leftovers(lab, first)

    # Disabling the tunnel causes no downtime and leaves nothing behind.
    ann.commit("stead.toml", "private-network = true", "private-network = false")
    with lab.send_requests(fourth, DOMAIN) as responses:
        ann.stead("up", "--yes")
    assert set(responses) == fetch_pages(lab, [third, fourth]) == HEALTHY_PAGES
    assert read_database_address(lab, fourth) == lab.address(third)
    assert not any(has_tunnel_leftovers(lab, host) for host in (third, fourth))
    assert ann.json("status")["problems"] == []


def test_configured_addresses_are_verified_and_fall_back_when_broken(ann: Laptop, lab: Lab) -> None:
    first, second = deploy_greeter(ann, 2)
    ssh_addresses, configured_addresses = (
        {lab.address(first), lab.address(second)},
        {"10.7.0.1", "10.7.0.2"},
    )
    # The change is refused until both hosts have their configured addresses.
    run_ip(lab, first, "address add 10.7.0.1/24 dev eth0")
    ann.commit("stead.toml", new=f'[addresses]\n"{first}" = "10.7.0.1"\n"{second}" = "10.7.0.2"\n')
    ann.stead("up", "--yes", code=Exit.UNAVAILABLE)
    assert list_live_addresses(lab, first) == ssh_addresses

    run_ip(lab, second, "address add 10.7.0.2/24 dev eth0")
    assert "10.7.0.2" in ann.stead("up", "--yes")
    assert list_live_addresses(lab, first) == configured_addresses
    until("the tunnel has moved", lambda: list_endpoints(lab, first) == ["10.7.0.2"])

    # If the configured network fails, the hosts fall back to their SSH addresses.
    run_ip(lab, second, "route add blackhole 10.7.0.1")
    until("the tunnel falls back", lambda: list_endpoints(lab, first) == [lab.address(second)])
    until("the ring is split", lambda: len(list_live_addresses(lab, first)) == 1)
    ann.stead("up", "--yes")
    assert list_live_addresses(lab, first) == ssh_addresses
    # An unrelated local user cannot connect. The status reports this and the fallback as risks.
    connect = "setpriv --reuid=54321 bash -c ': </dev/tcp/127.0.0.1/8000'"
    assert lab.run(first, connect).returncode != 0
    checks = ann.json("status")["checks"]
    risks = {check["subject"] for check in checks if check["result"] == Level.AT_RISK}
    assert {ADDRESS_FALLBACK_TOPIC, f"{REJECTED_CLIENT_TOPIC} of greeter"} <= risks

    # If no path works, a deployment fails until the port is open again.
    run_ip(lab, second, "rule add ipproto udp dport 9639 blackhole")
    until("every path is broken", lambda: not list_endpoints(lab, first))
    ann.stead("up", code=Exit.UNAVAILABLE)
    ann.stead("status", code=Exit.PROBLEM_FOUND)
    run_ip(lab, second, "rule del ipproto udp dport 9639 blackhole")
    ann.stead("up")
