"""A service cannot take the credentials of its host's role."""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from stead.aws.cli import bootstrap
from stead.aws.role_access import build_nft_commands, render_metadata_unit
from steadlib.errors import ServiceError
from supervisor.cli.systemd.host_setup import SystemPaths
from tests.support.fleet.namespaces import possible

ADDRESS = "192.0.2.254"  # in a network namespace of its own, in place of the metadata service's
ASK = """
import socket, subprocess, sys
commands, address = {commands!r}, {address!r}
for command in commands:
    subprocess.run(command, check=True)
server = socket.create_server((address, 80))
def ask(uid):
    code = f"import socket; socket.create_connection(({{address!r}}, 80), 5)"
    done = subprocess.run([{python!r}, "-c", code], user=uid, group=uid, extra_groups=[], stderr=subprocess.DEVNULL, cwd="/")
    return done.returncode == 0
print(ask(0), ask(1234), ask(4321))
"""  # noqa: E501


def test_the_unit_makes_the_rules_at_each_start() -> None:
    lines = [
        line.partition("=")[2]
        for line in render_metadata_unit().splitlines()
        if line.startswith("ExecStart=")
    ]
    assert lines[0] == "nft add table inet stead_metadata"
    assert all("meta skuid != { 0" in line and line.endswith("reject'") for line in lines[3:])
    assert len(lines) == 5


def test_what_failed_is_done_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The unit's file is there after the first attempt, and its rules are not."""
    called: list[tuple[str, ...]] = []

    def system(*command: str) -> None:
        called.append(command)
        if command[1] == "restart" and called.count(command) == 1:
            raise ServiceError("systemctl restart", "failed")

    monkeypatch.setattr(bootstrap, "SYSTEM", SystemPaths(tmp_path))
    SystemPaths(tmp_path).unit.parent.mkdir(parents=True)
    monkeypatch.setattr(bootstrap, "run_system_command", system)
    wanted: Any = None
    with pytest.raises(ServiceError):
        bootstrap.restrict_role(wanted)
    bootstrap.restrict_role(wanted)
    assert called.count(("systemctl", "restart", "stead-metadata")) == 2


@pytest.mark.slow
@pytest.mark.skipif(
    bool(possible()) or shutil.which("nft") is None, reason="needs network namespaces and nft"
)
def test_only_root_and_named_users_reach_the_address(tmp_path: Path) -> None:
    """The rules are made twice, as after a restart of the unit."""
    made = [*build_nft_commands([0, 4321], [ADDRESS])] * 2
    script = tmp_path / "ask.py"
    script.write_text(ASK.format(commands=made, address=ADDRESS, python="/usr/bin/python3"))
    inside = (
        f"ip link set lo up && ip address add {ADDRESS}/32 dev lo && exec {sys.executable} {script}"
    )
    done = subprocess.run(
        ["unshare", "-n", "sh", "-c", inside],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert (done.returncode, done.stdout, done.stderr) == (0, "True False True\n", ""), json.dumps(
        made
    )
