"""DESCRIBE ME."""

from __future__ import annotations

from pathlib import Path


def program(path: Path, text: str) -> None:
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
