"""Tests that an interrupted warm-up never shortens a project's health-check period.

During the warm-up, the new instance runs next to the old one but receives no requests yet.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from hart.root import Root
from stead.project import desired_state
from stead.project.configuration.project_file import Project
from stead.project.ssh_transport.old_agent import format_options
from supervisor.base import clock
from supervisor.service.zero_downtime import memory
from tests.support.supervisor.overlap_service import WEB, WEB_2, serving
from tests.support.supervisor.real_supervisor import lay_package
from tests.support.supervisor.simulated_programs import RUNS, Program, fails
from tests.support.supervisor.simulated_supervisor import Simulated, simulated

pytestmark = pytest.mark.slow
PROJECT = Project(name="web", domains=("shop.example.org",), health_check_period="100s")
PLAN = {"service.toml": "overlap = true\n[health]\nexec = 'true'\ninterval_s = 300\n"}


@pytest.fixture
def host(tmp_path: Path) -> Iterator[Simulated]:
    root = Root(tmp_path)
    lay_package(root, WEB, metafiles=PLAN)
    with simulated(root, in_ring=True) as host:
        assert (
            host.stead(
                "svc", "load", "t/web", *desired_state.build_load_options(PROJECT)
            ).returncode
            == 0
        )
        host.wait(30)
        lay_package(root, WEB_2, metafiles=PLAN)
        yield host


def deploy(host: Simulated) -> None:
    command = host.stead(
        "deploy",
        "start",
        "web.default",
        f"--release={WEB_2}",
        *format_options(desired_state.choose_rollout_options(PROJECT, [True])),
    )
    assert command.returncode == 0, command.stderr


def await_result(host: Simulated) -> str:
    host.until(
        "the rollout ends", lambda: not host.ask("deploy status", group="web.default")["open"]
    )
    return str(host.ask("deploy status", group="web.default")["result"])


def measure_new_instance_uptime(host: Simulated) -> float:
    """Return for how long the last instance had been running when the rollout succeeded."""
    assert await_result(host) == "done"
    assert serving(host) == WEB_2
    return host.inside.services["web"].machine.get_uptime_s(clock.now())


def test_the_warm_up_is_part_of_the_period(host: Simulated) -> None:
    deploy(host)
    assert 100 <= measure_new_instance_uptime(host) <= 103


@pytest.mark.parametrize("after_s", [8, 85])
@pytest.mark.parametrize(
    "interrupt",
    [Simulated.cut_power, Simulated.kill_supervisor, lambda host: host.exit("web", code=1)],
)
def test_an_interruption_does_not_shorten_the_period(
    host: Simulated, interrupt: Callable[[Simulated], None], after_s: int
) -> None:
    deploy(host)
    host.wait(after_s)
    is_serving_instance_killed = (
        interrupt not in (Simulated.cut_power, Simulated.kill_supervisor) and serving(host) == WEB_2
    )
    interrupt(host)
    if is_serving_instance_killed:
        assert await_result(host) == "rolled back"
    else:
        assert measure_new_instance_uptime(host) >= 100


def test_without_memory_for_two_instances_the_new_one_serves_the_whole_period(
    host: Simulated, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(memory, "check_memory", lambda *_: "no memory for a second instance")
    deploy(host)
    assert measure_new_instance_uptime(host) >= 100


@pytest.mark.parametrize("power_cuts", [1, 2])
def test_reboot_during_a_warm_up_never_exposes_a_bad_release(
    host: Simulated, power_cuts: int
) -> None:
    crashes_late = Program(code=1, after_s=62)
    host.does("web", "run", crashes_late, *[RUNS] * power_cuts, crashes_late, RUNS)
    deploy(host)
    host.wait(8)
    for _ in range(power_cuts):
        host.cut_power()
        host.until("a process runs", host.holder.running)
    served = set()
    while host.ask("deploy status", group="web.default")["open"]:
        served.add(serving(host))
        host.wait(0.5)
    assert served - {""} == {WEB}
    assert await_result(host) == "rolled back"


def test_reboot_during_a_warm_up_starts_the_previous_configuration(
    host: Simulated,
) -> None:
    host.stead(
        "config",
        "apply",
        "web.default",
        "word=second",
        "--no-wait",
        *format_options(desired_state.choose_rollout_options(PROJECT, [True])),
    )
    host.wait(8)
    host.cut_power()
    assert await_result(host) == "done"
    notes = (host.root.service("web") / "data/notes").read_text().splitlines()
    assert [line.split()[1] for line in notes if line.startswith("start")] == [
        "first",
        "second",
        "first",
        "second",
    ]


def test_the_rollout_continues_if_the_old_release_does_not_start_after_the_boot(
    host: Simulated,
) -> None:
    host.does("web", "run", RUNS, fails(1), RUNS)
    deploy(host)
    host.wait(8)
    host.cut_power()
    assert measure_new_instance_uptime(host) >= 100


def test_period_starts_after_the_warm_up_by_default(host: Simulated) -> None:
    host.ask("deploy start", group="web.default", release=WEB_2)
    assert measure_new_instance_uptime(host) >= 170


def test_the_warm_up_of_an_earlier_rollout_does_not_count(host: Simulated) -> None:
    deploy(host)
    before_s = measure_new_instance_uptime(host)
    deploy(host)
    assert measure_new_instance_uptime(host) >= before_s + 100
