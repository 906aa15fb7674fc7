"""Tests that an interrupted warm-up never shortens a project's health-check period.

During the warm-up, the new instance runs next to the old one but receives no requests yet.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from hart.root import Root
from supervisor.base import clock
from supervisor.service.zero_downtime import memory
from tests.support.supervisor.overlap_service import WEB, WEB_2, get_serving_release
from tests.support.supervisor.real_supervisor import install_package
from tests.support.supervisor.simulated_programs import RUNS_FOREVER, Program, fails
from tests.support.supervisor.simulated_supervisor import SimulatedSupervisor, simulated

pytestmark = pytest.mark.slow
# These are the settings of a project with a domain and `healthy-for = "100s"`.
LOAD_OPTIONS = (
    "--strategy=rolling",
    "--min-healthy-time=100s",
    "--warm-up=70",
    "--traffic-check=errors",
)
ROLLOUT_OPTIONS = ("--max-unavailable=1", "--min-healthy-time=100s", "--count-warm-up")
PLAN = {"service.toml": "overlap = true\n[health]\nexec = 'true'\ninterval_s = 300\n"}


@pytest.fixture
def host(tmp_path: Path) -> Iterator[SimulatedSupervisor]:
    root = Root(tmp_path)
    install_package(root, WEB, metafiles=PLAN)
    with simulated(root, in_ring=True) as host:
        assert host.stead("svc", "load", "t/web", *LOAD_OPTIONS).returncode == 0
        host.wait(30)
        install_package(root, WEB_2, metafiles=PLAN)
        yield host


def deploy(host: SimulatedSupervisor) -> None:
    """Deploy the second release to a host that can run both instances."""
    command = host.stead(
        "rollout",
        "start",
        "web.default",
        f"--release={WEB_2}",
        *ROLLOUT_OPTIONS,
    )
    assert command.returncode == 0, command.stderr


def await_result(host: SimulatedSupervisor) -> str:
    host.until(
        "the rollout ends",
        lambda: not host.send_command("deploy status", group="web.default")["open"],
    )
    return str(host.send_command("deploy status", group="web.default")["result"])


def measure_new_instance_uptime(host: SimulatedSupervisor) -> float:
    """Return for how long the last instance had been running when the rollout succeeded."""
    assert await_result(host) == "done"
    assert get_serving_release(host) == WEB_2
    return host.internals.services["web"].machine.get_uptime_s(clock.now())


def test_the_warm_up_is_part_of_the_period(host: SimulatedSupervisor) -> None:
    deploy(host)
    # The project's period is 100 s, and the rollout finishes soon afterwards.
    assert 100 <= measure_new_instance_uptime(host) <= 103


@pytest.mark.parametrize("after_s", [8, 85])
@pytest.mark.parametrize(
    "interrupt",
    [
        SimulatedSupervisor.cut_power,
        SimulatedSupervisor.kill_supervisor,
        lambda host: host.exit("web", code=1),
    ],
)
def test_an_interruption_does_not_shorten_the_period(
    host: SimulatedSupervisor, interrupt: Callable[[SimulatedSupervisor], None], after_s: int
) -> None:
    deploy(host)
    host.wait(after_s)
    # Only the third interruption crashes a process. If the new release already serves, that crash
    # is a real failure.
    is_serving_instance_killed = (
        interrupt not in (SimulatedSupervisor.cut_power, SimulatedSupervisor.kill_supervisor)
        and get_serving_release(host) == WEB_2
    )
    interrupt(host)
    if is_serving_instance_killed:
        assert await_result(host) == "rolled back"
    else:
        assert measure_new_instance_uptime(host) >= 100


def test_without_memory_for_two_instances_the_new_one_serves_the_whole_period(
    host: SimulatedSupervisor, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(memory, "check_memory", lambda *_: "no memory for a second instance")
    deploy(host)
    assert measure_new_instance_uptime(host) >= 100


@pytest.mark.parametrize("power_cuts", [1, 2])
def test_reboot_during_a_warm_up_never_exposes_a_bad_release(
    host: SimulatedSupervisor, power_cuts: int
) -> None:
    # The starts are, in order: the bad release, the old release after each reboot, the bad release
    # again, and any later start.
    crashes_late = Program(code=1, after_s=62)
    host.stub_hook(
        "web", "run", crashes_late, *[RUNS_FOREVER] * power_cuts, crashes_late, RUNS_FOREVER
    )
    deploy(host)
    host.wait(8)
    for _ in range(power_cuts):
        host.cut_power()
        host.until("a process runs", host.holder.running)
    served = set()
    while host.send_command("deploy status", group="web.default")["open"]:
        served.add(get_serving_release(host))
        host.wait(0.5)
    assert served - {""} == {WEB}
    assert await_result(host) == "rolled back"


def test_reboot_during_a_warm_up_starts_the_previous_configuration(
    host: SimulatedSupervisor,
) -> None:
    host.stead(
        "config",
        "apply",
        "web.default",
        "word=second",
        "--no-wait",
        *ROLLOUT_OPTIONS,
    )
    host.wait(8)
    host.cut_power()
    assert await_result(host) == "done"
    # The service logs its `word` at each start: the initial start, the warm-up, the start after the
    # reboot, and the repeated warm-up.
    notes = (host.root.service("web") / "data/notes").read_text().splitlines()
    assert [line.split()[1] for line in notes if line.startswith("start")] == [
        "first",
        "second",
        "first",
        "second",
    ]


def test_the_rollout_continues_if_the_old_release_does_not_start_after_the_boot(
    host: SimulatedSupervisor,
) -> None:
    # The second start, which fails, is the old release after the reboot.
    host.stub_hook("web", "run", RUNS_FOREVER, fails(1), RUNS_FOREVER)
    deploy(host)
    host.wait(8)
    host.cut_power()
    assert measure_new_instance_uptime(host) >= 100


def test_period_starts_after_the_warm_up_by_default(host: SimulatedSupervisor) -> None:
    host.send_command("deploy start", group="web.default", release=WEB_2)
    # Without the project's rollout options, the 100 s period follows 70 s of warm-up.
    assert measure_new_instance_uptime(host) >= 170


def test_the_warm_up_of_an_earlier_rollout_does_not_count(host: SimulatedSupervisor) -> None:
    deploy(host)
    before_s = measure_new_instance_uptime(host)
    deploy(host)
    assert measure_new_instance_uptime(host) >= before_s + 100


def test_extending_the_deadlines_restarts_nothing(host: SimulatedSupervisor) -> None:
    def read_pid() -> int:
        return json.loads(host.stead("svc", "status", "web", "--json").stdout)[0]["pid"]

    pid = read_pid()
    deadlines = ("--deadline=528s", "--progress-deadline=1056s")
    assert host.stead("svc", "load", "t/web", "--name=web", "--force", *deadlines).returncode == 0
    host.wait(200)
    assert read_pid() == pid
