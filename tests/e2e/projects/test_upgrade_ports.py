"""An upgrade of hosts that were set up with open ports restarts no application and closes none."""

import json
import subprocess

import pytest

from tests.support.lab.laptop import Exit, format_host_options
from tests.support.lab.old_release import OldLaptop, upgrade_to_previous
from tests.support.lab.port_scan import list_responding_ports
from tests.support.lab.tunnels import list_tunnel_addresses
from tests.support.release_builds import build_released
from tests.support.released.releases import PREVIOUS

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.cold, pytest.mark.timeout(1400)]
DOMAIN = "greeter.test"
DEPOT_PORT, APPLICATION_PORT = 9636, 8000
BUNDLED_SERVICES = ("web-server", "private-network")  # An upgrade replaces these without downtime.
FLEET_FILE = """\
[fleet]
name = "prod"
origin_keys = ["acme.pub"]

[hosts]
"{first}" = ["depot", "web"]
"{second}" = ["web"]

[service.greeter]
ident = "acme/greeter"
roles = ["web"]
"""
PRIVATE_FLEET_FILE = """\
[fleet]
name = "prod"

[hosts]
"{first}" = ["web"]
"{second}" = ["web"]

[service.greeter]
plan = "."
roles = ["web"]
publish = ["any"]
update.min_healthy_time = "2s"

[secret.token]
keys = ["greeter.default:env.TOKEN"]
generate = true
"""
READ_TOKEN = "tr '\\0' '\\n' < /proc/$(pgrep -of server.pl)/environ | grep ^TOKEN="


@pytest.fixture
def old_laptop(lab, ann):
    return OldLaptop(lab, build_released("251fe427"), ann.home)


def read_status(lab, host, subject):
    return json.loads(lab.run(host, f"stead {subject} status --json").stdout)


def read_builds(lab, hosts):
    return {read_status(lab, host, "sup")["build"] for host in hosts}


def read_pids(lab, hosts):
    return {
        (host, row["service"]): row["pid"]
        for host in hosts
        for row in read_status(lab, host, "svc")
        if row["service"] not in BUNDLED_SERVICES
    }


def scan(lab, hosts):
    return {host: list_responding_ports(lab, host) for host in hosts}


def test_an_upgraded_fleet_keeps_its_processes_and_its_open_ports(lab, ann, old_laptop):
    first, second = hosts = lab.boot(2)
    ann.folder = old_laptop.create("greeter").folder
    (ann.folder / "stead.toml").unlink()
    (ann.folder / "fleet.toml").write_text(FLEET_FILE.format(first=first, second=second))
    root = f"--root={ann.home / 'root'}"
    old_laptop.run("origin", "key", "generate", "acme", root)
    key = old_laptop.run("origin", "key", "export", "acme", root).stdout
    (ann.folder / "acme.pub").write_text(key)
    old_laptop.run("pkg", "build", ".", "--origin=acme", "--format=stead", root)
    old_laptop.run("apply", "fleet.toml", "--yes", "--wait=0")
    (archive,) = ann.folder.glob("results/*.hart")
    old_laptop.run("pkg", "upload", str(archive), "--channel=stable", root)
    old_laptop.run("apply", "fleet.toml", "--yes")
    upgrade_to_previous(old_laptop, "apply", "fleet.toml")
    builds, pids, ports = read_builds(lab, hosts), read_pids(lab, hosts), scan(lab, hosts)
    assert ports[first] >= {DEPOT_PORT, APPLICATION_PORT}

    with lab.send_requests(second, f"{DOMAIN}:{APPLICATION_PORT}", secure=False) as responses:
        ann.run("apply", "--yes", code=Exit.CONFLICT)  # Isolation would close the open port.
        ann.commit("fleet.toml", "[fleet]\n", "[fleet]\nisolate = false\n")
        ann.run("apply", "--yes")
        ann.run("apply", "--dry-run")
        ann.run("fleet", "status", "--check")
    assert set(responses) == {"one fine"}
    assert read_builds(lab, hosts).isdisjoint(builds)
    assert read_pids(lab, hosts) == pids
    assert scan(lab, hosts) == ports


def list_service_addresses(lab, hosts):
    rows = (row for host in hosts for row in read_status(lab, host, "svc"))
    return {row.get("address", "") for row in rows if row["service"] == "greeter"}


def test_an_upgraded_locked_fleet_keeps_its_secret_and_its_private_network(lab, ann, tmp_path):
    first, second = hosts = lab.boot(2)
    previous = OldLaptop(lab, build_released(PREVIOUS), ann.home)
    ann.folder = previous.create("greeter").folder
    (ann.folder / "stead.toml").unlink()
    (ann.folder / "fleet.toml").write_text(PRIVATE_FLEET_FILE.format(first=first, second=second))
    ann.commit()
    previous.run("apply", "--yes")
    ann.commit()
    key = str(tmp_path / "operator")
    subprocess.run(["ssh-keygen", "-qt", "ed25519", "-N", "", "-C", "ann", "-f", key], check=True)
    ann.env["STEAD_OPERATOR_KEY"] = previous.env["STEAD_OPERATOR_KEY"] = key
    previous.run("ring", "lock", f"{key}.pub")
    builds, pids = read_builds(lab, hosts), read_pids(lab, hosts)
    token = lab.run(first, READ_TOKEN).stdout
    assert token

    with lab.send_requests(second, f"{DOMAIN}:{APPLICATION_PORT}", secure=False) as responses:
        ann.run("apply", "--yes")
        ann.run("apply", "--dry-run")
    assert set(responses) == {"one fine"}
    assert read_builds(lab, hosts).isdisjoint(builds)
    assert read_pids(lab, hosts) == pids
    assert list_service_addresses(lab, hosts) == list_tunnel_addresses(lab, *hosts)

    ann.commit("fleet.toml", "[fleet]\n", "[fleet]\nprivate-network = false\n")
    ann.run("apply", "--yes")
    ann.run("apply", "--dry-run")
    assert list_service_addresses(lab, hosts) == {""}
    assert {lab.run(host, READ_TOKEN).stdout for host in hosts} == {token}


def test_an_upgraded_project_keeps_its_processes_and_its_open_ports(lab, ann, old_laptop):
    hosts = lab.boot(2)
    lab.point_dns(DOMAIN, *hosts)
    ann.folder = old_laptop.create("greeter", 'healthy-for = "1s"\n').folder
    old_laptop.run(
        "up", *format_host_options(hosts), f"--domain={DOMAIN}", "--database=postgresql", "--yes"
    )
    old_laptop.commit()
    upgrade_to_previous(old_laptop, "host", "add", hosts[0])
    builds, pids, ports = read_builds(lab, hosts), read_pids(lab, hosts), scan(lab, hosts)
    assert pids[hosts[0], "greeter-postgresql"]

    with lab.send_requests(hosts[1], DOMAIN) as responses:
        ann.run("host", "add", hosts[0], "--yes")  # This upgrades the hosts without a build.
        assert read_builds(lab, hosts).isdisjoint(builds)
        # The conversion gives the application its bind, so only the database keeps its process.
        database = (hosts[0], "greeter-postgresql")
        assert read_pids(lab, hosts)[database] == pids[database]
        assert scan(lab, hosts) == ports
        ann.run("up", "--yes")  # This rolls out the first build of the new version.
        ann.run("status")
    assert set(responses) == {"one fine"}
    replaced = {service for (_, service), _ in read_pids(lab, hosts).items() - pids.items()}
    assert replaced <= {"greeter"}
    assert scan(lab, hosts) == ports
