"""Short runs of the kill loops, which repeatedly kill processes and check the recovery.

A loop's first argument is the number of kills. It raises BrokenError if a service is lost or
duplicated, or if an unrelated process is killed. The holder is the parent process of the supervisor
and its services. `make kill-loops` runs the long versions.
"""

from __future__ import annotations

import pytest

from benchmarks import kill_changes, kill_host, kill_loops

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


def test_killing_the_supervisor_loses_no_process_response_or_log_line() -> None:
    report = kill_loops.kill_supervisors(10, services=5, seed=30)
    assert sum(report.kills.values()) == 10
    assert report.counters["responses"] > 1000  # The services were under load.


def test_killing_the_holder_leaves_one_instance_per_service_and_spares_other_processes() -> None:
    assert sum(kill_loops.kill_holders(6, services=5, seed=15).kills.values()) == 6


def test_each_killed_service_is_restarted_exactly_once() -> None:
    assert kill_loops.kill_services(60, services=20, seed=300).kills == {"SIGKILL": 60}


def test_kills_during_a_rollout_leave_exactly_one_instance() -> None:
    assert sum(kill_changes.kill_changes(9, hosts=3, seed=25).kills.values()) == 9


def test_checks_detect_an_unexpected_instance_and_a_missing_log_line() -> None:
    with kill_host.temporary_host() as host:
        host.install_package(
            "s0", kill_loops.HEARTBEAT_RUN_HOOK, **{"beat.py": kill_loops.HEARTBEAT_SCRIPT}
        )
        host.launch()
        host.load(["s0"])
        # The dictionary says whether each service should be running.
        kill_loops.check_instances(host, {"s0": True})
        with pytest.raises(kill_host.BrokenError, match="should be down"):
            kill_loops.check_instances(host, {"s0": False})
        host.send_command("stop", name="s0")
        log = host.root.service("s0") / "logs" / "run.log"
        lines = log.read_text().splitlines(keepends=True)
        assert kill_loops.count_lines(host, "s0") == len(lines)
        log.write_text("".join(lines[:1] + lines[2:]))
        with pytest.raises(kill_host.BrokenError, match="missing or duplicated"):
            kill_loops.count_lines(host, "s0")
