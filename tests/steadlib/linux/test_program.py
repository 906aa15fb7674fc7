"""Tests for `run_program`, which runs a short command and captures its output."""

from __future__ import annotations

from pathlib import Path

import pytest

from steadlib.linux import procfs
from steadlib.linux.program import run_program
from tests.support import deadlines
from tests.support.waiting import until


def test_a_program_has_an_exit_code_and_output() -> None:
    result = run_program(["sh", "-c", "cat; echo out; echo err >&2; exit 3"], timeout_s=30)
    assert (result.code, result.ok, result.text, result.error_output, result.reason) == (
        3,
        False,
        "out\n",
        b"err\n",
        "err",
    )
    # The failure reason comes from stderr, or from the exit code if stderr is empty.
    assert run_program(["false"]).reason == "exit code 1"
    assert run_program(["pwd"], cwd=Path("/"), environ={"PATH": "/usr/bin:/bin"}).text == "/\n"


@pytest.mark.parametrize(("argv", "missing"), [("no-such-program", True), ("/etc/passwd", False)])
def test_start_failure_is_reported_with_a_reason(argv: str, missing: bool) -> None:
    result = run_program([argv])
    assert result.code is None
    assert result.ok is False
    assert result.is_missing == missing
    assert result.reason in ("No such file or directory", "Permission denied")


def test_timeout_kills_the_process_group_and_returns_the_partial_output(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A background process that holds the output pipe open is killed too."""
    # Trigger the timeout as soon as the script has written the background process's PID.
    deadlines.expire_timeouts_when(monkeypatch, deadlines.has_complete_line(tmp_path / "pid"))
    script = "echo begun; sleep 1000 & echo $! >pid; while sleep 0.02; do echo; done"
    result = run_program(["sh", "-c", script], cwd=tmp_path, timeout_s=50)
    assert (result.code, result.text.split(), result.reason) == (
        None,
        ["begun"],
        "timed out after 50 s",
    )
    monkeypatch.undo()
    pid = int((tmp_path / "pid").read_text())
    until("the background process has exited", lambda: not procfs.is_alive(pid))
