"""Short programs: their output, and every way in which they fail."""

from __future__ import annotations

from pathlib import Path

import pytest

from steadlib.linux.program import run_program
from tests.support import deadlines


def test_a_program_has_an_exit_code_and_output() -> None:
    done = run_program(["sh", "-c", "cat; echo out; echo err >&2; exit 3"], timeout_s=30)
    assert (done.code, done.ok, done.text, done.error_output, done.reason) == (
        3,
        False,
        "out\n",
        b"err\n",
        "err",
    )
    assert run_program(["false"]).reason == "exit code 1"
    assert run_program(["pwd"], cwd=Path("/"), environ={"PATH": "/usr/bin:/bin"}).text == "/\n"


@pytest.mark.parametrize(("argv", "missing"), [("no-such-program", True), ("/etc/passwd", False)])
def test_a_program_that_cannot_start_says_why(argv: str, missing: bool) -> None:
    done = run_program([argv])
    assert (done.code, done.ok, done.is_missing) == (None, False, missing)
    assert done.reason in ("No such file or directory", "Permission denied")


def test_at_the_deadline_all_its_processes_end(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Another one that has its output open is not waited for."""
    deadlines.pass_when(monkeypatch, deadlines.written(tmp_path / "there"))
    script = "echo begun; echo >there; sleep 1000 & while sleep 0.02; do echo; done"
    done = run_program(["sh", "-c", script], cwd=tmp_path, timeout_s=50)
    assert (done.code, done.text.split(), done.reason) == (None, ["begun"], "timed out after 50 s")
