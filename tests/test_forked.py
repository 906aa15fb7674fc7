"""A command in a fork of the tests answers as the installed program does."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

from tests.support import forked


@pytest.mark.parametrize(
    ("typed", "stdin"),
    [
        ("--version", ""),
        ("svc status --root=ROOT", ""),
        ("origin key list --json --root=ROOT", ""),
        ("origin key import --root=ROOT", "no key ü\n"),
        ("pkg instal", ""),
        ("config apply --help", ""),
    ],
)
def test_a_command_answers_as_the_installed_program_does(
    tmp_path: Path, typed: str, stdin: str
) -> None:
    words = typed.replace("ROOT", str(tmp_path)).split()
    env = {**os.environ, "COLUMNS": "80"}
    real = subprocess.run(
        [forked.STEAD, *words],
        env=env,
        input=stdin,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    for _ in ("what it needs is imported in the child", "and then it is there"):
        done = forked.stead(*words, env=env, stdin=stdin)
        assert (done.returncode, done.stdout, done.stderr) == (
            real.returncode,
            real.stdout,
            real.stderr,
        )


@pytest.mark.slow
def test_a_command_that_waits_too_long_is_ended(tmp_path: Path) -> None:
    fifo = tmp_path / "fifo"
    os.mkfifo(fifo)
    with pytest.raises(subprocess.TimeoutExpired):
        forked.stead("pkg", "hash", str(fifo), timeout_s=1)
