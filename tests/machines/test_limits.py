"""Resource limits under systemd and cgroup v2, on a host that was set up by hand.

Debian 13 has systemd 257. Debian 12 has an older version and Debian 14 a newer one, and both need a
second unit for the services.

The holder is the unit's main process. It is the parent of the supervisor and of the services.
"""

import json
import signal
from pathlib import Path
from typing import Any

import pytest

from hart.target import Target
from tests.support.builder.workshop import Workshop
from tests.support.machines.applications import fetch, write_plan
from tests.support.machines.guest import DEADLINE_S, Guest
from tests.support.machines.host_setup import SET_UP_HOST, STEAD
from tests.support.machines.image import Platform
from tests.support.waiting import until

# The time limit excludes the fixtures, which may first have to compile a release.
pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400, func_only=True)]
URL = "http://127.0.0.1:8000"


def load_limited_service(guest: Guest, archive: Path, directory: Path) -> int:
    """Boot the guest, install Stead, load the application with limits, and return its PID."""
    workshop = Workshop(directory / "workshop")
    write_plan(directory / "web", label="one")
    target = Target(f"{guest.architecture}-linux")
    package = workshop.build(directory / "web", target=target).path
    (key,) = workshop.keys.path.glob("*.pub")

    guest.preinstall(archive)
    guest.boot()
    guest.run(f"cat > /hab/cache/keys/{key.name}", stdin=key.read_bytes())
    guest.run(f"cat > {package.name}", stdin=package.read_bytes())
    guest.run(f"{STEAD} pkg install ./{package.name}\n{SET_UP_HOST}")
    guest.run(f"{STEAD} svc load acme/web --limit memory=64MiB --limit cpu=0.25 --wait 120")
    return fetch(URL)["pid"]


def read_service_status(guest: Guest) -> dict[str, Any]:
    (status,) = json.loads(guest.run(f"{STEAD} svc status --json"))
    return status


def count_throttled_periods(guest: Guest, pid: int) -> int:
    statistics = guest.run(f'cat "/sys/fs/cgroup$(cut -d: -f3 /proc/{pid}/cgroup)/cpu.stat"')
    return int(dict(line.split() for line in statistics.splitlines()).get("nr_throttled", 0))


def assert_limits_hold(guest: Guest, pid: int) -> None:
    """Exceed both limits. A child process takes the memory, so that the service survives."""
    # /child/N allocates N MiB in a child and returns its wait status. The limit is 64 MiB.
    assert fetch(f"{URL}/child/32") == 0
    assert fetch(f"{URL}/child/96") == signal.SIGKILL
    throttled_before = count_throttled_periods(guest, pid)
    # /spin returns the CPU share of a busy loop. The bound is the 0.25 limit plus a tolerance.
    assert fetch(f"{URL}/spin") < 0.35
    assert count_throttled_periods(guest, pid) > throttled_before
    assert fetch(URL)["pid"] == pid


def await_new_instance(old_pid: int) -> int:
    until(
        "the service has been restarted",
        lambda: fetch(URL, timeout_s=30)["pid"] != old_pid,
        within_s=DEADLINE_S,
        interval_s=2,
    )
    return fetch(URL)["pid"]


def kill_holder(guest: Guest) -> None:
    """Kill the unit's main process, and wait until a supervisor runs under its successor."""
    query = "systemctl show --value --property MainPID stead"
    old_pid = guest.run(query)
    guest.run(f"kill -9 {old_pid}")
    until(
        "systemd has restarted the holder",
        lambda: guest.run(query) not in ("0", old_pid),
        within_s=DEADLINE_S,
        interval_s=2,
    )
    status = json.loads(guest.run(f"{STEAD} sup status --wait 120 --json"))
    assert status["holder_pid"] == int(guest.run(query))


def assert_stopped_by_stead(guest: Guest, pid: int) -> None:
    """The service has received its own stop signal and no other, and has had time to exit."""
    assert guest.run("cat /hab/svc/web/data/stopped") == f"{pid} INT"


def list_remains(guest: Guest) -> list[str]:
    """Return Stead's cgroups, transient units and processes."""
    script = """
        find /sys/fs/cgroup -name 'stead*'
        systemctl list-units --all --plain --no-legend 'stead-*'
        find /proc -maxdepth 2 -name exe -lname '/hab/*' 2>/dev/null || true
    """
    return guest.run(script).splitlines()


@pytest.mark.parametrize(
    "platform", [Platform(version, "x86_64") for version in (12, 13, 14)], ids=str, indirect=True
)
def test_limits_hold_through_the_life_of_the_unit(
    guest: Guest, archive: Path, tmp_path: Path
) -> None:
    """The steps share one guest, because an emulated boot and installation take minutes."""
    pid = load_limited_service(guest, archive, tmp_path)
    assert_limits_hold(guest, pid)

    kill_holder(guest)
    assert_limits_hold(guest, pid)
    for command in ("daemon-reload", "daemon-reexec"):
        guest.run(f"systemctl {command}")
        assert_limits_hold(guest, pid)
    status = read_service_status(guest)
    # `less` lists the limits that cannot be enforced.
    assert (status["pid"], status["ready"], status["less"]) == (pid, True, [])

    # An instance that the new holder starts gets the limits too.
    fetch(f"{URL}/leak")
    leaking_pid, pid = pid, await_new_instance(pid)
    assert guest.list_oom_kills()[-1] == leaking_pid
    assert_limits_hold(guest, pid)

    # A reboot stops the service gracefully, and the limits apply again afterwards.
    guest.reboot()
    assert_stopped_by_stead(guest, pid)
    pid = await_new_instance(0)
    assert_limits_hold(guest, pid)

    assert list_remains(guest)
    # Stopping the unit leaves nothing behind.
    guest.run("rm /hab/svc/web/data/stopped; systemctl stop stead")
    assert_stopped_by_stead(guest, pid)
    assert list_remains(guest) == []
    assert guest.run("systemctl show --value --property Result stead") == "success"


@pytest.mark.parametrize("platform", [Platform(12, "aarch64")], ids=str, indirect=True)
def test_limits_hold_on_arm64(guest: Guest, archive: Path, tmp_path: Path) -> None:
    """This short test covers arm64, a distribution's kernel and the oldest systemd at once."""
    assert_limits_hold(guest, load_limited_service(guest, archive, tmp_path))
