"""`stead svc logs` without a supervisor (supervisor/cli/services/logs.py)."""

from __future__ import annotations

import json
import os
import subprocess
from pathlib import Path

import pytest

from hart.root import Root
from tests.support.supervisor.real_command import STEAD, stead

NASTY = "grün \x1b[31mred\x1b[0m \x1b]0;owned\x07 \x1b[2J\x9b1A back\rslash\r\n"


def write(root: Root, name: str, text: str, log: str = "run") -> Path:
    path = root.service(name) / "logs" / f"{log}.log"
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(text.encode())
    return path


def stamped(*texts: str) -> str:
    return "".join(
        f"2026-01-31T23:59:{number % 60:02d}.000Z {text}" for number, text in enumerate(texts)
    )


def at_a_terminal(root: Root, *arguments: str) -> str:
    """The output on a terminal."""
    ours, theirs = os.openpty()
    clean = {
        name: value for name, value in os.environ.items() if not name.startswith(("STEAD_", "HAB_"))
    }
    with subprocess.Popen(
        [STEAD, *arguments, f"--root={root.path}"],
        stdout=theirs,
        stderr=theirs,
        stdin=theirs,
        env=clean,
    ) as process:
        os.close(theirs)
        shown = b""
        try:
            while block := os.read(ours, 4096):
                shown += block
                if "-f" in arguments and b"last" in shown:
                    process.terminate()
        except OSError:  # the other side is closed
            pass
        process.wait(60)
    os.close(ours)
    return shown.decode()


@pytest.mark.parametrize(
    "options", [[], ["--failed"], ["--hook", "init"], ["--all"], ["--since", "2026-01-01"], ["-f"]]
)
def test_a_log_cannot_control_the_terminal(tmp_path: Path, options: list[str]) -> None:
    """Remote clients control parts of a log, such as the User-Agent: colours are removed, other
    control characters are escaped.
    """
    root = Root(tmp_path)
    for log in ("run", "failed", "init"):
        write(root, "web", stamped(NASTY, "last\n"), log)
    shown = at_a_terminal(root, "svc", "logs", "web", *options)
    assert not set(shown) & {"\x1b", "\x07", "\x9b"}
    assert "grün red \\x1b]0;owned\\x07 \\x1b[2J\\x9b1A back\\rslash\r\n" in shown


@pytest.mark.slow
def test_a_program_gets_the_bytes_of_the_log(tmp_path: Path) -> None:
    """Nothing is changed in a pipe; as JSON it is one object a line."""
    write(Root(tmp_path), "web", stamped(NASTY))
    done = subprocess.run(
        [STEAD, "svc", "logs", "web", f"--root={tmp_path}"],
        capture_output=True,
        timeout=60,
        check=True,
    )
    assert done.stdout == stamped(NASTY).encode()
    done = subprocess.run(
        [STEAD, "svc", "logs", "web", f"--root={tmp_path}", "--json"],
        capture_output=True,
        timeout=60,
        check=True,
    )
    assert json.loads(done.stdout)["text"] == NASTY.removesuffix("\n")
    assert "grün" in done.stdout.decode()


@pytest.mark.slow
def test_since_shows_every_line_however_many(tmp_path: Path) -> None:
    """Without a limit on the number of lines."""
    root, lines = Root(tmp_path), 102_000
    log = write(
        root, "web", "".join(f"2026-01-31T23:59:59.000Z {number}\n" for number in range(lines // 2))
    )
    log.replace(log.with_name("run.log.1"))
    write(
        root,
        "web",
        "".join(f"2026-02-01T00:00:00.000Z {number}\n" for number in range(lines // 2, lines)),
    )
    shown = stead(root, "svc", "logs", "web", "--since", "2026-01-31").stdout.splitlines()
    assert (len(shown), shown[0].split()[1], shown[-1].split()[1]) == (lines, "0", str(lines - 1))
    assert len(stead(root, "svc", "logs", "web", "-n", "101000").stdout.splitlines()) == 101_000
    assert len(stead(root, "svc", "logs", "web").stdout.splitlines()) == 50
    assert (
        stead(root, "svc", "logs", "web", "--since", "2026-01-31", "-n", "2").stdout.splitlines()
        == shown[-2:]
    )


@pytest.mark.slow
def test_a_missing_log_has_a_command_that_shows_another_one(tmp_path: Path) -> None:
    """An option always has its value, and the suggested log exists."""
    root = Root(tmp_path)
    write(root, "web", "x\n", "failed")
    done = stead(root, "svc", "logs", "web")
    assert (done.returncode, done.stderr.splitlines()[-1]) == (
        5,
        "  next: stead svc logs web --failed",
    )
    write(root, "db", "x\n", "init")
    assert "next: stead svc logs db --hook init" in stead(root, "svc", "logs", "db").stderr
    assert (
        "next: stead svc logs db --hook init" in stead(root, "svc", "logs", "db", "--failed").stderr
    )
    write(root, "api", "x\n")
    assert (
        stead(root, "svc", "logs", "api", "--hook", "init").stderr.splitlines()[-1]
        == "  next: stead svc logs api"
    )
    (root.sup / "specs").mkdir(parents=True)
    (root.sup / "specs" / "new.spec").write_text('ident = "t/new"\n')
    assert stead(root, "svc", "logs", "new").stderr.splitlines()[-1] == "  next: stead why new"
    done = stead(root, "svc", "logs", "ap")
    assert (done.returncode, "did you mean api?" in done.stderr) == (5, True), done.stderr


@pytest.mark.slow
def test_without_a_log_the_reason_of_the_failed_start_is_shown(tmp_path: Path) -> None:
    """The run hook has an interpreter that does not exist, so there is no output."""
    from tests.support.supervisor.real_supervisor import lay_package, supervised

    root = Root(tmp_path / "root")
    lay_package(root, "t/web/1.0/20260101000000", files={"hooks/run": "#!/opt/nothing/bin/sh\n"})
    with supervised(root) as host:
        host.load("t/web", wait_s=0)
        host.until("it has failed", lambda: host.row("web")["failures"] > 0)
        done = stead(root, "svc", "logs", "web")
        assert (done.returncode, "could not be started" in done.stderr) == (5, True), done.stderr
        following = done.stderr.splitlines()[-1].removeprefix("  next: stead ").split()
        assert stead(root, *following).returncode == 0


def test_the_option_that_does_not_go_with_the_last_failure_is_named(tmp_path: Path) -> None:
    failed = stead(Root(tmp_path), "svc", "logs", "web", "--failed", "--process", "worker")
    assert failed.returncode == 2
    assert "next: omit --process" in failed.stderr
