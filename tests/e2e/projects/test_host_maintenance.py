"""End-to-end tests of host maintenance: library upgrades, reboots, installation and removal.

`lab` provides the test hosts, and `ann` is the laptop of the developer who deploys to them. The
sample application responds with its version and the variable MOOD, such as "one fine".
"""

from __future__ import annotations

import json
import subprocess
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from stead.hosts.preflight import PROGRAM, SURVEY_SCRIPT, Survey
from steadlib.linux.needrestart import NEEDRESTART_PATH
from supervisor.systemd.systemd_unit import adapt_to_selinux
from tests.support import debian
from tests.support.lab.deployments import DOMAIN, SECRET, deploy_greeter, fetch_pages
from tests.support.lab.lab import PACKAGES, Lab
from tests.support.lab.laptop import Exit, Laptop
from tests.support.lab.status import read_services

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]
UNIT = "/etc/systemd/system/stead.service"
UPGRADE_C_LIBRARY = """
library=$(readlink -f /lib/*-linux-gnu/libc.so.6)
cp -p "$library" "$library.new" && mv "$library.new" "$library"
needrestart -r a -l
"""
LIST_LEFTOVERS = (
    "ls -d /hab/pkgs /hab/bin /usr/bin/stead /etc/systemd/system/stead* "
    f"/etc/systemd/system/*/stead* {NEEDRESTART_PATH}; grep -ls '^/hab/pkg[s]' /proc/*/cmdline"
)


@pytest.fixture(scope="module")
def system(system: Path) -> Path:
    return debian.minimal_system(*PACKAGES, "needrestart")


def read_invocations(lab: Lab, host: str, *units: str) -> list[str]:
    """Return the systemd invocation IDs of units. An ID changes when its unit restarts."""
    return lab.run(host, f"systemctl show --value -p InvocationID {' '.join(units)}").stdout.split()


def test_library_upgrade_uninstall_and_purge(ann: Laptop, lab: Lab) -> None:
    (host,) = deploy_greeter(ann, 1)
    lab.run_checked(host, f"rm {NEEDRESTART_PATH}")
    ann.stead("up")  # It writes the file again.
    check_libc_upgrade_restarts_no_service(lab, host)
    check_uninstall_keeps_data_and_purge_deletes_it(ann, lab, host)


def check_libc_upgrade_restarts_no_service(lab: Lab, host: str) -> None:
    lab.run_checked(host, "systemd-run --unit=stead-services-test sleep infinity")
    units = ("stead", "stead-services-test")
    before = read_invocations(lab, host, *units)
    pids = {name: row["pid"] for name, row in read_services(lab, host).items()}

    lab.run_checked(host, UPGRADE_C_LIBRARY)
    assert read_invocations(lab, host, *units) == before
    assert {name: row["pid"] for name, row in read_services(lab, host).items()} == pids
    assert "NEEDRESTART-SVC: stead.service" in lab.run(host, "needrestart -b -l").stdout

    # As a control, needrestart does restart the units without Stead's configuration file.
    lab.run_checked(host, f"mv {NEEDRESTART_PATH} /root/saved; needrestart -r a -l")
    lab.run_checked(host, f"mv /root/saved {NEEDRESTART_PATH}")
    after = read_invocations(lab, host, *units)
    assert len(after) == 2
    assert set(after).isdisjoint(before)
    lab.run_checked(host, "systemctl stop stead-services-test; stead sup status --wait 120")
    lab.run_checked(host, "stead svc status greeter --wait 120")


def check_uninstall_keeps_data_and_purge_deletes_it(ann: Laptop, lab: Lab, host: str) -> None:
    ann.stead("set", "MOOD", stdin=SECRET)
    lab.run_checked(host, "cat > /hab/svc/greeter/data/guests", b"ann")
    ann.stead("backup")

    result = lab.run(host, "stead sup uninstall --yes --json")
    kept = json.loads(result.stdout)["kept"]
    assert "/var/backups/stead/greeter.project" in kept, result.stderr
    assert lab.run(host, LIST_LEFTOVERS).stdout == ""

    ann.stead("up")
    lab.run_checked(host, f"test -f {NEEDRESTART_PATH}")
    assert lab.get(host, DOMAIN) == f"one {SECRET}"
    assert lab.run(host, "cat /hab/svc/greeter/data/guests").stdout == "ann"
    ann.stead("restore", "--yes")

    assert lab.run(host, "stead sup uninstall --purge").returncode == Exit.CONFLICT
    assert lab.get(host, DOMAIN) == f"one {SECRET}"
    lab.run_checked(host, "stead sup uninstall --purge --yes")
    assert lab.run(host, f"{LIST_LEFTOVERS}; ls -d /hab /var/backups/stead; id hab").stdout == ""


@contextmanager
def send_requests(lab: Lab, hosts: list[str]) -> Iterator[list[str]]:
    """Run one client per host, which tries the next address if it cannot connect."""
    responses, stop = list[str](), threading.Event()

    def run_client(first: int) -> None:
        addresses = ",".join(map(lab.address, hosts[first:] + hosts[:first]))
        argv = [
            *(*lab.nsenter, "curl", "-sS", "--noproxy", "*", "--cacert", lab.folder / "root.pem"),
            *("--connect-timeout", "12", "--max-time", "60"),
            *("--resolve", f"{DOMAIN}:443:{addresses}", f"https://{DOMAIN}/"),
        ]
        while not stop.wait(0.15):
            result = subprocess.run(argv, capture_output=True, text=True, check=False)
            responses.append((result.stdout + result.stderr).strip())

    clients = [threading.Thread(target=run_client, args=(index,)) for index in range(len(hosts))]
    for client in clients:
        client.start()
    try:
        yield responses
    finally:
        stop.set()
        for client in clients:
            client.join()


def test_three_hosts_reboot_without_a_failed_request(ann: Laptop, lab: Lab) -> None:
    first, second, third = all_hosts = deploy_greeter(ann, 3)
    ann.stead("host", "reboot", code=Exit.CONFLICT)
    ann.stead("host", "reboot", "web9.test", "--yes", code=Exit.NOT_FOUND)
    rebooted = list[str]()
    with (
        send_requests(lab, all_hosts) as responses,
        ann.start("host", "reboot", "--yes") as command,
    ):
        while command.poll() is None:
            stopped = lab.complete_reboots()
            assert len(stopped) <= 1
            rebooted += stopped
            threading.Event().wait(0.2)
        output = command.communicate()[0]
    print(output, Counter(responses))
    # The first host stores the project's data, so it reboots last.
    assert (command.returncode, rebooted) == (0, [second, third, first])
    assert set(responses) == {"one fine"}
    assert fetch_pages(lab, all_hosts) == {"one fine"}

    # The third host stays off, so the first one must not be touched, now or by the next command.
    before = read_invocations(lab, first, "stead")
    result = ann.run(
        "host", "reboot", first, third, "--yes", "--wait=45", "--json", code=Exit.UNAVAILABLE
    )
    error = json.loads(result.stderr.splitlines()[-1])
    assert error["data"] == {"rebooted": [], "remaining": ["web3.test", "web1.test"]}
    ann.stead("host", "reboot", first, "--yes", code=Exit.UNAVAILABLE)
    assert lab.complete_reboots() == [third]
    assert read_invocations(lab, first, "stead") == before


def test_sup_install_sets_up_host_and_selinux_variant_of_unit_starts(
    lab: Lab, release: Path
) -> None:
    (host,) = lab.boot(1)
    archive = next(release.glob("*.tar.gz")).read_bytes()
    lab.run_checked(host, f"tar -xzf - -C / && {PROGRAM} sup install -- --no-mdns", archive)
    lab.run_checked(host, f"id hab; test -f {NEEDRESTART_PATH}; systemctl is-enabled stead")
    unit = lab.run(host, f"cat {UNIT}").stdout
    assert (
        # A second installation is refused if its options differ, and otherwise changes nothing.
        lab.run(host, f"{PROGRAM} sup install --url http://depot.test").returncode == Exit.CONFLICT
    )
    lab.run_checked(host, f"{PROGRAM} pkg binlink stead/stead; stead sup install")
    assert lab.run(host, f"cat {UNIT}").stdout == unit

    restart = f"cat > {UNIT}; systemctl daemon-reload; systemctl restart stead"
    lab.run_checked(host, restart, adapt_to_selinux(unit).encode())
    status = lab.run(host, "stead sup status --wait 60 --json").stdout
    main_pid = lab.run(host, "systemctl show --value -p MainPID stead").stdout
    assert "/usr/bin/env" in lab.run(host, "systemctl show -p ExecStart stead").stdout
    # The holder, the supervisor's parent process, must remain the unit's main process.
    assert json.loads(status)["holder_pid"] == int(main_pid)
    assert Survey.parse(lab.run(host, SURVEY_SCRIPT).stdout).program == PROGRAM
