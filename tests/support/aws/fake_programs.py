"""Stub executables for tests that provision a host.

`SYSTEMCTL` is the template of a fake `systemctl` that logs its arguments. On the first `enable
--now stead`, it runs the unit's ExecStart command in the background.
"""

from __future__ import annotations

from pathlib import Path


def write_executable(path: Path, text: str) -> None:
    """Write an executable script, creating its parent directories."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    path.chmod(0o755)


SYSTEMCTL = """#!/bin/sh
echo "systemctl $*" >> {folder}/log
[ "$*" = "enable --now stead" ] && [ ! -e {folder}/started ] || exit 0
touch {folder}/started
cp "$STEAD_ROOT/sup/default/announced" {folder}
line() {{ sed -n "s/^$1=//p" {folder}/etc/systemd/system/stead.service; }}
env $(line Environment) $(line ExecStart) > {folder}/sup.log 2>&1 < /dev/null &
"""
