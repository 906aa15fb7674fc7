"""Run a `stead` command on a host, attached to this machine's terminal."""

from __future__ import annotations

from collections.abc import Sequence

from stead.environments import with_caller
from stead.hosts.options import show_equivalent_command
from stead.hosts.preflight import PROGRAM
from stead.hosts.ssh import Ssh


def format_exec_command(service: str, command: Sequence[str], *, is_plain: bool) -> list[str]:
    return ["svc", "exec", *(["--plain"] if is_plain else []), service, *command]


def run_attached(
    ssh: Ssh, arguments: Sequence[str], environment: str, application: str = ""
) -> int:
    """Run a command, whose advice then leads to `environment`, and return its exit code.

    With a project's `application`, the advice names the project's commands.
    """
    show_equivalent_command(arguments, ssh.shown_name)
    return ssh.run_attached(with_caller([PROGRAM, *arguments], environment, application))
