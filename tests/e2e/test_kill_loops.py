"""The kill loops, shortly: nothing is lost, doubled or wrongly killed. The long ones are `make
kill-loops`.
"""

from __future__ import annotations

import pytest

from benchmarks import kill_changes, kill_host, kill_loops

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


def test_a_killed_supervisor_costs_no_process_no_answer_and_no_line() -> None:
    report = kill_loops.kill_supervisors(30, services=20, seed=30)
    assert sum(report.kills.values()) == 30
    assert report.counters["responses"] > 1000


def test_a_killed_holder_leaves_one_copy_of_everything_and_strangers_alone() -> None:
    assert sum(kill_loops.kill_holders(15, services=5, seed=15).kills.values()) == 15


@pytest.mark.parametrize(("kills", "services"), [(100, 20), (300, 50)])
def test_killed_services_are_all_started_again_once_each(kills: int, services: int) -> None:
    assert kill_loops.kill_services(kills, services=services, seed=300).kills == {"SIGKILL": kills}


def test_one_copy_remains_whatever_is_killed_during_a_change() -> None:
    assert sum(kill_changes.kill_changes(9, hosts=3, seed=25).kills.values()) == 9


def test_a_loop_notices_a_second_copy_and_a_lost_line() -> None:
    """The checks can fail."""
    with kill_host.temporary_host() as one:
        one.install_package(
            "s0", kill_loops.HEARTBEAT_RUN_HOOK, **{"beat.py": kill_loops.HEARTBEAT_SCRIPT}
        )
        one.launch()
        one.load(["s0"])
        kill_loops.check_instances(one, {"s0": True})
        with pytest.raises(kill_host.BrokenError, match="should be down"):
            kill_loops.check_instances(one, {"s0": False})
        one.send_command("stop", name="s0")
        log = one.root.service("s0") / "logs" / "run.log"
        lines = log.read_text().splitlines(keepends=True)
        assert kill_loops.count_lines(one, "s0") == len(lines)
        log.write_text("".join(lines[:1] + lines[2:]))
        with pytest.raises(kill_host.BrokenError, match="missing or duplicated"):
            kill_loops.count_lines(one, "s0")
