"""Tests of `stead svc logs`, which reads log files directly.

Exit code 2 means a usage error, and 5 means "not found".
"""

from __future__ import annotations

import json
import os
import subprocess
from pathlib import Path

import pytest

from hart.root import Root
from tests.support.supervisor.real_command import STEAD, stead

ESCAPE_SEQUENCES = "grün \x1b[31mred\x1b[0m \x1b]0;owned\x07 \x1b[2J\x9b1A back\rslash\r\n"


def write_log(root: Root, name: str, text: str, log: str = "run") -> Path:
    path = root.service(name) / "logs" / f"{log}.log"
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(text.encode())
    return path


def add_timestamps(*texts: str) -> str:
    return "".join(
        f"2026-01-31T23:59:{number % 60:02d}.000Z {text}" for number, text in enumerate(texts)
    )


def run_on_terminal(root: Root, *arguments: str) -> str:
    """Run `stead` on a pseudo-terminal and return its output."""
    master_fd, terminal_fd = os.openpty()
    environ = {
        name: value for name, value in os.environ.items() if not name.startswith(("STEAD_", "HAB_"))
    }
    with subprocess.Popen(
        [STEAD, *arguments, f"--root={root.path}"],
        stdout=terminal_fd,
        stderr=terminal_fd,
        stdin=terminal_fd,
        env=environ,
    ) as process:
        os.close(terminal_fd)
        output = b""
        try:
            while block := os.read(master_fd, 4096):
                output += block
                if "-f" in arguments and b"last" in output:
                    process.terminate()
        except OSError:  # the other side is closed
            pass
        process.wait(60)
    os.close(master_fd)
    return output.decode()


@pytest.mark.parametrize(
    "options", [[], ["--failed"], ["--hook", "init"], ["--all"], ["--since", "2026-01-01"], ["-f"]]
)
def test_a_log_cannot_control_the_terminal(tmp_path: Path, options: list[str]) -> None:
    """Colors are removed and other control characters are escaped.

    Remote clients control parts of a log, such as the User-Agent.
    """
    root = Root(tmp_path)
    for log in ("run", "failed", "init"):
        write_log(root, "web", add_timestamps(ESCAPE_SEQUENCES, "last\n"), log)
    output = run_on_terminal(root, "svc", "logs", "web", *options)
    assert not set(output) & {"\x1b", "\x07", "\x9b"}
    assert "grün red \\x1b]0;owned\\x07 \\x1b[2J\\x9b1A back\\rslash\r\n" in output


@pytest.mark.slow
def test_piped_and_json_output_preserve_the_log_content(tmp_path: Path) -> None:
    write_log(Root(tmp_path), "web", add_timestamps(ESCAPE_SEQUENCES))
    result = subprocess.run(
        [STEAD, "svc", "logs", "web", f"--root={tmp_path}"],
        capture_output=True,
        timeout=60,
        check=True,
    )
    assert result.stdout == add_timestamps(ESCAPE_SEQUENCES).encode()
    result = subprocess.run(
        [STEAD, "svc", "logs", "web", f"--root={tmp_path}", "--json"],
        capture_output=True,
        timeout=60,
        check=True,
    )
    assert json.loads(result.stdout)["text"] == ESCAPE_SEQUENCES.removesuffix("\n")
    assert "grün" in result.stdout.decode()


@pytest.mark.slow
def test_since_has_no_line_limit(tmp_path: Path) -> None:
    root, line_count = Root(tmp_path), 102_000
    log = write_log(
        root,
        "web",
        "".join(f"2026-01-31T23:59:59.000Z {number}\n" for number in range(line_count // 2)),
    )
    log.replace(log.with_name("run.log.1"))
    write_log(
        root,
        "web",
        "".join(
            f"2026-02-01T00:00:00.000Z {number}\n" for number in range(line_count // 2, line_count)
        ),
    )
    output = stead(root, "svc", "logs", "web", "--since", "2026-01-31").stdout.splitlines()
    assert (len(output), output[0].split()[1], output[-1].split()[1]) == (
        line_count,
        "0",
        str(line_count - 1),
    )
    assert len(stead(root, "svc", "logs", "web", "-n", "101000").stdout.splitlines()) == 101_000
    # Without options, the last 50 lines are shown.
    assert len(stead(root, "svc", "logs", "web").stdout.splitlines()) == 50
    assert (
        stead(root, "svc", "logs", "web", "--since", "2026-01-31", "-n", "2").stdout.splitlines()
        == output[-2:]
    )


@pytest.mark.slow
def test_missing_log_suggests_a_command_for_an_existing_one(tmp_path: Path) -> None:
    root = Root(tmp_path)
    write_log(root, "web", "x\n", "failed")
    result = stead(root, "svc", "logs", "web")
    assert (result.returncode, result.stderr.splitlines()[-1]) == (
        5,
        "  next: stead svc logs web --failed",
    )
    write_log(root, "db", "x\n", "init")
    assert "next: stead svc logs db --hook init" in stead(root, "svc", "logs", "db").stderr
    assert (
        "next: stead svc logs db --hook init" in stead(root, "svc", "logs", "db", "--failed").stderr
    )
    write_log(root, "api", "x\n")
    assert (
        stead(root, "svc", "logs", "api", "--hook", "init").stderr.splitlines()[-1]
        == "  next: stead svc logs api"
    )
    (root.sup / "specs").mkdir(parents=True)
    (root.sup / "specs" / "new.spec").write_text('ident = "t/new"\n')
    assert stead(root, "svc", "logs", "new").stderr.splitlines()[-1] == "  next: stead why new"
    result = stead(root, "svc", "logs", "ap")
    assert (result.returncode, "did you mean api?" in result.stderr) == (5, True), result.stderr


@pytest.mark.slow
def test_without_a_log_the_reason_of_the_failed_start_is_shown(tmp_path: Path) -> None:
    """The run hook has an interpreter that does not exist, so there is no output."""
    from tests.support.supervisor.real_supervisor import install_package, run_supervisor

    root = Root(tmp_path / "root")
    install_package(
        root, "t/web/1.0/20260101000000", files={"hooks/run": "#!/opt/nothing/bin/sh\n"}
    )
    with run_supervisor(root) as host:
        host.load("t/web", wait_s=0)
        host.until("the service has failed", lambda: host.service_status("web")["failures"] > 0)
        result = stead(root, "svc", "logs", "web")
        assert (result.returncode, "could not be started" in result.stderr) == (5, True), (
            result.stderr
        )
        suggested_args = result.stderr.splitlines()[-1].removeprefix("  next: stead ").split()
        assert stead(root, *suggested_args).returncode == 0


def test_failed_option_conflicts_with_process_option(tmp_path: Path) -> None:
    failed = stead(Root(tmp_path), "svc", "logs", "web", "--failed", "--process", "worker")
    assert failed.returncode == 2
    assert "next: omit --process" in failed.stderr


@pytest.fixture
def quiet_service(tmp_path: Path) -> Root:
    """Return the root of a service with a worker, neither of which has printed anything."""
    root = Root(tmp_path / "root")
    (root.service("web") / "hooks").mkdir(parents=True)
    for name in ("run", "hooks/process-worker"):
        (root.service("web") / name).touch()
    return root


@pytest.mark.parametrize(
    ("arguments", "texts"),
    [
        (["web"], ["page", "process-worker: task", "process-worker.2: mail"]),
        (["web.default"], ["page", "process-worker: task", "process-worker.2: mail"]),
        (["web", "--hook=run"], ["page"]),
        (["web", "--process=worker"], ["task", "process-worker.2: mail"]),
        (["web.worker"], ["process-worker: task", "process-worker.2: mail"]),
    ],
)
def test_logs_include_the_workers_unless_one_process_is_named(
    quiet_service: Root, arguments: list[str], texts: list[str]
) -> None:
    for log, text in {"run": "page", "process-worker": "task", "process-worker.2": "mail"}.items():
        write_log(quiet_service, "web", add_timestamps(f"{text}\n"), log)
    lines = stead(quiet_service, "svc", "logs", *arguments).stdout.splitlines()
    assert [line.partition(" ")[2] for line in lines] == texts


@pytest.mark.parametrize(
    ("options", "code"),
    [([], 0), (["--since=1h"], 0), (["--process=worker"], 0), (["--process=mailer"], 5)],
)
def test_a_process_without_output_is_no_error(
    quiet_service: Root, options: list[str], code: int
) -> None:
    result = stead(quiet_service, "svc", "logs", "web", *options)
    assert (result.returncode, result.stdout) == (code, "")
