"""The `stead sup status`, `term`, `unit` and `install` commands, which manage the supervisor."""

from __future__ import annotations

import os
import select
import sys
import time
from collections.abc import Sequence
from pathlib import Path

import click

from depot.role_proof import AWS_STS
from steadlib.cli import declare
from steadlib.cli.console import say, show_fields, show_json, show_lines, show_outcome
from steadlib.cli.invocation import get_remote_host
from steadlib.cli.options import json_option, root_option
from steadlib.cli.sections import seconds_option
from steadlib.errors import ConflictError, DeniedError, UnavailableError, UsageError
from steadlib.limits import COMMAND_WAIT_S
from steadlib.linux.system_calls import pidfd_open
from steadlib.messages import to_plain
from supervisor.cli.options import choose_root, no_wait_option
from supervisor.client.sending import send, send_when_started
from supervisor.model.messages.supervisor import GetSupervisorStatus, Terminate
from supervisor.systemd.host_setup import SYSTEM, find_unit, run_system_command, set_up_host
from supervisor.systemd.systemd_unit import (
    adapt_to_selinux,
    find_unit_program,
    find_unit_root,
    render_unit,
    replace_program,
)

# How long to wait for the holder to exit after all services have stopped.
HOLDER_EXIT_TIMEOUT_S = 30.0
# How long `sup install` waits for the supervisor to respond.
START_TIMEOUT_S = 90.0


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
    del fields["supports_isolation"]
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
    no_wait = no_wait or wait_s == 0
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


url_option = click.option(
    "-u", "--url", metavar="URL", help="Depot URL for the supervisor [default: STEAD_DEPOT_URL]."
)


@declare.command("sup unit", "Print a systemd unit file", synonyms="systemd service")
@root_option
@url_option
@click.option("--depot", is_flag=True, help="Print the unit file for a depot instead.")
def unit(root: str | None, url: str | None, depot: bool) -> None:
    """Print a systemd unit file for this Stead executable and root directory.

    To install and start the supervisor's unit, use `stead sup install`.

    \b
    Example:
      stead sup unit --depot > /etc/systemd/system/stead-depot.service
    """
    text = render_own_unit(root, url, depot=depot)
    if SYSTEM.has_selinux:
        text = adapt_to_selinux(text)
    show_lines(text.splitlines())


def get_own_program() -> str:
    # Do not resolve symlinks, because an upgrade points the symlink to the new version.
    return os.path.abspath(sys.argv[0])  # noqa: PTH100


def render_own_unit(
    root: str | None, url: str | None, *, depot: bool = False, options: Sequence[str] = ()
) -> str:
    depot_url = url or os.environ.get("STEAD_DEPOT_URL") or os.environ.get("HAB_BLDR_URL") or ""
    # This token value is not a secret, so it may appear in the unit file.
    token = AWS_STS if os.environ.get("STEAD_TOKEN") == AWS_STS else ""
    return render_unit(
        depot=depot,
        program=get_own_program(),
        root=str(choose_root(root).path),
        url=depot_url,
        token=token,
        options=options,
    )


@declare.command(
    "sup install",
    "Set up this host and start the supervisor with systemd",
    needs_linux=True,
    synonyms="enable setup",
)
@root_option
@url_option
@click.option("--force", is_flag=True, help="Replace an existing unit and its options.")
@json_option
@click.argument("options", nargs=-1, metavar="[-- OPTIONS OF stead sup run]")
def install(
    root: str | None, url: str | None, options: tuple[str, ...], *, force: bool, as_json: bool
) -> None:
    """Create the service user and the systemd unit, and start the supervisor.

    The command also keeps needrestart from restarting the services, and adapts the unit to SELinux.
    Without options, an existing unit keeps its settings and only gets this executable's path. A
    running supervisor is not restarted.

    \b
    Examples:
      sudo stead sup install --url https://depot.example.org
      sudo stead sup install --force -- --ring prod --peer 10.0.0.1
    """
    require_root_user("stead sup install")
    if not SYSTEM.locate("/run/systemd/system").is_dir():
        raise UsageError("this host", "does not run systemd", next="stead sup run")
    check_run_options(options)
    text = render_own_unit(root, url, options=options)
    unit_path = find_unit(SYSTEM)
    had_unit = unit_path.exists()
    if had_unit and not force:
        old_text = unit_path.read_text()
        if (root or url or options) and replace_program(old_text, get_own_program()) != text:
            raise ConflictError(
                str(unit_path),
                "already exists with other settings",
                next="edit the file, or replace it by adding --force",
            )
        text = update_program(old_text)
    is_changed = set_up_host(text, SYSTEM)
    run_system_command("systemctl", "enable", "--now", "stead")
    try:
        root_path = str(find_unit_root(text) or choose_root(root).path)
        status = send_when_started(root_path, GetSupervisorStatus(), START_TIMEOUT_S)
    except UnavailableError as error:
        error.next = "journalctl -u stead -n 50"
        raise
    message = f"the supervisor {status.version} is running"
    if had_unit and is_changed:
        message += "; the unit has changed, and applies from its next start"
    outcome = {"unit": str(find_unit(SYSTEM)), "changed": is_changed, "version": status.version}
    show_outcome(outcome, message, as_json=as_json)


def check_run_options(options: Sequence[str]) -> None:
    """Reject options with which `stead sup run` would fail, possibly only at the next boot."""
    from supervisor.cli.host.sup_run import (
        run,
    )  # The other commands in this module start faster without.

    try:
        run.make_context("stead sup run", list(options))
    except click.UsageError as error:
        raise UsageError(
            "the options of stead sup run", error.format_message(), next="stead sup run --help"
        ) from None


def update_program(unit_text: str) -> str:
    """Let a unit start this executable, unless it starts a link to it or a user's wrapper."""
    program = Path(find_unit_program(unit_text))
    if program.name != "stead" or program.resolve() == Path(get_own_program()).resolve():
        return unit_text
    return replace_program(unit_text, get_own_program())


def require_root_user(command: str) -> None:
    if os.geteuid() != 0:
        raise DeniedError(command, "must run as root", next="run the command again with sudo")
