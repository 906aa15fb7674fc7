"""Tests for the minimal shell interpreter that runs the hook scripts of simulated hosts."""

from __future__ import annotations

import signal
import subprocess
from pathlib import Path

import pytest

from tests.support.supervisor.simulated_programs import Shell

SHELL_PID = 7


@pytest.mark.parametrize(
    "script",
    [
        "echo one; echo two >&2; exit 3",
        "#!/bin/sh\ntrue\n",
        "test -e none && exit 4\ntest -e none || exit 5\n",
        "WORD=x exit",
        "touch there\ntest -e there && echo 'it is' there\ntest a = b",
        'echo line >> file\ntest "$(cat file)" = line && exit 6',
        "kill -KILL $$",
    ],
)
def test_exit_code_and_output_match_real_shell(
    script: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("real", "simulated"):
        (tmp_path / name).mkdir()
    capture_options = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
    real_result = subprocess.run(
        ["sh", "-c", script], cwd=tmp_path / "real", check=False, **capture_options
    )
    monkeypatch.chdir(tmp_path / "simulated")
    program = Shell(SHELL_PID, lambda *_: None).run(script)
    code = program.code if program.signal is None else -program.signal
    assert (code, program.output.splitlines()) == (
        real_result.returncode,
        real_result.stdout.splitlines(),
    )


def test_unsupported_command_raises() -> None:
    with pytest.raises(AssertionError, match="cannot do this: rsync"):
        Shell(SHELL_PID, lambda *_: None).run("rsync a b")


def test_signals_reach_other_processes_and_sleep_takes_virtual_time() -> None:
    sent: list[tuple[int, int]] = []
    program = Shell(SHELL_PID, lambda *signalled: sent.append(signalled)).run(
        "sleep 60\nkill -HUP 8\nsleep 60"
    )
    assert (sent, program.after_s) == ([(8, signal.SIGHUP)], 120.0)
