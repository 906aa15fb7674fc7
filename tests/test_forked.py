"""Tests for tests/support/forked.py, which runs `stead` commands in a fork of the test process."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

from tests.support import forked


@pytest.mark.parametrize(
    ("command_line", "stdin"),
    [
        ("--version", ""),
        ("svc status --root=ROOT", ""),
        ("origin key list --json --root=ROOT", ""),
        ("origin key import --root=ROOT", "no key ü\n"),
        ("pkg instal", ""),
        ("config apply --help", ""),
    ],
)
def test_forked_command_behaves_like_the_installed_program(
    tmp_path: Path, command_line: str, stdin: str
) -> None:
    arguments = command_line.replace("ROOT", str(tmp_path)).split()
    env = {**os.environ, "COLUMNS": "80"}
    expected = subprocess.run(
        [forked.STEAD, *arguments],
        env=env,
        input=stdin,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    for _ in range(2):  # The first fork imports its modules, and the second inherits them.
        result = forked.stead(*arguments, env=env, stdin=stdin)
        assert (result.returncode, result.stdout, result.stderr) == (
            expected.returncode,
            expected.stdout,
            expected.stderr,
        )


@pytest.mark.slow
def test_hanging_command_times_out(tmp_path: Path) -> None:
    fifo = tmp_path / "fifo"
    os.mkfifo(fifo)
    with pytest.raises(subprocess.TimeoutExpired):
        forked.stead("pkg", "hash", str(fifo), timeout_s=1)
