"""The private network of a fleet, with the three-tier example on test hosts."""

import json
import subprocess

import pytest

from tests.support.lab.fleet_tutorial import ORDER, copy_example, follow, list_hosts, run_sql
from tests.support.lab.laptop import Exit
from tests.support.lab.tunnels import list_tunnel_addresses, run_ip
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(2400)]

ROLES = ["web", "db"]


def read_api_config(lab, host):
    return lab.run(host, "cat /hab/svc/api/config/orders.json").stdout


def count_starts(lab, host, service):
    (row,) = json.loads(lab.run(host, f"stead svc status {service} --json").stdout)
    return row["restarts"] + 1


def await_replication(lab, hosts, addresses):
    """Wait until the leader streams to all standbys, which connect from these addresses."""
    query = "SELECT client_addr FROM pg_stat_replication WHERE flush_lsn IS NOT NULL"

    def is_replicating():
        clients = [address for host in hosts for address in run_sql(lab, host, query, "shop")]
        return len(clients) == len(hosts) - 1 and addresses.issuperset(clients)

    until("the standbys replicate", is_replicating, within_s=60, interval_s=2)


def has_tunnel(lab, host):
    is_loaded = lab.run(host, "stead svc status private-network").returncode == 0
    return is_loaded or "stead0" in run_ip(lab, host, "link")


def apply_under_load(laptop, host):
    """Apply the file, and return the failed requests. Only a success has an empty response."""
    with laptop.lab.send_requests(host, "shop.test:8080", "/ready", secure=False) as responses:
        laptop.run("apply", "--yes")
    assert responses
    return [response for response in responses if response]


def test_a_fleet_encrypts_from_the_start_and_moves_its_traffic_without_failed_requests(
    lab, ann, tmp_path
):
    copy_example(ann)
    first, second, third = hosts = lab.boot(3)
    list_hosts(ann, {first: ROLES, second: ROLES})
    ann.run("apply", "--yes")  # The example has only local backups.
    follow(ann, ORDER, lab.address(first))
    assert count_starts(lab, first, "api") == 1
    await_replication(lab, [first, second], list_tunnel_addresses(lab, first, second))
    assert ann.json("fleet", "status")["undeclared"] == []
    ann.run("apply", "--dry-run")

    ann.env["STEAD_OPERATOR_KEY"] = key = str(tmp_path / "operator")
    subprocess.run(["ssh-keygen", "-qt", "ed25519", "-N", "", "-C", "ann", "-f", key], check=True)
    ann.run("ring", "lock", f"{key}.pub")

    # A new host starts nothing while its link is blocked.
    list_hosts(ann, dict.fromkeys(hosts, ROLES))
    run_ip(lab, third, "rule add ipproto udp dport 9639 blackhole")
    ann.run("apply", code=Exit.UNAVAILABLE)
    assert not read_api_config(lab, third)
    run_ip(lab, third, "rule del ipproto udp dport 9639 blackhole")
    ann.run("apply")
    await_replication(lab, hosts, list_tunnel_addresses(lab, *hosts))
    assert not any(lab.address(host) in read_api_config(lab, third) for host in hosts)

    ann.run("--on", second, "svc", "stop", "private-network")
    ann.run("apply", "--dry-run", code=Exit.PROBLEM_FOUND)
    ann.run("apply")
    await_replication(lab, hosts, list_tunnel_addresses(lab, *hosts))

    ann.commit("fleet.toml", "[fleet]\n", "[fleet]\nprivate-network = false\n")
    ann.run("apply", code=Exit.CONFLICT)
    assert apply_under_load(ann, first) == []
    await_replication(lab, hosts, set(map(lab.address, hosts)))
    assert not any(has_tunnel(lab, host) for host in hosts)
    ann.run("apply", "--dry-run")

    ann.commit("fleet.toml", "private-network = false\n", "")
    assert apply_under_load(ann, first) == []
    await_replication(lab, hosts, list_tunnel_addresses(lab, *hosts))

    ann.run("host", "remove", third, "--yes")
    assert "stead0" not in run_ip(lab, third, "link")
    ann.run("apply", "--dry-run")
    ann.run("down", "--purge", "--yes")
    assert "stead0" not in run_ip(lab, first, "link")
