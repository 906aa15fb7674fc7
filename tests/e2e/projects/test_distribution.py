"""Hosts install security updates, reboot, and can be set up and cleaned by hand."""

from __future__ import annotations

import json
import subprocess
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from stead.project.preflight import PROGRAM, SURVEY_SCRIPT, Survey
from steadlib.linux.needrestart import NEEDRESTART_PATH
from supervisor.cli.systemd.systemd_unit import adapt_to_selinux
from tests.support import debian
from tests.support.lab.deployments import DOMAIN, SECRET, deployed, pages
from tests.support.lab.lab import PACKAGES, Lab
from tests.support.lab.laptop import Laptop
from tests.support.lab.status import services

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]
UNIT = "/etc/systemd/system/stead.service"
UPGRADE_C_LIBRARY = """
library=$(readlink -f /lib/*-linux-gnu/libc.so.6)
cp -p "$library" "$library.new" && mv "$library.new" "$library"
needrestart -r a -l
"""
LEFTOVERS = (
    "ls -d /hab/pkgs /hab/bin /usr/bin/stead /etc/systemd/system/stead* "
    f"/etc/systemd/system/*/stead* {NEEDRESTART_PATH}; grep -ls '^/hab/pkg[s]' /proc/*/cmdline"
)


@pytest.fixture(scope="module")
def system(system: Path) -> Path:
    return debian.minimal_system(*PACKAGES, "needrestart")


def read_invocations(lab: Lab, host: str, *units: str) -> list[str]:
    return lab.run(host, f"systemctl show --value -p InvocationID {' '.join(units)}").stdout.split()


def test_a_c_library_upgrade_restarts_no_service(ann: Laptop, hosts: Lab) -> None:
    (host,) = deployed(ann, 1)
    hosts.feed(host, f"rm {NEEDRESTART_PATH}", b"")  # An earlier release did not write the file.
    ann.stead("up")
    hosts.feed(host, "systemd-run --unit=stead-services-test sleep infinity", b"")
    units = ("stead", "stead-services-test")
    before = read_invocations(hosts, host, *units)
    pids = {name: row["pid"] for name, row in services(hosts, host).items()}

    hosts.feed(host, UPGRADE_C_LIBRARY, b"")
    assert read_invocations(hosts, host, *units) == before
    assert {name: row["pid"] for name, row in services(hosts, host).items()} == pids
    assert "NEEDRESTART-SVC: stead.service" in hosts.run(host, "needrestart -b -l").stdout

    hosts.feed(host, f"rm {NEEDRESTART_PATH}; needrestart -r a -l", b"")
    after = read_invocations(hosts, host, *units)
    assert len(after) == 2
    assert set(after).isdisjoint(before)


@contextmanager
def send_requests(lab: Lab, hosts: list[str]) -> Iterator[list[str]]:
    """Run one client per host, which tries the next address if it cannot connect."""
    responses, is_over = list[str](), threading.Event()

    def run_client(first: int) -> None:
        addresses = ",".join(map(lab.address, hosts[first:] + hosts[:first]))
        argv = [
            *(*lab.nsenter, "curl", "-sS", "--noproxy", "*", "--cacert", lab.folder / "root.pem"),
            *("--connect-timeout", "12", "--max-time", "60"),
            *("--resolve", f"{DOMAIN}:443:{addresses}", f"https://{DOMAIN}/"),
        ]
        while not is_over.wait(0.05):
            result = subprocess.run(argv, capture_output=True, text=True, check=False)
            responses.append((result.stdout + result.stderr).strip())

    clients = [threading.Thread(target=run_client, args=(index,)) for index in range(len(hosts))]
    for client in clients:
        client.start()
    try:
        yield responses
    finally:
        is_over.set()
        for client in clients:
            client.join()


def test_three_hosts_reboot_without_a_failed_request(ann: Laptop, hosts: Lab) -> None:
    first, second, third = everyone = deployed(ann, 3)
    ann.stead("host", "reboot", code=6)
    ann.stead("host", "reboot", "web9.test", "--yes", code=5)
    rebooted = list[str]()
    with (
        send_requests(hosts, everyone) as responses,
        ann.start("host", "reboot", "--yes") as command,
    ):
        while command.poll() is None:
            stopped = hosts.complete_reboots()
            assert len(stopped) <= 1
            rebooted += stopped
            threading.Event().wait(0.2)
        output = command.communicate()[0]
    print(output, Counter(responses))
    assert (command.returncode, rebooted) == (0, [second, third, first])
    assert set(responses) == {"one fine"}
    assert pages(hosts, everyone) == {"one fine"}

    # The third host stays off, so the first one must not be touched, now or by the next command.
    before = read_invocations(hosts, first, "stead")
    result = ann.run("host", "reboot", first, third, "--yes", "--wait=45", "--json", code=7)
    error = json.loads(result.stderr.splitlines()[-1])
    assert error["data"] == {"rebooted": [], "remaining": ["web3.test", "web1.test"]}
    ann.stead("host", "reboot", first, "--yes", code=7)
    assert hosts.complete_reboots() == [third]
    assert read_invocations(hosts, first, "stead") == before


def test_an_uninstall_keeps_the_data_and_a_purge_deletes_it(ann: Laptop, hosts: Lab) -> None:
    (host,) = deployed(ann, 1)
    ann.stead("set", "MOOD", given=SECRET)
    hosts.feed(host, "cat > /hab/svc/greeter/data/guests", b"ann")
    ann.stead("backup")

    result = hosts.run(host, "stead sup uninstall --yes --json")
    assert "/var/backups/stead/greeter" in json.loads(result.stdout)["kept"], result.stderr
    assert hosts.run(host, LEFTOVERS).stdout == ""

    ann.stead("up")
    assert hosts.get(host, DOMAIN) == f"one {SECRET}"
    assert hosts.run(host, "cat /hab/svc/greeter/data/guests").stdout == "ann"
    ann.stead("restore", "--yes")

    assert hosts.run(host, "stead sup uninstall --purge").returncode == 6
    assert hosts.get(host, DOMAIN) == f"one {SECRET}"
    hosts.feed(host, "stead sup uninstall --purge --yes", b"")
    assert hosts.run(host, f"{LEFTOVERS}; ls -d /hab /var/backups/stead; id hab").stdout == ""


def test_one_command_sets_up_a_host_and_systemd_accepts_the_unit_for_selinux(
    hosts: Lab, release: Path
) -> None:
    (host,) = hosts.boot(1)
    archive = next(release.glob("*.tar.gz")).read_bytes()
    hosts.feed(host, f"tar -xzf - -C / && {PROGRAM} sup install -- --no-mdns", archive)
    hosts.feed(host, f"id hab; test -f {NEEDRESTART_PATH}; systemctl is-enabled stead", b"")
    unit = hosts.run(host, f"cat {UNIT}").stdout
    assert hosts.run(host, f"{PROGRAM} sup install --url http://depot.test").returncode == 6
    hosts.feed(host, f"{PROGRAM} pkg binlink stead/stead; stead sup install", b"")
    assert hosts.run(host, f"cat {UNIT}").stdout == unit

    restart = f"cat > {UNIT}; systemctl daemon-reload; systemctl restart stead"
    hosts.feed(host, restart, adapt_to_selinux(unit).encode())
    status = hosts.run(host, "stead sup status --wait 60 --json").stdout
    main_pid = hosts.run(host, "systemctl show --value -p MainPID stead").stdout
    assert "/usr/bin/env" in hosts.run(host, "systemctl show -p ExecStart stead").stdout
    assert json.loads(status)["holder_pid"] == int(main_pid)
    assert Survey.parse(hosts.run(host, SURVEY_SCRIPT).stdout).program == PROGRAM
