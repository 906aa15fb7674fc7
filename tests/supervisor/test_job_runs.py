"""Jobs with real processes: run once, by schedule, and with supervisors and holders that die under
them.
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
from tests.support.supervisor.jobs import FILES, JOB, lay
from tests.support.supervisor.real_command import STEAD, stead
from tests.support.supervisor.real_supervisor import Supervised, lay_package, supervised

pytestmark = pytest.mark.slow


@pytest.fixture
def root(tmp_path: Path) -> Root:
    return Root(tmp_path / "root")


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Supervised]:
    root = Root(tmp_path_factory.mktemp("jobs") / "root")
    lay(root)
    lay(root, "t/broken/1.0/20260101000000", init="#!/bin/sh\necho no luck; exit 4\n")
    lay(
        root,
        "t/after/1.0/20260101000000",
        post_stop="#!/bin/sh\necho after >> {{pkg.svc_data_path}}/notes\n",
    )
    with supervised(root) as host:
        yield host


def notes(host: Supervised, name: str) -> list[str]:
    path = host.root.service(name) / "data" / "notes"
    return path.read_text().splitlines() if path.exists() else []


def once(root: Root, *arguments: str) -> subprocess.Popen[bytes]:
    env = {**os.environ, "STEAD_ROOT": str(root.path)}
    return subprocess.Popen(
        [STEAD, "svc", "run-once", *arguments],
        env=env,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    )


def book(host: Supervised, name: str) -> list[str]:
    return [str(run.outcome) for run in job.read_history(host.settings.jobs_dir, name).runs]


@pytest.mark.parametrize(
    ("arguments", "code", "said"),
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
def test_run_once_passes_on_what_the_job_ended_with(
    shared: Supervised, arguments: tuple[str, ...], code: int, said: str
) -> None:
    done = stead(shared.root, "svc", "run-once", *arguments)
    assert (done.returncode, said in done.stderr) == (code, True), done.stderr


def test_a_job_is_forgotten_when_it_is_done_and_its_log_and_result_are_kept(
    shared: Supervised,
) -> None:
    done = stead(shared.root, "svc", "run-once", "t/after", "--json", "--", "7", "two words")
    answer = json.loads(done.stdout)
    assert (done.returncode, answer["exit_code"], answer["outcome"], answer["code"]) == (
        7,
        7,
        "failed",
        7,
    )
    assert notes(shared, "after") == ["run 7 two words", "after"], (
        "what comes after it is waited for"
    )
    shared.until(
        "it is forgotten", lambda: "after" not in {row["service"] for row in shared.ask("status")}
    )
    assert not (shared.root.sup / "specs" / "after.spec").exists()
    assert "output of 7 two words" in stead(shared.root, "svc", "logs", "after").stdout
    again = shared.ask("run once", id=answer["id"], ident="t/after", args=["7"])
    assert (again["exit_code"], len(notes(shared, "after"))) == (7, 2), (
        "asking for the same run begins no other"
    )


def test_the_output_of_a_run_is_printed(shared: Supervised) -> None:
    """That of this run only, on standard output, as the job wrote it."""
    for word in ("one", "two"):
        done = stead(shared.root, "svc", "run-once", "t/job", "--name", "speaks", "--", "0", word)
        assert (done.returncode, done.stdout) == (0, f"output of 0 {word}\n"), done.stderr
        assert "stead svc logs" not in done.stderr


def test_bad_requests_change_nothing(shared: Supervised) -> None:
    with pytest.raises(FormatError, match="id must be"):
        shared.ask("run once", id="../../x", ident="t/job")
    for options, why in (
        ({"every": "1x"}, "is not a duration"),
        ({"cron": "a b"}, "five fields"),
        ({"overlap": "skip"}, "requires every or cron"),
    ):
        with pytest.raises(FormatError, match=why):
            shared.load("t/job", name="bad", **options)
    assert not (shared.root.sup / "specs" / "bad.spec").exists()


@pytest.mark.parametrize("who", ["supervisor", "holder"])
def test_a_run_outlives_who_watches_it(root: Root, who: str) -> None:
    """Killed while it runs: it is neither run again nor lost. Only the holder knows an exit code,
    so with a new one it is not known.
    """
    lay(root)
    with supervised(root) as host:
        asked = once(root, "t/job", "--", "wait", "5")
        host.until("it runs", lambda: notes(host, "job") == ["run wait 5"])
        if who == "supervisor":
            host.kill_supervisor()
        else:
            host.process.kill()
            host.process.wait()
            with supervised(root) as after:
                end(after)
                assert (asked.wait(60), book(after, "job")) == (125, ["unknown"])
            return
        end(host)
        assert (asked.wait(60), notes(host, "job")) == (5, ["run wait 5"])
        assert book(host, "job") == ["failed"]


def end(host: Supervised) -> None:
    """Let the run end, and see that it is known."""
    host.until_state("job", "running")
    (host.root.service("job") / "data" / "go").touch()
    host.until("its end is known", lambda: book(host, "job")[-1] != "begun")
    assert notes(host, "job") == ["run wait 5"]


def test_a_run_that_ends_while_no_supervisor_lives_is_found(root: Root) -> None:
    lay(root)
    with supervised(root) as host:
        asked = once(root, "t/job", "--", "wait", "5")
        host.until("it runs", lambda: notes(host, "job") == ["run wait 5"])
        pid = host.ask("sup status")["pid"]
        os.kill(pid, signal.SIGSTOP)
        (root.service("job") / "data" / "go").touch()
        held = root.sup / "held" / "job.json"
        host.until("the holder knows its end", lambda: '"running": false' in held.read_text())
        os.kill(pid, signal.SIGKILL)
        assert asked.wait(60) == 5
        assert notes(host, "job") == ["run wait 5"]


@pytest.mark.parametrize("begun", [1, 4])
def test_a_supervisor_that_is_killed_among_many_jobs_neither_doubles_nor_loses_one(
    root: Root, begun: int
) -> None:
    """They are asked for, prepared, begun, running and ending when it dies: each runs once, and
    each command gets its job's code.
    """
    lay(root)
    with supervised(root) as host:
        names = [f"job-{number}" for number in range(8)]
        asked = [
            once(root, "t/job", "--name", name, "--", str(number + 10))
            for number, name in enumerate(names)
        ]
        host.until(
            "some have begun", lambda: sum(len(notes(host, name)) for name in names) >= begun
        )
        host.kill_supervisor()
        assert [each.wait(90) for each in asked] == [10 + number for number in range(8)]
        assert [notes(host, name) for name in names] == [
            [f"run {number + 10}"] for number in range(8)
        ]


def test_a_name_is_free_as_soon_as_its_run_is_over(root: Root) -> None:
    """Scripts run one job after the other; each is told nothing of supervisors that are gone."""
    lay(root)
    with supervised(root) as host:
        for number in range(3):
            done = stead(root, "svc", "run-once", "t/job", "--", str(number))
            assert done.returncode == number, done.stderr
            assert "gone" not in done.stderr
        answers = [
            host.ask("run once", id=f"012345678{number}", ident="t/job", args=["4"])["exit_code"]
            for number in range(3)
        ]
        assert answers == [4, 4, 4]
        assert len(notes(host, "job")) == 6


LEAVES = """#!/bin/sh
(until test -e {{pkg.svc_data_path}}/go; do sleep 0.02; done; echo sends; touch {{pkg.svc_data_path}}/sent) &
echo $! > {{pkg.svc_data_path}}/mailer
exit 3
"""  # noqa: E501


def test_a_mailer_that_a_run_leaves_delivers_its_mail(root: Root) -> None:
    """Also when its job was for one run, and when another supervisor has come; the job itself is
    over.
    """
    lay_package(root, JOB, files={**FILES, "hooks/run": LEAVES})
    with supervised(root) as host:
        host.load("t/job", name="nightly", every="1h")
        for name in ("nightly", "once"):
            done = stead(
                root, "svc", "run-once", *(["t/job", "--name", name] if name == "once" else [name])
            )
            assert (done.returncode, "failed: exited with code 3" in done.stderr) == (3, True), (
                done.stderr
            )
        host.until_state("nightly", "scheduled")
        host.kill_supervisor()
        host.until_state("nightly", "scheduled")
        assert book(host, "nightly") == ["failed"]
        for name in ("nightly", "once"):
            data = root.service(name) / "data"
            (data / "go").touch()
            host.until("its mail is sent", (data / "sent").exists)


@pytest.mark.parametrize("how", ["stop", "unload", "run"])
def test_what_a_run_has_left_ends_with_its_job_and_before_the_next_run(
    root: Root, how: str
) -> None:
    lay_package(root, JOB, files={**FILES, "hooks/run": LEAVES})
    with supervised(root) as host:
        host.load("t/job", every="1h")
        mailer = root.service("job") / "data" / "mailer"
        assert stead(root, "svc", "run-once", "job").returncode == 3
        left = int(mailer.read_text())
        os.kill(left, 0)
        if how == "run":
            assert stead(root, "svc", "run-once", "job").returncode == 3
        else:
            host.ask(how, name="job")
        host.until("it is killed", lambda: not procfs.is_alive(left))
