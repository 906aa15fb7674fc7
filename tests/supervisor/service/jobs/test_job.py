"""Tests for scheduling jobs and recording their results, on a simulated supervisor.

A job is a package that runs to completion, either on a schedule or on demand ("run once"). An
active run has the outcome "begun". The field `because` explains a status or result.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from hart.root import Root
from steadlib.errors import ConflictError, LimitError
from supervisor.model.lifecycle.job_runs import JobHistory, Run
from supervisor.service.jobs import job
from tests.support.errors import raises_error
from tests.support.supervisor.real_supervisor import install_package
from tests.support.supervisor.simulated_programs import RUNS_FOREVER, Program, fails
from tests.support.supervisor.simulated_supervisor import SimulatedSupervisor, simulated

JOB = "t/job/1.0/20260101000000"
FILES = {"hooks/run": "#!/bin/sh\ntrue\n", "service.toml": "", "config/service.json": ""}


@pytest.fixture
def root(tmp_path: Path) -> Root:
    job_root = Root(tmp_path / "root")
    install_package(job_root, JOB, files=FILES)
    return job_root


def read_outcomes(host: SimulatedSupervisor) -> list[str]:
    return [str(run.outcome) for run in job.read_history(host.settings.jobs_dir, "job").runs]


def test_scheduled_job_runs_repeatedly_and_reports_its_status(root: Root) -> None:
    """The schedule survives a supervisor crash, and the job can also be run on demand."""
    with simulated(root) as host:
        row = host.load("t/job", every="1m")
        assert (row["state"], row["schedule"], row["last_run"]) == ("scheduled", "every 1m", None)
        host.until("the job has run twice", lambda: len(host.start_times("job")) == 2)
        first, second = host.start_times("job")
        assert second - first == pytest.approx(60, abs=2)
        host.until(
            "the status shows the result",
            lambda: "last run: ok" in host.service_status("job")["because"],
        )
        # A new supervisor keeps the schedule.
        host.kill_supervisor()
        host.until("the job runs a third time", lambda: len(host.start_times("job")) == 3)
        assert host.start_times("job")[2] - second == pytest.approx(60, abs=2)
        host.until_state("job", "scheduled")
        # An on-demand run returns the job's exit code.
        host.stub_hook("job", "run", fails(6))
        assert host.send_command("run once", id="0123456789", ident="job")["exit_code"] == 6
        assert host.service_status("job")["runs"][-1]["code"] == 6
        assert "next run at" in host.service_status("job")["because"]
        with raises_error("usage", thing="job job"):
            host.send_command("run once", id="0123456780", ident="job", options={"channel": "x"})
        # A stopped job no longer runs.
        runs = len(host.start_times("job"))
        assert host.send_command("stop", name="job")["state"] == "down"
        host.wait(300)
        assert len(host.start_times("job")) == runs


@pytest.mark.parametrize(
    ("overlap", "outcome"), [("skip", ["begun"]), ("replace", ["stopped", "begun"])]
)
def test_overlap_policy_applies_when_previous_run_is_still_active(
    root: Root, overlap: str, outcome: list[str]
) -> None:
    with simulated(root) as host:
        host.stub_hook("job", "run", RUNS_FOREVER)
        host.load("t/job", every="1m", overlap=overlap)
        host.until(
            "a second run is due",
            lambda: host.service_status("job")["skipped"] or len(host.start_times("job")) > 1,
        )
        host.until(
            "the outcome is recorded", lambda: read_outcomes(host)[: len(outcome)] == outcome
        )
        assert host.internals.services["job"].job.report.failure is None
        with pytest.raises(ConflictError, match="is already running"):
            host.send_command("run once", id="0123456789", ident="job")
        assert host.send_command("unload", name="job")["state"] == "down"
        assert "begun" not in read_outcomes(host)


def test_run_is_stopped_at_timeout(root: Root) -> None:
    with simulated(root) as host:
        host.stub_hook("job", "run", Program(after_s=3600))
        result = host.send_command("run once", id="0123456789", ident="t/job", timeout_s=60)
        # 124 is the exit code that timeout(1) uses.
        assert (result["exit_code"], result["outcome"]) == (124, "timed out")
        assert "timed out after 60 s" in result["because"]


def test_service_can_be_converted_to_job_and_back(root: Root) -> None:
    install_package(root, "t/web/1.0/20260101000000")
    with simulated(root) as host:
        host.load("t/web")
        with raises_error("conflict", thing="service web"):
            host.send_command("run once", id="0123456789", ident="t/web")
        host.load("t/web", force=True, cron="0 3 * * *", time_zone="Europe/Berlin")
        host.until_state("web", "scheduled")
        row: dict[str, Any] = host.load("t/web", force=True, every="")
        assert row["state"] == "ready"
        assert host.recorded_events("web") == ["start first", "term", "start first"]


def test_oversized_arguments_do_not_crash_supervisor(root: Root) -> None:
    """New requests are rejected, an already recorded run is skipped, and later runs still work."""
    job.write_history(
        root.sup / "jobs",
        "job",
        JobHistory(runs=(Run(id="0123456789", args=("\u0436" * 50_000,)),)),
    )
    (root.sup / "specs").mkdir()
    (root.sup / "specs" / "job.spec").write_text('ident = "t/job"\nrun_once = "0123456789"\n')
    with simulated(root) as host:
        host.until("the run is abandoned", lambda: read_outcomes(host) == ["not run"])
        # Each character takes 6 bytes when escaped, and the brackets and quotes add 4.
        with pytest.raises(LimitError, match="are 240004 bytes as JSON"):
            host.send_command("run once", id="9876543210", ident="t/job", args=["\u0436" * 40_000])
        assert (
            host.send_command("run once", id="9876543211", ident="t/job", args=["3"])["exit_code"]
            == 0
        )


def test_job_failure_describes_latest_run(root: Root) -> None:
    """The reason is updated even if the exit code is unchanged.

    `since` is the time of the first failure after the last successful run.
    """
    with simulated(root) as host:
        host.load("t/job", every="1d")
        failures = []
        for number, program in enumerate(
            [fails(1, "no room\n"), fails(1, "no password\n"), Program(), fails(1, "no route\n")]
        ):
            host.stub_hook("job", "run", program)
            host.send_command("run once", id=f"012345678{number}", ident="job")
            host.wait(60)
            failures.append(host.internals.services["job"].job.report.failure)
        first, second, after_success, last = failures
        assert [
            failure.reason.partition("last output: ")[2] for failure in (first, second, last)
        ] == [
            "no room",
            "no password",
            "no route",
        ]
        assert after_success is None
        assert first.since == second.since < last.since


def test_package_with_longer_name_is_not_mistaken_for_loaded_job(root: Root) -> None:
    with simulated(root) as host:
        host.load("t/job", every="1h")
        with pytest.raises(ConflictError, match="is loaded as t/job, not as t/job2"):
            host.send_command("run once", id="0123456789", ident="t/job2", options={"name": "job"})


def test_an_interrupted_run_is_a_failure_until_a_run_succeeds(root: Root) -> None:
    """The next supervisor has not read the job's secrets yet, but still states the cause."""
    with simulated(root) as host:
        host.stub_hook("job", "run", RUNS_FOREVER)
        host.load("t/job", every="1h")
        # Shut down after the first hourly run has started.
        host.wait(3610)
        host.stop_all()
    with simulated(root) as host:
        host.until_state("job", "scheduled")
        report = host.internals.services["job"].job.report
        assert report.last_result == "interrupted"
        assert report.last_result in report.failure.reason
        assert host.send_command("run once", id="0123456789", ident="job")["exit_code"] == 0
        report = host.internals.services["job"].job.report
        assert (report.failure, report.last_result) == (None, "ok")


def test_a_frequent_job_rarely_changes_its_report(root: Root) -> None:
    """An unchanged result is republished only every 4 minutes, so 7 runs give 2 reports."""
    with simulated(root) as host:
        host.load("t/job", every="1m")
        times = set()
        for _ in range(7):
            host.wait(62)
            times.add(host.internals.services["job"].job.report.last_run_at)
        assert len(times) == 2
