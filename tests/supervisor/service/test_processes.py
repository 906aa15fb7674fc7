"""Tests for a service that has a worker and a scheduled job in addition to its main process.

The tests use a simulated supervisor in virtual time. The holder is the parent of all service
processes, and `_held` is its process table. `stub_hook` sets the behaviour of successive starts.
The status field `because` explains a state, and an error's `next` is the suggested command.
"""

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
from tests.support.errors import raises_error
from tests.support.supervisor.real_supervisor import (
    DEFAULT_TOML,
    RECONFIGURE,
    SERVICE_TOML,
    install_package,
)
from tests.support.supervisor.simulated_programs import HANGS, RUNS_FOREVER, Program, fails
from tests.support.supervisor.simulated_supervisor import SimulatedSupervisor, simulated

V1, V2 = "t/app/1.0/20260101000000", "t/app/2.0/20260102000000"
V3 = "t/app/3.0/20260103000000"
PROCESSES = """
[process.worker]
[process.nightly]
every = "5m"
"""
HOOK = "#!/bin/sh\n# {{cfg.word}}\ntrue\n"


def install_app(
    root: Root, ident: str, process_settings: str = PROCESSES, **extra_files: str
) -> None:
    files = {
        "service.toml": SERVICE_TOML + process_settings,
        "hooks/process-worker": HOOK,
        "hooks/process-nightly": HOOK,
        "default.toml": DEFAULT_TOML,
    }
    install_package(root, ident, files={**files, **extra_files})


@pytest.fixture
def root(tmp_path: Path) -> Root:
    app_root = Root(tmp_path / "root")
    install_app(app_root, V1)
    return app_root


def get_processes(host: SimulatedSupervisor) -> dict[str, Any]:
    return {status["process"]: status for status in host.service_status("app").get("processes", [])}


def get_states(host: SimulatedSupervisor) -> dict[str, str]:
    return {name: status["state"] for name, status in get_processes(host).items()}


def load(host: SimulatedSupervisor, **options: Any) -> dict[str, Any]:
    host.stub_hook("app.worker", "run", RUNS_FOREVER)
    return host.load("t/app", **options)


ALL_UP = {"worker": "ready", "nightly": "scheduled"}


@pytest.mark.slow
def test_lifecycle_commands_apply_to_all_processes(root: Root) -> None:
    with simulated(root) as host:
        assert load(host)["state"] == "ready"
        assert get_states(host) == ALL_UP
        host.until("the job has run", lambda: host.start_times("app.nightly"))
        assert host.send_command("stop", name="app")["state"] == "down"
        assert set(get_states(host).values()) == {"down"}
        host.wait(7200)
        assert len(host.start_times("app.nightly")) == 1
        host.send_command("start", name="app")
        assert get_states(host) == ALL_UP
        host.send_command("restart", name="app")
        # The load, the start and the restart each started both processes.
        assert (len(host.start_times("app")), len(host.start_times("app.worker"))) == (3, 3)
        host.send_command("unload", name="app")
        assert host.holder._held == {}
        assert list((host.settings.records_dir / "processes").glob("*.toml")) == []


def test_crashed_worker_is_restarted_alone(root: Root) -> None:
    """Until then the service is unhealthy, but the main process keeps serving."""
    with simulated(root) as host:
        load(host)
        host.wait(60)
        host.stub_hook("app.worker", "run", fails(3), fails(3), RUNS_FOREVER)
        host.exit("app.worker", code=1)
        host.until(
            "the service is unhealthy", lambda: host.service_status("app")["health"] == "unhealthy"
        )
        assert "process worker is" in host.service_status("app")["because"]
        assert host.service_status("app")["state"] == "ready"
        host.until("the process has restarted", lambda: get_states(host) == ALL_UP)
        host.until(
            "the service is healthy", lambda: host.service_status("app")["health"] == "healthy"
        )
        # The worker had its first start, two failed restarts and a successful one.
        assert (len(host.start_times("app")), len(host.start_times("app.worker"))) == (1, 4)


def test_main_process_crash_does_not_restart_worker(root: Root) -> None:
    with simulated(root) as host:
        load(host)
        host.exit("app", code=1)
        host.until("the process has restarted", lambda: len(host.start_times("app")) == 2)
        host.until_state("app", "ready")
        assert len(host.start_times("app.worker")) == 1


def test_a_release_whose_worker_crashes_is_rolled_back(root: Root) -> None:
    with simulated(root) as host:
        load(host)
        host.wait(60)
        install_app(root, V2)
        host.stub_hook("app.worker", "run", fails(7, "no such queue"), RUNS_FOREVER)
        with pytest.raises(
            ServiceError,
            match=r"rolled back to t/app/1\.0/.*process worker: .*code 7: no such queue",
        ):
            host.load("t/app", force=True)
        host.until("all processes are up", lambda: get_states(host) == ALL_UP)
        assert host.service_status("app")["release"] == V1


def test_output_of_worker_that_crashes_after_readiness_is_saved_on_rollback(
    root: Root,
) -> None:
    """Otherwise `stead svc logs --failed`, which the error suggests, would show an older
    failure.
    """
    with simulated(root) as host:
        load(host)
        host.wait(60)
        failed_log = root.service("app") / "logs/failed.log"
        failed_log.write_text("an earlier failure\n")
        install_app(root, V2)
        host.stub_hook(
            "app.worker", "run", Program(code=7, output="no such queue", after_s=3), RUNS_FOREVER
        )
        host.load("t/app", force=True)
        host.until("the change is rolled back", lambda: host.service_status("app")["release"] == V1)
        assert "no such queue" in failed_log.read_text()
        assert "an earlier failure" not in failed_log.read_text()


def test_load_fails_if_worker_cannot_start(root: Root) -> None:
    with simulated(root) as host:
        host.stub_hook("app.worker", "run", fails(7))
        with raises_error(
            "service", thing="process worker of service app", process="worker"
        ) as caught:
            host.load("t/app")
        assert caught.value.next == "stead svc logs app --process worker"


def test_configuration_change_restarts_all_processes(root: Root) -> None:
    """A change that breaks the worker is rolled back."""
    with simulated(root) as host:
        load(host)
        host.wait(60)
        host.apply("app.default", 1, 'word = "second"')
        host.until(
            "both processes have restarted",
            lambda: (len(host.start_times("app")), len(host.start_times("app.worker"))) == (2, 2),
        )
        host.until("all processes are up", lambda: get_states(host) == ALL_UP)
        host.wait(60)
        host.stub_hook("app.worker", "run", fails(7), RUNS_FOREVER)
        with pytest.raises(
            ServiceError, match=r"process worker: .*code 7; rolled back as version 3"
        ):
            host.apply("app.default", 2, 'word = "third"')
        host.until(
            "the change is rolled back",
            lambda: (
                "second" in host.recorded_events("app")[-1]
                and host.service_status("app")["config"] == 3
            ),
        )
        host.until("all processes are up", lambda: get_states(host) == ALL_UP)


@pytest.mark.slow
def test_running_job_finishes_on_old_release_and_is_not_rerun(root: Root) -> None:
    with simulated(root) as host:
        host.stub_hook("app.nightly", "run", Program(after_s=120))
        load(host)
        host.until("the job runs", lambda: get_states(host)["nightly"] == "running")
        install_app(root, V2)
        assert host.load("t/app", force=True)["release"] == V2
        assert get_states(host) == {"worker": "ready", "nightly": "running"}
        host.kill_supervisor()
        host.until("the job has ended", lambda: get_states(host) == ALL_UP)
        assert [
            str(run.outcome) for run in job.read_history(host.settings.jobs_dir, "app.nightly").runs
        ] == ["ok"]
        # Only the worker was restarted for the new release.
        assert (len(host.start_times("app.nightly")), len(host.start_times("app.worker"))) == (1, 2)


def test_new_supervisor_adopts_all_processes(root: Root) -> None:
    """The worker is adopted even if the main process exited while the supervisor was down."""
    with simulated(root) as host:
        load(host)
        pid = get_processes(host)["worker"]["pid"]
        host.kill_supervisor()
        host.until("the processes are adopted", lambda: get_states(host) == ALL_UP)
        with host.without_supervisor():
            host.holder.exit("app", 1)
            host.holder._held.pop("app")
        host.until(
            "all processes are up",
            lambda: host.service_status("app")["state"] == "ready" and get_states(host) == ALL_UP,
        )
        assert get_processes(host)["worker"]["pid"] == pid
        with host.without_supervisor():
            # Deleting the spec file unloads the service.
            (host.settings.specs_dir / "app.spec").unlink()
        host.until(
            "all processes have exited",
            lambda: not any(held.running for held in host.holder._held.values()),
        )


@pytest.mark.parametrize(("inputs", "restarts"), [({}, 0), ({"address": "another one"}, 1)])
def test_supervisor_upgrade_restarts_worker_only_if_template_inputs_changed(
    root: Root, inputs: dict[str, str], restarts: int
) -> None:
    """The main process is never restarted, because it has a reconfigure hook."""
    install_app(root, V1, **{"hooks/reconfigure": RECONFIGURE})
    with simulated(root) as host:
        load(host)
        with host.without_supervisor():
            # Make the stored state look as if another Stead version had rendered the templates.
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
        assert get_states(host) == ALL_UP
        assert (len(host.start_times("app")), len(host.start_times("app.worker"))) == (
            1,
            1 + restarts,
        )
        assert len(host.start_times("app", "reconfigure")) == restarts


def test_only_process_using_leader_term_waits_for_new_election(root: Root) -> None:
    """A supervisor whose holder has been replaced must wait until its lease has expired."""
    install_app(root, V1, **{"hooks/process-worker": "#!/bin/sh\nexec work --term $LEADER_TERM\n"})
    with simulated(root, in_ring=True) as host:
        host.stub_hook("app.worker", "run", RUNS_FOREVER)
        host.load("t/app", topology="leader", wait_s=0)
        host.send_command(
            "lease electorate",
            group="app.default",
            hosts=[host.send_command("sup status")["member_id"]],
            by="me",
        )
        host.until("all processes are up", lambda: get_states(host) == ALL_UP)
        with host.without_supervisor():
            host.holder.identity = "another holder"
        host.until("the worker waits", lambda: get_states(host)["worker"] == "waiting")
        assert "waiting for a leader" in get_processes(host)["worker"]["because"]
        host.until("all processes are up", lambda: get_states(host) == ALL_UP)
        first, second = (
            start.env["LEADER_TERM"] for start in host.holder.starts["app.worker", "run"]
        )
        assert int(first) < int(second)
        assert len(host.start_times("app")) == 1


def test_worker_instance_count_can_be_set_per_host(root: Root) -> None:
    with simulated(root) as host:
        load(host)
        host.stub_hook("app.worker.2", "run", RUNS_FOREVER)
        host.load("t/app", force=True, instances=["worker=2"])
        host.until(
            "two workers are ready", lambda: get_states(host) == {**ALL_UP, "worker.2": "ready"}
        )
        host.load("t/app", force=True, instances=["worker=0"])
        host.until("no worker is left", lambda: get_states(host) == {"nightly": "scheduled"})
        assert len(host.start_times("app")) == 1


@pytest.mark.slow
def test_process_removed_in_new_release_is_stopped(root: Root) -> None:
    """A running job is allowed to finish."""
    with simulated(root) as host:
        host.stub_hook("app.nightly", "run", Program(after_s=120))
        load(host)
        host.until("the job runs", lambda: get_states(host)["nightly"] == "running")
        install_app(root, V2, process_settings="")
        host.load("t/app", force=True)
        assert get_states(host) == {"nightly": "running"}
        host.until("the job is removed", lambda: "processes" not in host.service_status("app"))
        assert [
            str(run.outcome) for run in job.read_history(host.settings.jobs_dir, "app.nightly").runs
        ] == ["ok"]


@pytest.mark.slow
def test_process_can_switch_between_job_and_worker_across_releases(root: Root) -> None:
    """A job that never ran becomes a worker, and becomes a job again while the main process
    fails.
    """
    with simulated(root) as host:
        load(host)
        host.stub_hook("app.nightly", "run", RUNS_FOREVER)
        install_app(root, V2, "[process.worker]\n[process.nightly]\n")
        assert host.load("t/app", force=True)["release"] == V2
        assert get_states(host) == {"worker": "ready", "nightly": "ready"}
        host.stub_hook("app", "run", fails(3))
        host.exit("app", code=1)
        host.until_state("app", "crash-looping")
        install_app(root, V3)
        host.stub_hook("app.nightly", "run", Program())
        host.holder._overrides.pop(("app", "run"))
        assert host.load("t/app", force=True)["release"] == V3
        host.until("nightly runs as a job", lambda: len(host.start_times("app.nightly")) == 2)


@pytest.mark.slow
def test_running_job_becomes_worker_after_it_finishes(root: Root) -> None:
    with simulated(root) as host:
        host.stub_hook("app.nightly", "run", Program(after_s=120), RUNS_FOREVER)
        load(host)
        host.until("the job runs", lambda: get_states(host)["nightly"] == "running")
        install_app(root, V2, "[process.worker]\n[process.nightly]\n")
        host.load("t/app", force=True, wait_s=0)
        host.until(
            "nightly is a worker",
            lambda: get_states(host) == {"worker": "ready", "nightly": "ready"},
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
            (root.package(Ident.parse(V1)) / "default.toml").write_text("damaged = [")
        host.until(
            "the status shows the error",
            lambda: "default.toml" in host.service_status("app")["because"],
        )
        assert get_states(host) == {"worker": "ready"}
        assert host.send_command("stop", name="app")["state"] == "down"
        assert host.holder._held == {}


def test_stopping_worker_keeps_grace_period_across_supervisor_restart(
    root: Root,
) -> None:
    with simulated(root) as host:
        host.stub_hook("app.worker", "run", HANGS)
        host.load("t/app", shutdown_timeout_s=100)
        host.send_command("stop", name="app", wait_s=0)
        host.until("only the worker is left", lambda: [*host.holder._held] == ["app.worker"])
        host.kill_supervisor()
        host.wait(50)
        assert host.holder._held["app.worker"].running
        host.until("the worker has exited", lambda: host.holder._held == {})
        assert host.service_status("app")["state"] == "down"


def test_instance_count_for_unknown_process_is_rejected(root: Root) -> None:
    """An existing count for a worker that only an earlier release had is tolerated."""
    with simulated(root) as host:
        load(host, instances=["worker=1"])
        for text, message in (
            ("wroker=2", "has no process wroker"),
            ("nightly=2", "is a job"),
            ("app=2", "has no process app"),
        ):
            with pytest.raises(ConfigError, match=message):
                host.load("t/app", force=True, instances=[text])
        install_app(root, V2, process_settings="")
        assert host.load("t/app", force=True)["release"] == V2
        host.load("t/app", force=True, channel="beta")
