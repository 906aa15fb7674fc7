"""The `stead sup status`, `term` and `unit` commands, which manage the supervisor itself.

The holder is the small parent process of the supervisor and of all services.
"""

from __future__ import annotations

import os
import select
import sys
import time

import click

from depot.role_proof import AWS_STS
from steadlib.cli import declare
from steadlib.cli.console import say, show_fields, show_json, show_lines
from steadlib.cli.invocation import get_remote_host
from steadlib.cli.options import json_option, root_option
from steadlib.errors import UnavailableError
from steadlib.limits import COMMAND_WAIT_S
from steadlib.linux.system_calls import pidfd_open
from steadlib.messages import to_plain
from supervisor.cli.options import (
    choose_root,
    no_wait_option,
    seconds_option,
    send,
    send_when_started,
)
from supervisor.cli.systemd_unit import render_unit
from supervisor.model.messages.supervisor import GetSupervisorStatus, Terminate

# How long to wait for the holder to exit after all services have stopped.
HOLDER_EXIT_TIMEOUT_S = 30.0


@declare.command(
    "sup status",
    "Show the supervisor's version, processes and service count",
    scope="host",
    synonyms="info show ps list ls state",
)
@root_option
@seconds_option(
    "--wait",
    "wait_s",
    "Wait up to SECONDS for the supervisor to start [default: 0].",
    is_local=True,
)
@json_option
def sup_status(root: str | None, wait_s: float | None, as_json: bool) -> None:
    """Show the supervisor's version, processes, service count and unreadable spec files."""
    status = send_when_started(root, GetSupervisorStatus(), wait_s)
    if as_json:
        show_json(status)
        return
    fields = to_plain(status)
    del fields["uses_cgroups"]  # The `containment` field already conveys this.
    fields["aws_calls"] = [
        f"{permission} {count}" for permission, count in status.aws_calls.items()
    ]
    for name in ("at_risk", "aws_calls"):
        if not fields.get(name):
            fields.pop(name, None)
    show_fields(fields, as_json=False)


@declare.command(
    "sup term",
    "Stop the supervisor and all its services",
    scope="host",
    synonyms="stop shutdown kill down halt quit exit terminate end",
)
@root_option
@seconds_option("--wait", "wait_s", "Wait up to SECONDS for all services to stop [default: 120].")
@no_wait_option
@json_option
def term(root: str | None, wait_s: float | None, no_wait: bool, as_json: bool) -> None:
    """Stop all services, then the supervisor and its parent process (the holder)."""
    holder_pid = 0
    if not no_wait and not get_remote_host():  # A process on a remote host cannot be watched.
        holder_pid = send(root, GetSupervisorStatus()).holder_pid
    # Use a pidfd, because the PID can be reused after the holder exits.
    pidfd = pidfd_open(holder_pid) if holder_pid else None
    wait_s = COMMAND_WAIT_S if wait_s is None else wait_s
    stopped = send(root, Terminate(wait_s=0 if no_wait else wait_s)).stopped
    if stopped:
        verb = "stopping" if no_wait else "stopped"
        say(f"{verb} {', '.join(stopped)}")
    else:
        say("no services were running")
    if pidfd is not None and not wait_for_exit(pidfd, HOLDER_EXIT_TIMEOUT_S):
        raise UnavailableError(
            "holder",
            f"process {holder_pid} is still running after {HOLDER_EXIT_TIMEOUT_S:g} s",
            next="check the holder's output on its terminal",
        )
    if as_json:
        show_json({"stopped": stopped})


def wait_for_exit(pidfd: int, timeout_s: float) -> bool:
    """Wait for a process to exit, close the pidfd, and return False on timeout."""
    deadline = time.monotonic() + timeout_s
    poll = select.poll()
    poll.register(pidfd, select.POLLIN)
    try:
        return bool(poll.poll(max(0.0, deadline - time.monotonic()) * 1000))
    finally:
        os.close(pidfd)


@declare.command("sup unit", "Print a systemd unit file", synonyms="systemd service install enable")
@root_option
@click.option(
    "-u", "--url", metavar="URL", help="Depot URL for the supervisor [default: STEAD_DEPOT_URL]."
)
@click.option("--depot", is_flag=True, help="Print the unit file for a depot instead.")
def unit(root: str | None, url: str | None, depot: bool) -> None:
    """Print a systemd unit file for this Stead executable and root directory.

    \b
    Example:
      stead sup unit > /etc/systemd/system/stead.service && systemctl enable --now stead
    """
    root_path = choose_root(root).path
    # Do not resolve symlinks, because an upgrade points the symlink to the new version.
    program = os.path.abspath(sys.argv[0])  # noqa: PTH100
    depot_url = url or os.environ.get("STEAD_DEPOT_URL") or os.environ.get("HAB_BLDR_URL") or ""
    # This token value is not a secret, so it may appear in the unit file.
    token = AWS_STS if os.environ.get("STEAD_TOKEN") == AWS_STS else ""
    show_lines(
        render_unit(
            depot=depot, program=program, root=str(root_path), url=depot_url, token=token
        ).splitlines()
    )
