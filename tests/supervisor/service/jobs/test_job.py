"""When the runs of a job begin, and what is known of them. In virtual time."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from hart.root import Root
from steadlib.errors import ConflictError, LimitError, UsageError
from supervisor.model.lifecycle.job_runs import JobHistory, Run
from supervisor.service.jobs import job
from tests.support.supervisor.real_supervisor import lay_package
from tests.support.supervisor.simulated_programs import RUNS, Program, fails
from tests.support.supervisor.simulated_supervisor import Simulated, simulated

JOB = "t/job/1.0/20260101000000"
FILES = {"hooks/run": "#!/bin/sh\ntrue\n", "service.toml": "", "config/service.json": ""}


@pytest.fixture
def root(tmp_path: Path) -> Root:
    made = Root(tmp_path / "root")
    lay_package(made, JOB, files=FILES)
    return made


def book(host: Simulated) -> list[str]:
    return [str(run.outcome) for run in job.read_history(host.settings.jobs_dir, "job").runs]


def test_a_scheduled_job_runs_again_and_again_and_shows_it(root: Root) -> None:
    """Also after its supervisor was killed, and beside its schedule."""
    with simulated(root) as host:
        row = host.load("t/job", every="1m")
        assert (row["state"], row["schedule"], row["last_run"]) == ("scheduled", "every 1m", None)
        host.until("it has run twice", lambda: len(host.started("job")) == 2)
        first, second = host.started("job")
        assert second - first == pytest.approx(60, abs=2)
        host.until("it is shown", lambda: "last run: ok" in host.row("job")["because"])
        host.kill_supervisor()
        host.until("it goes on", lambda: len(host.started("job")) == 3)
        assert host.started("job")[2] - second == pytest.approx(60, abs=2)
        host.until_state("job", "scheduled")
        host.does("job", "run", fails(6))
        assert host.ask("run once", id="0123456789", ident="job")["exit_code"] == 6
        assert host.row("job")["runs"][-1]["code"] == 6
        assert "next run at" in host.row("job")["because"]
        with pytest.raises(
            UsageError, match="is already loaded, so this run cannot override channel"
        ):
            host.ask("run once", id="0123456780", ident="job", options={"channel": "x"})
        runs = len(host.started("job"))
        assert host.ask("stop", name="job")["state"] == "down"
        host.wait(300)
        assert len(host.started("job")) == runs


@pytest.mark.parametrize(
    ("overlap", "outcome"), [("skip", ["begun"]), ("replace", ["stopped", "begun"])]
)
def test_a_run_that_is_due_while_one_goes_on(root: Root, overlap: str, outcome: list[str]) -> None:
    with simulated(root) as host:
        host.does("job", "run", RUNS)
        host.load("t/job", every="1m", overlap=overlap)
        host.until(
            "two were due", lambda: host.row("job")["skipped"] or len(host.started("job")) > 1
        )
        host.until("it is in the book", lambda: book(host)[: len(outcome)] == outcome)
        assert host.inside.services["job"].job.report.failure is None
        with pytest.raises(ConflictError, match="is already running"):
            host.ask("run once", id="0123456789", ident="job")
        assert host.ask("unload", name="job")["state"] == "down"
        assert "begun" not in book(host)


def test_a_run_that_takes_too_long_is_ended(root: Root) -> None:
    with simulated(root) as host:
        host.does("job", "run", Program(after_s=3600))
        answer = host.ask("run once", id="0123456789", ident="t/job", timeout_s=60)
        assert (answer["exit_code"], answer["outcome"]) == (124, "timed out")
        assert "timed out after 60 s" in answer["because"]


def test_a_service_becomes_a_job_and_a_job_a_service(root: Root) -> None:
    lay_package(root, "t/web/1.0/20260101000000")
    with simulated(root) as host:
        host.load("t/web")
        with pytest.raises(ConflictError, match="is a long-running service, not a job"):
            host.ask("run once", id="0123456789", ident="t/web")
        host.load("t/web", force=True, cron="0 3 * * *", time_zone="Europe/Berlin")
        host.until_state("web", "scheduled")
        row: dict[str, Any] = host.load("t/web", force=True, every="")
        assert row["state"] == "ready"
        assert host.notes("web") == ["start first", "term", "start first"]


def test_arguments_that_no_process_can_have_end_no_supervisor(root: Root) -> None:
    """They are refused at the door; a run with them that is in the book already does not run, and
    everything else does.
    """
    job.write_history(
        root.sup / "jobs",
        "job",
        JobHistory(runs=(Run(id="0123456789", args=("\u0436" * 50_000,)),)),
    )
    (root.sup / "specs").mkdir()
    (root.sup / "specs" / "job.spec").write_text('ident = "t/job"\nrun_once = "0123456789"\n')
    with simulated(root) as host:
        host.until("it is given up", lambda: book(host) == ["not run"])
        with pytest.raises(LimitError, match="are 240004 bytes as JSON"):
            host.ask("run once", id="9876543210", ident="t/job", args=["\u0436" * 40_000])
        assert host.ask("run once", id="9876543211", ident="t/job", args=["3"])["exit_code"] == 0


def test_the_trouble_of_a_job_is_that_of_its_last_run(root: Root) -> None:
    """Also with the exit code of an earlier one. It lasts since the first failure after a good
    run.
    """
    with simulated(root) as host:
        host.load("t/job", every="1d")
        troubles = []
        for number, program in enumerate(
            [fails(1, "no room\n"), fails(1, "no password\n"), Program(), fails(1, "no route\n")]
        ):
            host.does("job", "run", program)
            host.ask("run once", id=f"012345678{number}", ident="job")
            host.wait(60)
            troubles.append(host.inside.services["job"].job.report.failure)
        first, second, good, last = troubles
        assert [each.reason.partition("last output: ")[2] for each in (first, second, last)] == [
            "no room",
            "no password",
            "no route",
        ]
        assert good is None
        assert first.since == second.since < last.since


def test_a_package_with_a_longer_name_is_not_taken_for_the_loaded_job(root: Root) -> None:
    with simulated(root) as host:
        host.load("t/job", every="1h")
        with pytest.raises(ConflictError, match="is loaded as t/job, not as t/job2"):
            host.ask("run once", id="0123456789", ident="t/job2", options={"name": "job"})


def test_an_interrupted_run_is_a_failure_until_a_run_succeeds(root: Root) -> None:
    """The next supervisor has not read the job's secrets yet, but still states the cause."""
    with simulated(root) as host:
        host.does("job", "run", RUNS)
        host.load("t/job", every="1h")
        host.wait(3610)
        host.stop_all()
    with simulated(root) as host:
        host.until_state("job", "scheduled")
        report = host.inside.services["job"].job.report
        assert report.last_result == "interrupted"
        assert report.last_result in report.failure.reason
        assert host.ask("run once", id="0123456789", ident="job")["exit_code"] == 0
        report = host.inside.services["job"].job.report
        assert (report.failure, report.last_result) == (None, "ok")


def test_a_frequent_job_rarely_changes_its_report(root: Root) -> None:
    with simulated(root) as host:
        host.load("t/job", every="1m")
        times = set()
        for _ in range(7):
            host.wait(62)
            times.add(host.inside.services["job"].job.report.last_run_at)
        assert len(times) == 2
