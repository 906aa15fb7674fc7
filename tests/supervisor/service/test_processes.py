"""A service with a worker and a job beside its main process. In virtual time."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from hart.ident import Ident
from hart.root import Root
from steadlib.errors import ConfigError, ServiceError
from supervisor.model.storage.record import read_record, write_record
from supervisor.service.jobs import job
from supervisor.service.workers.process import RECORDS_DIR
from tests.support.supervisor.real_supervisor import DEFAULT, RECONFIGURE, SERVICE_TOML, lay_package
from tests.support.supervisor.simulated_programs import HANGS, RUNS, Program, fails
from tests.support.supervisor.simulated_supervisor import Simulated, simulated

ONE, TWO = "t/app/1.0/20260101000000", "t/app/2.0/20260102000000"
THREE = "t/app/3.0/20260103000000"
PROCESSES = """
[process.worker]
[process.nightly]
every = "5m"
"""
HOOK = "#!/bin/sh\n# {{cfg.word}}\ntrue\n"


def lay(root: Root, ident: str, processes: str = PROCESSES, **more: str) -> None:
    files = {
        "service.toml": SERVICE_TOML + processes,
        "hooks/process-worker": HOOK,
        "hooks/process-nightly": HOOK,
        "default.toml": DEFAULT,
    }
    lay_package(root, ident, files={**files, **more})


@pytest.fixture
def root(tmp_path: Path) -> Root:
    made = Root(tmp_path / "root")
    lay(made, ONE)
    return made


def processes(host: Simulated) -> dict[str, Any]:
    return {each["process"]: each for each in host.row("app").get("processes", [])}


def states(host: Simulated) -> dict[str, str]:
    return {name: each["state"] for name, each in processes(host).items()}


def load(host: Simulated, **options: Any) -> dict[str, Any]:
    host.does("app.worker", "run", RUNS)
    return host.load("t/app", **options)


ALL = {"worker": "ready", "nightly": "scheduled"}


@pytest.mark.slow
def test_one_command_loads_all_and_one_stops_all(root: Root) -> None:
    with simulated(root) as host:
        assert load(host)["state"] == "ready"
        assert states(host) == ALL
        host.until("the job has run", lambda: host.started("app.nightly"))
        assert host.ask("stop", name="app")["state"] == "down"
        assert set(states(host).values()) == {"down"}
        host.wait(7200)
        assert len(host.started("app.nightly")) == 1
        host.ask("start", name="app")
        assert states(host) == ALL
        host.ask("restart", name="app")
        assert (len(host.started("app")), len(host.started("app.worker"))) == (3, 3)
        host.ask("unload", name="app")
        assert host.holder._held == {}
        assert list((host.settings.records_dir / "processes").glob("*.toml")) == []


def test_a_worker_that_ends_is_started_again_by_itself(root: Root) -> None:
    """The service is unhealthy meanwhile, and the main process serves on."""
    with simulated(root) as host:
        load(host)
        host.wait(60)
        host.does("app.worker", "run", fails(3), fails(3), RUNS)
        host.exit("app.worker", code=1)
        host.until("it shows", lambda: host.row("app")["health"] == "unhealthy")
        assert "process worker is" in host.row("app")["because"]
        assert host.row("app")["state"] == "ready"
        host.until("it runs again", lambda: states(host) == ALL)
        host.until("all is well", lambda: host.row("app")["health"] == "healthy")
        assert (len(host.started("app")), len(host.started("app.worker"))) == (1, 4)


def test_a_main_process_that_ends_leaves_the_worker_alone(root: Root) -> None:
    with simulated(root) as host:
        load(host)
        host.exit("app", code=1)
        host.until("it runs again", lambda: len(host.started("app")) == 2)
        host.until_state("app", "ready")
        assert len(host.started("app.worker")) == 1


def test_a_release_whose_worker_crashes_is_rolled_back(root: Root) -> None:
    with simulated(root) as host:
        load(host)
        host.wait(60)
        lay(root, TWO)
        host.does("app.worker", "run", fails(7, "no such queue"), RUNS)
        with pytest.raises(
            ServiceError,
            match=r"rolled back to t/app/1\.0/.*process worker: .*code 7: no such queue",
        ):
            host.load("t/app", force=True)
        host.until("all run", lambda: states(host) == ALL)
        assert host.row("app")["release"] == ONE


def test_a_worker_that_was_ready_leaves_its_output_when_the_release_is_taken_back(
    root: Root,
) -> None:
    """`stead svc logs --failed`, which the error names, would show an earlier failure otherwise."""
    with simulated(root) as host:
        load(host)
        host.wait(60)
        kept = root.service("app") / "logs/failed.log"
        kept.write_text("an earlier failure\n")
        lay(root, TWO)
        host.does("app.worker", "run", Program(code=7, output="no such queue", after_s=3), RUNS)
        host.load("t/app", force=True)
        host.until("it is rolled back", lambda: host.row("app")["release"] == ONE)
        assert "no such queue" in kept.read_text()
        assert "an earlier failure" not in kept.read_text()


def test_a_worker_that_never_worked_fails_the_command(root: Root) -> None:
    with simulated(root) as host:
        host.does("app.worker", "run", fails(7))
        with pytest.raises(ServiceError, match="process worker of service app") as caught:
            host.load("t/app")
        assert caught.value.next == "stead svc logs app --process worker"


def test_one_configuration_for_all(root: Root) -> None:
    """One change restarts all; one that breaks the worker is rolled back."""
    with simulated(root) as host:
        load(host)
        host.wait(60)
        host.apply("app.default", 1, 'word = "second"')
        host.until(
            "all run with it",
            lambda: (len(host.started("app")), len(host.started("app.worker"))) == (2, 2),
        )
        host.until("all run", lambda: states(host) == ALL)
        host.wait(60)
        host.does("app.worker", "run", fails(7), RUNS)
        with pytest.raises(
            ServiceError, match=r"process worker: .*code 7; rolled back as version 3"
        ):
            host.apply("app.default", 2, 'word = "third"')
        host.until(
            "it is rolled back",
            lambda: "second" in host.notes("app")[-1] and host.row("app")["config"] == 3,
        )
        host.until("all run", lambda: states(host) == ALL)


@pytest.mark.slow
def test_a_running_job_ends_on_its_release_and_none_runs_twice(root: Root) -> None:
    with simulated(root) as host:
        host.does("app.nightly", "run", Program(after_s=120))
        load(host)
        host.until("the job runs", lambda: states(host)["nightly"] == "running")
        lay(root, TWO)
        assert host.load("t/app", force=True)["release"] == TWO
        assert states(host) == {"worker": "ready", "nightly": "running"}
        host.kill_supervisor()
        host.until("the job has ended", lambda: states(host) == ALL)
        assert [
            str(run.outcome) for run in job.read_history(host.settings.jobs_dir, "app.nightly").runs
        ] == ["ok"]
        assert (len(host.started("app.nightly")), len(host.started("app.worker"))) == (1, 2)


def test_another_supervisor_finds_all_processes(root: Root) -> None:
    """Also where the main process has ended meanwhile."""
    with simulated(root) as host:
        load(host)
        pid = processes(host)["worker"]["pid"]
        host.kill_supervisor()
        host.until("they are found", lambda: states(host) == ALL)
        with host.without_supervisor():
            host.holder.exit("app", 1)
            host.holder._held.pop("app")
        host.until("all run", lambda: host.row("app")["state"] == "ready" and states(host) == ALL)
        assert processes(host)["worker"]["pid"] == pid
        with host.without_supervisor():
            (host.settings.specs_dir / "app.spec").unlink()
        host.until(
            "all have ended", lambda: not any(held.running for held in host.holder._held.values())
        )


@pytest.mark.parametrize(("inputs", "restarts"), [({}, 0), ({"address": "another one"}, 1)])
def test_another_version_replaces_a_worker_only_for_a_change(
    root: Root, inputs: dict[str, str], restarts: int
) -> None:
    """The main process has a hook that tells it of the change."""
    lay(root, ONE, **{"hooks/reconfigure": RECONFIGURE})
    with simulated(root) as host:
        load(host)
        with host.without_supervisor():
            for directory, name in (
                (host.settings.records_dir, "app"),
                (host.settings.records_dir / RECORDS_DIR, "app.worker"),
            ):
                record = read_record(directory, name)
                applied = {
                    **record.run.applied,
                    "config/service.json": "as another version writes it",
                }
                write_record(
                    directory,
                    name,
                    record.with_changes(
                        {"applied": applied, "by": "another version", "inputs": inputs}
                    ),
                )
        host.wait(60)
        assert states(host) == ALL
        assert (len(host.started("app")), len(host.started("app.worker"))) == (1, 1 + restarts)
        assert len(host.started("app", "reconfigure")) == restarts


def test_only_the_process_that_names_the_term_waits_for_the_next_one(root: Root) -> None:
    """A supervisor that was restarted gets no lease before the last one has ended."""
    lay(root, ONE, **{"hooks/process-worker": "#!/bin/sh\nexec work --term $LEADER_TERM\n"})
    with simulated(root, in_ring=True) as host:
        host.does("app.worker", "run", RUNS)
        host.load("t/app", topology="leader", wait_s=0)
        host.ask(
            "lease electorate",
            group="app.default",
            hosts=[host.ask("sup status")["member_id"]],
            by="me",
        )
        host.until("all run", lambda: states(host) == ALL)
        host.kill_supervisor()
        host.until("the worker waits", lambda: states(host)["worker"] == "waiting")
        assert "waiting for a leader" in processes(host)["worker"]["because"]
        host.until("all run", lambda: states(host) == ALL)
        first, second = (
            start.env["LEADER_TERM"] for start in host.holder.starts["app.worker", "run"]
        )
        assert int(first) < int(second)
        assert len(host.started("app")) == 1


def test_an_operator_sets_the_number_of_instances_for_a_host(root: Root) -> None:
    with simulated(root) as host:
        load(host)
        host.does("app.worker.2", "run", RUNS)
        host.load("t/app", force=True, instances=["worker=2"])
        host.until("two work", lambda: states(host) == {**ALL, "worker.2": "ready"})
        host.load("t/app", force=True, instances=["worker=0"])
        host.until("none works", lambda: states(host) == {"nightly": "scheduled"})
        assert len(host.started("app")) == 1


@pytest.mark.slow
def test_a_process_that_the_next_release_does_not_have_ends(root: Root) -> None:
    """A job that runs ends by itself."""
    with simulated(root) as host:
        host.does("app.nightly", "run", Program(after_s=120))
        load(host)
        host.until("the job runs", lambda: states(host)["nightly"] == "running")
        lay(root, TWO, "")
        host.load("t/app", force=True)
        assert states(host) == {"nightly": "running"}
        host.until("it is gone", lambda: "processes" not in host.row("app"))
        assert [
            str(run.outcome) for run in job.read_history(host.settings.jobs_dir, "app.nightly").runs
        ] == ["ok"]


@pytest.mark.slow
def test_a_process_may_be_a_job_in_one_release_and_none_in_the_next(root: Root) -> None:
    """A job that has not run before is started as a worker. A worker whose main process has failed
    becomes a job all the same.
    """
    with simulated(root) as host:
        load(host)
        host.does("app.nightly", "run", RUNS)
        lay(root, TWO, "[process.worker]\n[process.nightly]\n")
        assert host.load("t/app", force=True)["release"] == TWO
        assert states(host) == {"worker": "ready", "nightly": "ready"}
        host.does("app", "run", fails(3))
        host.exit("app", code=1)
        host.until_state("app", "crash-looping")
        lay(root, THREE)
        host.does("app.nightly", "run", Program())
        host.holder._told.pop(("app", "run"))
        assert host.load("t/app", force=True)["release"] == THREE
        host.until("it runs as a job", lambda: len(host.started("app.nightly")) == 2)


@pytest.mark.slow
def test_a_job_that_runs_becomes_a_worker_when_it_has_ended(root: Root) -> None:
    with simulated(root) as host:
        host.does("app.nightly", "run", Program(after_s=120), RUNS)
        load(host)
        host.until("the job runs", lambda: states(host)["nightly"] == "running")
        lay(root, TWO, "[process.worker]\n[process.nightly]\n")
        host.load("t/app", force=True, wait_s=0)
        host.until(
            "it is a worker", lambda: states(host) == {"worker": "ready", "nightly": "ready"}
        )
        assert [
            str(run.outcome) for run in job.read_history(host.settings.jobs_dir, "app.nightly").runs
        ] == ["ok"]


def test_a_stop_reaches_a_worker_whose_main_process_cannot_start(root: Root) -> None:
    with simulated(root) as host:
        load(host)
        with host.without_supervisor():
            host.holder.exit("app", 1)
            host.holder._held.pop("app")
            (root.package(Ident.parse(ONE)) / "default.toml").write_text("damaged = [")
        host.until("it waits", lambda: "default.toml" in host.row("app")["because"])
        assert states(host) == {"worker": "ready"}
        assert host.ask("stop", name="app")["state"] == "down"
        assert host.holder._held == {}


def test_a_worker_that_is_stopping_keeps_its_time_when_the_supervisor_is_replaced(
    root: Root,
) -> None:
    with simulated(root) as host:
        host.does("app.worker", "run", HANGS)
        host.load("t/app", shutdown_timeout_s=100)
        host.ask("stop", name="app", wait_s=0)
        host.until("only the worker is left", lambda: [*host.holder._held] == ["app.worker"])
        host.kill_supervisor()
        host.wait(50)
        assert host.holder._held["app.worker"].running
        host.until("it has ended", lambda: host.holder._held == {})
        assert host.row("app")["state"] == "down"


def test_the_number_of_a_process_that_does_not_exist_is_refused(root: Root) -> None:
    """One that an earlier release had may stay in the spec."""
    with simulated(root) as host:
        load(host, instances=["worker=1"])
        for text, why in (
            ("wroker=2", "has no process wroker"),
            ("nightly=2", "is a job"),
            ("app=2", "has no process app"),
        ):
            with pytest.raises(ConfigError, match=why):
                host.load("t/app", force=True, instances=[text])
        lay(root, TWO, "")
        assert host.load("t/app", force=True)["release"] == TWO
        host.load("t/app", force=True, channel="beta")
