"""Helpers for running CLI commands against real supervisors in tests of secrets."""

from __future__ import annotations

from tests.support import forked
from tests.support.supervisor.real_supervisor import RealSupervisor


def stead(host: RealSupervisor, *arguments: str, given: str = "", code: int = 0) -> str:
    """Run `stead` on the host, check its exit code, and return stdout and stderr combined.

    `given` is passed to the command's stdin.
    """
    result = forked.stead(*arguments, f"--root={host.root.path}", stdin=given)
    assert result.returncode == code, result.stderr
    return result.stdout + result.stderr


def get_member_id(host: RealSupervisor) -> str:
    return str(host.send_command("sup status")["member_id"])
