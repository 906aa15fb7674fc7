"""The scripts of simulated hosts do what a shell does, or are refused."""

from __future__ import annotations

import signal
import subprocess
from pathlib import Path

import pytest

from tests.support.supervisor.simulated_programs import Shell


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
def test_a_script_ends_as_in_a_shell(
    script: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("real", "simulated"):
        (tmp_path / name).mkdir()
    output = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
    done = subprocess.run(["sh", "-c", script], cwd=tmp_path / "real", check=False, **output)
    monkeypatch.chdir(tmp_path / "simulated")
    found = Shell(7, lambda *_: None).run(script)
    code = found.code if found.signal is None else -found.signal
    assert (code, found.output.splitlines()) == (done.returncode, done.stdout.splitlines())


def test_what_is_not_simulated_is_no_success() -> None:
    with pytest.raises(AssertionError, match="cannot do this: rsync"):
        Shell(7, lambda *_: None).run("rsync a b")


def test_signals_reach_other_processes_and_sleep_takes_virtual_time() -> None:
    sent: list[tuple[int, int]] = []
    found = Shell(7, lambda *signalled: sent.append(signalled)).run(
        "sleep 60\nkill -HUP 8\nsleep 60"
    )
    assert (sent, found.after_s) == ([(8, signal.SIGHUP)], 120.0)
