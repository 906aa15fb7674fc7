"""A temporary directory in place of `/`, with programs that only record their arguments."""

import os
import pwd
from pathlib import Path

import pytest

from supervisor.systemd.host_setup import SystemPaths

# `systemctl show` prints the file that is named after the property.
PROGRAM = """#!/bin/sh
echo "${{0##*/}} $*" >> {prefix}/commands
[ "$1" != show ] || cat "{prefix}/${{3#--property=}}"
"""


def make_system(prefix: Path, monkeypatch: pytest.MonkeyPatch) -> SystemPaths:
    (prefix / "programs").mkdir()
    (prefix / "commands").touch()
    for name in ("systemctl", "useradd", "userdel"):
        (prefix / "programs" / name).write_text(PROGRAM.format(prefix=prefix))
        (prefix / "programs" / name).chmod(0o755)
    monkeypatch.setenv("PATH", f"{prefix / 'programs'}:{os.environ['PATH']}")
    monkeypatch.setattr(pwd, "getpwnam", dict[str, object]().__getitem__)
    return SystemPaths(prefix)


def read_commands(system: SystemPaths) -> list[str]:
    return (system.prefix / "commands").read_text().splitlines()
