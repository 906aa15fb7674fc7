"""Tests for the firewall rules that keep services away from the EC2 metadata service.

Without them, a service could read the credentials of its host's IAM role.
"""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from stead.aws.role_access import build_nft_commands, render_metadata_unit
from stead.cli.aws import bootstrap
from steadlib.errors import ServiceError
from supervisor.systemd.host_setup import SystemPaths
from tests.support.fleet.namespaces import find_namespace_obstacle

ADDRESS = "192.0.2.254"  # This replaces the metadata address inside a private network namespace.
PROBE_SCRIPT = """
import socket, subprocess, sys
commands, address = {commands!r}, {address!r}
for command in commands:
    subprocess.run(command, check=True)
server = socket.create_server((address, 80))
def can_connect(uid):
    code = f"import socket; socket.create_connection(({{address!r}}, 80), 5)"
    result = subprocess.run([{python!r}, "-c", code], user=uid, group=uid, extra_groups=[], stderr=subprocess.DEVNULL, cwd="/")
    return result.returncode == 0
print(can_connect(0), can_connect(1234), can_connect(4321))
"""  # noqa: E501


def test_unit_creates_the_rules_at_each_start() -> None:
    lines = [
        line.partition("=")[2]
        for line in render_metadata_unit().splitlines()
        if line.startswith("ExecStart=")
    ]
    # Three commands prepare the table and chain. Two rules (IPv4 and IPv6) reject non-root users.
    assert lines[0] == "nft add table inet stead_metadata"
    assert all("meta skuid != { 0" in line and line.endswith("reject'") for line in lines[3:])
    assert len(lines) == 5


def test_failed_unit_restart_is_retried_on_the_next_run(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After the first attempt the unit file exists, but its rules are not yet in effect."""
    calls: list[tuple[str, ...]] = []

    def fake_system_command(*command: str) -> None:
        calls.append(command)
        if command[1] == "restart" and calls.count(command) == 1:
            raise ServiceError("systemctl restart", "failed")

    monkeypatch.setattr(bootstrap, "SYSTEM", SystemPaths(tmp_path))
    SystemPaths(tmp_path).unit.parent.mkdir(parents=True)
    monkeypatch.setattr(bootstrap, "run_system_command", fake_system_command)
    settings: Any = None
    with pytest.raises(ServiceError):
        bootstrap.restrict_role(settings)
    bootstrap.restrict_role(settings)
    assert calls.count(("systemctl", "restart", "stead-metadata")) == 2


@pytest.mark.slow
@pytest.mark.skipif(
    bool(find_namespace_obstacle()) or shutil.which("nft") is None,
    reason="needs network namespaces and nft",
)
def test_only_root_and_named_users_reach_the_address(tmp_path: Path) -> None:
    """The rules are applied twice, as they are when the unit restarts."""
    commands = [*build_nft_commands([0, 4321], [ADDRESS])] * 2
    script = tmp_path / "ask.py"
    script.write_text(
        PROBE_SCRIPT.format(commands=commands, address=ADDRESS, python="/usr/bin/python3")
    )
    shell_command = (
        f"ip link set lo up && ip address add {ADDRESS}/32 dev lo && exec {sys.executable} {script}"
    )
    result = subprocess.run(
        ["unshare", "-n", "sh", "-c", shell_command],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    # Root and user 4321 can connect, but user 1234 cannot.
    assert (result.returncode, result.stdout, result.stderr) == (0, "True False True\n", ""), (
        json.dumps(commands)
    )
