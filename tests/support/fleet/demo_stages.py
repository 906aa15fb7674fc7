"""Run the installed `stead` program, and find the processes that a test has left behind."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any

STEAD = str(Path(sys.executable).with_name("stead"))


@dataclass
class CommandResult:
    """The exit code and output of a command."""

    code: int
    out: str
    err: str

    @property
    def data(self) -> Any:
        return json.loads(self.out)


def stead(
    *args: str, env: dict[str, str], stdin: str = "", cwd: Path | None = None, timeout: float = 300
) -> CommandResult:
    """Run the installed `stead` program without the caller's STEAD_* and HAB_* variables."""
    inherited = {
        name: value for name, value in os.environ.items() if not name.startswith(("STEAD_", "HAB_"))
    }
    result = subprocess.run(
        [STEAD, *args],
        input=stdin,
        capture_output=True,
        text=True,
        env=inherited | env,
        cwd=cwd,
        check=False,
        timeout=timeout,
    )
    return CommandResult(result.returncode, result.stdout, result.stderr)


def find_processes_in(*directories: Path) -> list[str]:
    """List the processes whose command line or working directory is in one of the directories."""
    processes = []
    for process in Path("/proc").glob("[0-9]*"):
        try:
            command_line = (
                (process / "cmdline").read_bytes().replace(b"\0", b" ").decode(errors="replace")
            )
            cwd = (process / "cwd").readlink()
        except OSError:
            continue
        if any(
            str(directory) in command_line or cwd.is_relative_to(directory)
            for directory in directories
        ):
            processes.append(f"{process.name} {command_line}")
    return processes
