"""Tests for one-off and scheduled jobs with real processes, including supervisor crashes.

The holder is the parent process of the supervisor and its jobs. The sample job's arguments select
its behaviour (see tests/support/supervisor/jobs.py).
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from hart.root import Root
from steadlib.errors import FormatError
from steadlib.linux import procfs
from supervisor.service.jobs import job
from tests.support.supervisor.jobs import FILES, JOB, install_job
from tests.support.supervisor.real_command import STEAD, stead
from tests.support.supervisor.real_supervisor import RealSupervisor, install_package, run_supervisor

pytestmark = pytest.mark.slow


@pytest.fixture
def root(tmp_path: Path) -> Root:
    return Root(tmp_path / "root")


@pytest.fixture(scope="module")
def shared_host(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealSupervisor]:
    root = Root(tmp_path_factory.mktemp("jobs") / "root")
    install_job(root)
    install_job(root, "t/broken/1.0/20260101000000", init="#!/bin/sh\necho no luck; exit 4\n")
    install_job(
        root,
        "t/after/1.0/20260101000000",
        post_stop="#!/bin/sh\necho after >> {{pkg.svc_data_path}}/notes\n",
    )
    with run_supervisor(root) as host:
        yield host


def read_notes(host: RealSupervisor, name: str) -> list[str]:
    path = host.root.service(name) / "data" / "notes"
    return path.read_text().splitlines() if path.exists() else []


def start_run_once(root: Root, *arguments: str) -> subprocess.Popen[bytes]:
    """Start `stead svc run-once` in the background."""
    env = {**os.environ, "STEAD_ROOT": str(root.path)}
    return subprocess.Popen(
        [STEAD, "svc", "run-once", *arguments],
        env=env,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    )


def read_outcomes(host: RealSupervisor, name: str) -> list[str]:
    return [str(run.outcome) for run in job.read_history(host.settings.jobs_dir, name).runs]


@pytest.mark.parametrize(
    ("arguments", "code", "message"),
    [
        (("t/job", "--name", "fine"), 0, "ok: exited with code 0"),
        (("t/job", "--name", "three", "--", "3"), 3, "failed: exited with code 3"),
        (
            ("t/job", "--name", "killed", "--", "signal", "KILL"),
            137,
            "failed: was killed by SIGKILL",
        ),
        (
            ("t/job", "--name", "slow", "--timeout", "0.3", "--", "wait"),
            124,
            "timed out: was killed by SIGTERM: timed out after 0.3 s",
        ),
        (("t/broken",), 126, "not run: the init hook exited with code 4: no luck"),
        (
            ("t/job", "--name", "alone", "--timeout", "0.3", "--requires-ready", "nobody"),
            126,
            "not run: the run did not start within 0.3 s",
        ),
        (("t/nothing", "--url", "http://127.0.0.1:1"), 125, "127.0.0.1:1"),
        (("nothing",), 125, "is not loaded"),
        (("t/job", "--nmae", "x"), 125, "no such option"),
        (("t/job", "--name", "../x"), 125, "is not a valid name"),
    ],
)
def test_run_once_exit_code_reflects_job_outcome(
    shared_host: RealSupervisor, arguments: tuple[str, ...], code: int, message: str
) -> None:
    """The command passes on the job's exit code, or 128 plus the signal number.

    As with timeout(1), 124 is a timeout, 125 an error in the command itself, and 126 a job that
    could not start.
    """
    result = stead(shared_host.root, "svc", "run-once", *arguments)
    assert (result.returncode, message in result.stderr) == (code, True), result.stderr


def test_one_off_job_is_unloaded_but_log_and_result_are_kept(
    shared_host: RealSupervisor,
) -> None:
    result = stead(shared_host.root, "svc", "run-once", "t/after", "--json", "--", "7", "two words")
    response = json.loads(result.stdout)
    assert (result.returncode, response["exit_code"], response["outcome"], response["code"]) == (
        7,
        7,
        "failed",
        7,
    )
    assert read_notes(shared_host, "after") == ["run 7 two words", "after"], (
        "the command must wait for the post-stop hook"
    )
    shared_host.until(
        "the job is unloaded",
        lambda: "after" not in {row["service"] for row in shared_host.send_command("status")},
    )
    assert not (shared_host.root.sup / "specs" / "after.spec").exists()
    assert "output of 7 two words" in stead(shared_host.root, "svc", "logs", "after").stdout
    repeated = shared_host.send_command("run once", id=response["id"], ident="t/after", args=["7"])
    assert (repeated["exit_code"], len(read_notes(shared_host, "after"))) == (7, 2), (
        "repeating a run ID must not start another run"
    )


def test_the_output_of_a_run_is_printed(shared_host: RealSupervisor) -> None:
    """Only the current run's output is printed, unmodified and on stdout."""
    for word in ("one", "two"):
        result = stead(
            shared_host.root, "svc", "run-once", "t/job", "--name", "speaks", "--", "0", word
        )
        assert (result.returncode, result.stdout) == (0, f"output of 0 {word}\n"), result.stderr
        assert "stead svc logs" not in result.stderr


def test_bad_requests_change_nothing(shared_host: RealSupervisor) -> None:
    with pytest.raises(FormatError, match="id must be"):
        shared_host.send_command("run once", id="../../x", ident="t/job")
    for options, message in (
        ({"every": "1x"}, "is not a duration"),
        ({"cron": "a b"}, "five fields"),
        ({"overlap": "skip"}, "requires every or cron"),
    ):
        with pytest.raises(FormatError, match=message):
            shared_host.load("t/job", name="bad", **options)
    assert not (shared_host.root.sup / "specs" / "bad.spec").exists()


@pytest.mark.parametrize("victim", ["supervisor", "holder"])
def test_run_survives_supervisor_or_holder_crash(root: Root, victim: str) -> None:
    """The run is neither repeated nor lost.

    Only the original holder can collect the exit code, so the outcome is unknown after a holder
    crash.
    """
    install_job(root)
    with run_supervisor(root) as host:
        command = start_run_once(root, "t/job", "--", "wait", "5")
        host.until("the job runs", lambda: read_notes(host, "job") == ["run wait 5"])
        if victim == "supervisor":
            host.kill_supervisor()
        else:
            host.process.kill()
            host.process.wait()
            with run_supervisor(root) as new_host:
                finish_job(new_host)
                assert (command.wait(60), read_outcomes(new_host, "job")) == (125, ["unknown"])
            return
        finish_job(host)
        assert (command.wait(60), read_notes(host, "job")) == (5, ["run wait 5"])
        assert read_outcomes(host, "job") == ["failed"]


def finish_job(host: RealSupervisor) -> None:
    """Let the waiting job exit, and wait until its outcome is recorded."""
    host.until_state("job", "running")
    (host.root.service("job") / "data" / "go").touch()
    host.until("the outcome is recorded", lambda: read_outcomes(host, "job")[-1] != "begun")
    assert read_notes(host, "job") == ["run wait 5"]


def test_run_that_exits_while_supervisor_is_down_is_recorded(root: Root) -> None:
    install_job(root)
    with run_supervisor(root) as host:
        command = start_run_once(root, "t/job", "--", "wait", "5")
        host.until("the job runs", lambda: read_notes(host, "job") == ["run wait 5"])
        pid = host.send_command("sup status")["pid"]
        os.kill(pid, signal.SIGSTOP)
        (root.service("job") / "data" / "go").touch()
        holder_record = root.sup / "held" / "job.json"
        host.until(
            "the holder records the exit", lambda: '"running": false' in holder_record.read_text()
        )
        os.kill(pid, signal.SIGKILL)
        assert command.wait(60) == 5
        assert read_notes(host, "job") == ["run wait 5"]


@pytest.mark.parametrize("started_count", [1, 4])
def test_supervisor_crash_neither_duplicates_nor_loses_jobs(root: Root, started_count: int) -> None:
    """The jobs are at different stages during the crash. Each command still gets its exit code."""
    install_job(root)
    with run_supervisor(root) as host:
        names = [f"job-{number}" for number in range(8)]
        commands = [
            start_run_once(root, "t/job", "--name", name, "--", str(number + 10))
            for number, name in enumerate(names)
        ]
        host.until(
            "enough jobs have started",
            lambda: sum(len(read_notes(host, name)) for name in names) >= started_count,
        )
        host.kill_supervisor()
        assert [command.wait(90) for command in commands] == [10 + number for number in range(8)]
        assert [read_notes(host, name) for name in names] == [
            [f"run {number + 10}"] for number in range(8)
        ]


def test_job_name_is_reusable_immediately_after_run(root: Root) -> None:
    """Scripts run jobs back to back, which must not cause warnings about a lost supervisor."""
    install_job(root)
    with run_supervisor(root) as host:
        for number in range(3):
            result = stead(root, "svc", "run-once", "t/job", "--", str(number))
            assert result.returncode == number, result.stderr
            assert "gone" not in result.stderr
        exit_codes = [
            host.send_command("run once", id=f"012345678{number}", ident="t/job", args=["4"])[
                "exit_code"
            ]
            for number in range(3)
        ]
        assert exit_codes == [4, 4, 4]
        assert len(read_notes(host, "job")) == 6


SPAWNS_MAILER = """#!/bin/sh
(until test -e {{pkg.svc_data_path}}/go; do sleep 0.02; done; echo sends; touch {{pkg.svc_data_path}}/sent) &
echo $! > {{pkg.svc_data_path}}/mailer
exit 3
"""  # noqa: E501


def test_background_child_can_finish_after_run_exits(root: Root) -> None:
    """This also holds for a one-off job and across a supervisor restart."""
    install_package(root, JOB, files={**FILES, "hooks/run": SPAWNS_MAILER})
    with run_supervisor(root) as host:
        host.load("t/job", name="nightly", every="1h")
        for name in ("nightly", "once"):
            result = stead(
                root, "svc", "run-once", *(["t/job", "--name", name] if name == "once" else [name])
            )
            assert (result.returncode, "failed: exited with code 3" in result.stderr) == (
                3,
                True,
            ), result.stderr
        host.until_state("nightly", "scheduled")
        host.kill_supervisor()
        host.until_state("nightly", "scheduled")
        assert read_outcomes(host, "nightly") == ["failed"]
        for name in ("nightly", "once"):
            data = root.service(name) / "data"
            (data / "go").touch()
            host.until("the mail is sent", (data / "sent").exists)


@pytest.mark.parametrize("action", ["stop", "unload", "run"])
def test_background_child_is_killed_on_stop_unload_or_next_run(root: Root, action: str) -> None:
    install_package(root, JOB, files={**FILES, "hooks/run": SPAWNS_MAILER})
    with run_supervisor(root) as host:
        host.load("t/job", every="1h")
        mailer = root.service("job") / "data" / "mailer"
        assert stead(root, "svc", "run-once", "job").returncode == 3
        mailer_pid = int(mailer.read_text())
        # Signal 0 raises an error unless the child is still alive.
        os.kill(mailer_pid, 0)
        if action == "run":
            assert stead(root, "svc", "run-once", "job").returncode == 3
        else:
            host.send_command(action, name="job")
        host.until("the mailer is killed", lambda: not procfs.is_alive(mailer_pid))
