"""The `stead svc load`, `unload`, `start`, `stop` and `restart` commands.

When given several names, a command attempts all of them, prints each result, and exits with the
highest exit code. With `--json`, the output is an object for a single name and a list for several
names. The list contains an error entry for each name that failed.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from contextlib import nullcontext
from functools import partial
from typing import Any, Final

import click
from msgspec import structs

from hart.cli.local_build_hint import suggest_local_install
from steadlib.cli import declare
from steadlib.cli.console import show_error, show_json, show_outcome, warn
from steadlib.cli.invocation import get_remote_host
from steadlib.cli.options import json_option, root_option
from steadlib.cli.sections import COMMON_SECTION, OTHER_SECTION, SECONDS, option, seconds_option
from steadlib.errors import ErrorCode, SteadError, UnavailableError, UsageError
from steadlib.limits import COMMAND_WAIT_S
from supervisor.cli.backing_services.services import load_needs
from supervisor.cli.backing_services.values import load_with_required_values
from supervisor.cli.load_options import load_options, read_load_options
from supervisor.cli.options import choose_root, no_wait_option
from supervisor.cli.services.svc_status import FailedName
from supervisor.client.sending import require_supported_supervisor, send
from supervisor.model.messages.service import (
    AbsentService,
    LoadService,
    RestartService,
    ServiceResult,
    StartService,
    StateChange,
    StopService,
    UnloadService,
)
from supervisor.model.messages.service_status import ServiceRow
from supervisor.model.messages.supervisor import GetSupervisorStatus

# After `stead sup run &`, the supervisor appears to be stopped until its holder has taken the lock.
LAUNCH_GRACE_S: Final = 3.0
POLL_INTERVAL_S: Final = 0.1

names_argument = click.argument("name", nargs=-1, required=True, metavar="NAME...")
wait_option = seconds_option(
    "--wait", "wait_s", "Wait up to SECONDS for the operation to complete [default: 120]."
)
timeout_option = seconds_option(
    "--shutdown-timeout",
    "shutdown_timeout_s",
    "Time between the stop signal and SIGKILL, for this command only [default: "
    "the service's setting].",
)


@declare.command(
    "svc load",
    "Load a service: install, start and supervise it",
    scope="host",
    synonyms="add create new install enable register deploy",
    last_section=OTHER_SECTION,
)
@click.argument("ident", metavar="ORIGIN/NAME")
@option(
    COMMON_SECTION,
    "--wait",
    "wait_s",
    **SECONDS,
    help="Wait up to SECONDS for the service to start, then check that it stays healthy "
    "[default: 0, do not wait].",
)
@option(
    COMMON_SECTION,
    "--no-wait",
    is_flag=True,
    help="Return once the service is loaded, without waiting for it to become ready (the default).",
)
@option(
    COMMON_SECTION,
    "-f",
    "--force",
    is_flag=True,
    help="Reconfigure a service that is already loaded. Omitted options keep their values.",
)
@option(
    COMMON_SECTION,
    "--with-needs",
    is_flag=True,
    help=(
        "Also load the backing services that the package needs, such as a database, and bind to "
        "them."
    ),
)
@option(
    COMMON_SECTION,
    "--share-with",
    multiple=True,
    metavar="HOST",
    help=(
        "With --with-needs, let the service on HOST use the same backing services; may be repeated."
    ),
)
@load_options
@root_option
@json_option
def load(
    ident: str,
    root: str | None,
    force: bool,
    wait_s: float | None,
    no_wait: bool,
    with_needs: bool,
    share_with: tuple[str, ...],
    as_json: bool,
    **options: Any,
) -> None:
    """Install a package, start it as a service, and keep it running across reboots.

    \b
    Examples:
      stead svc load core/redis
      stead svc load me/shop --with-needs --wait 60
      stead svc load me/web --bind redis:redis.default --strategy at-once --wait 30
      stead svc load me/web --force --hook-timeout init=3600
    """
    if share_with and not with_needs:
        raise UsageError("--share-with", "requires --with-needs", next="add --with-needs")
    request = LoadService(
        ident=ident,
        options=read_load_options(options),
        force=force,
        wait_s=0 if no_wait else wait_s or 0,
        awaits_outcome=True,
    )
    if request.wait_s and not get_remote_host():
        request = structs.replace(request, wait_s=wait_for_supervisor(root, request.wait_s))
    require_supported_supervisor(root)
    with nullcontext() if get_remote_host() else suggest_local_install(ident, choose_root(root)):
        row = load_service(
            root, request, with_needs=with_needs, share_with=share_with, may_prompt=not as_json
        )
    show_row(row, as_json=as_json)
    if isinstance(row, ServiceRow) and row.data and not as_json:
        # `row.data` is a notice about the service's data directory.
        warn(f"{row.service} {row.data}")


def wait_for_supervisor(root: str | None, wait_s: float) -> float:
    """Wait for a supervisor that is starting, and return the remainder of `wait_s`.

    The remainder is never 0, which would report success without waiting for the service.
    """
    timeouts_s: dict[str, float] = {
        ErrorCode.SUPERVISOR_RESTARTING: wait_s,
        ErrorCode.SUPERVISOR_NOT_RUNNING: min(wait_s, LAUNCH_GRACE_S),
    }
    began = time.monotonic()
    elapsed_s = 0.0
    while True:
        try:
            send(root, GetSupervisorStatus())
        except UnavailableError as error:
            if elapsed_s >= timeouts_s.get(error.error_code, 0):
                raise
        else:
            return max(round(wait_s - elapsed_s, 1), POLL_INTERVAL_S)
        time.sleep(POLL_INTERVAL_S)
        elapsed_s = time.monotonic() - began


def load_service(
    root: str | None,
    request: LoadService,
    *,
    with_needs: bool = False,
    share_with: Sequence[str] = (),
    may_prompt: bool = False,
) -> ServiceResult:
    """Load a service after providing its missing dependencies and settings.

    Args:
        with_needs: Load and bind the services that it needs, and generate its own secrets.
        share_with: Other hosts that may use those services.
        may_prompt: Prompt for missing configuration values if there is a terminal.
    """
    if with_needs:
        request = structs.replace(
            request,
            options=load_needs(root, request.ident, request.options, share_with),
            force=True,
        )
    return load_with_required_values(
        root, lambda: send(root, request), generate=with_needs, may_prompt=may_prompt
    )


def state_options[F: Callable[..., Any]](function: F) -> F:
    """Add the parameters of a command that changes the state of services."""
    return names_argument(root_option(wait_option(no_wait_option(json_option(function)))))


@declare.command(
    "svc unload",
    "Stop services and unload them",
    scope="host",
    synonyms="rm remove delete del uninstall disable forget",
    top_level_synonyms="unload remove rm delete",
)
@timeout_option
@state_options
def unload(
    name: tuple[str, ...],
    root: str | None,
    wait_s: float | None,
    no_wait: bool,
    as_json: bool,
    shutdown_timeout_s: float | None,
) -> int:
    """Stop and unload services. Their data and logs are kept."""
    return change_services(
        UnloadService,
        name,
        root,
        as_json=as_json,
        wait_s=0 if no_wait else wait_s,
        timeout_s=shutdown_timeout_s,
    )


@declare.command(
    "svc start",
    "Start loaded services",
    scope="host",
    synonyms="up resume",
    top_level_synonyms="start",
)
@state_options
def start(
    name: tuple[str, ...], root: str | None, wait_s: float | None, no_wait: bool, as_json: bool
) -> int:
    """Start loaded services, and wait until they have stayed healthy."""
    return change_services(
        StartService, name, root, as_json=as_json, wait_s=0 if no_wait else wait_s
    )


@declare.command(
    "svc stop",
    "Stop loaded services",
    scope="host",
    synonyms="down halt kill pause term",
    top_level_synonyms="stop kill",
)
@timeout_option
@state_options
def stop(
    name: tuple[str, ...],
    root: str | None,
    wait_s: float | None,
    no_wait: bool,
    as_json: bool,
    shutdown_timeout_s: float | None,
) -> int:
    """Stop loaded services, and wait until they are down.

    The services remain loaded, and they stay stopped even after a reboot.
    """
    return change_services(
        StopService,
        name,
        root,
        as_json=as_json,
        wait_s=0 if no_wait else wait_s,
        timeout_s=shutdown_timeout_s,
    )


@declare.command(
    "svc restart",
    "Restart services without changing their release",
    scope="host",
    synonyms="bounce cycle reload",
    top_level_synonyms="restart reload",
)
@timeout_option
@click.option(
    "--in-turn",
    is_flag=True,
    help="Respect the group's --max-unavailable and --min-healthy-time. --on all implies this.",
)
@state_options
def restart(
    in_turn: bool,
    name: tuple[str, ...],
    root: str | None,
    wait_s: float | None,
    no_wait: bool,
    as_json: bool,
    shutdown_timeout_s: float | None,
) -> int:
    """Restart running services on this host without changing their release.

    The services are drained, stopped and started one at a time. The command waits until each has
    stayed healthy.

    \b
    Examples:
      stead svc restart web
      stead svc restart web-a web-b --wait 60
      stead --on all svc restart web
    """
    return change_services(
        partial(RestartService, in_turn=in_turn),
        name,
        root,
        as_json=as_json,
        wait_s=0 if no_wait else wait_s,
        timeout_s=shutdown_timeout_s,
    )


def change_services(
    build_request: Callable[..., StateChange],
    names: tuple[str, ...],
    root: str | None,
    *,
    as_json: bool,
    wait_s: float | None,
    timeout_s: float | None = None,
) -> int:
    """Send a state change for each service in order, and return the highest exit code."""
    wait_s = COMMAND_WAIT_S if wait_s is None else wait_s
    requests = [
        build_request(name=name, wait_s=wait_s, shutdown_timeout_s=timeout_s, awaits_outcome=True)
        for name in dict.fromkeys(names)
    ]
    if len(requests) == 1:
        show_row(send(root, requests[0]), as_json=as_json)
        return 0
    results: list[ServiceResult | FailedName] = []
    exit_code = 0
    for request in requests:
        try:
            row = send(root, request)
        except SteadError as error:
            is_timeout = error.error_code == ErrorCode.CHANGE_UNCONFIRMED
            if not results and isinstance(error, UnavailableError) and not is_timeout:
                raise  # The supervisor is unreachable, so every request would fail in the same way.
            show_error(error)
            exit_code = max(exit_code, error.exit_code)
            results.append(FailedName.from_error(request.name, error))
        else:
            results.append(row)
            if not as_json:
                show_row(row, as_json=False)
    if as_json:
        show_json(results)
    return exit_code


def show_row(row: ServiceResult, *, as_json: bool) -> None:
    """Print the state of a service after a command, with the reason."""
    reason = "" if isinstance(row, AbsentService) else row.because
    show_outcome(row, ": ".join(filter(None, (row.service, row.state, reason))), as_json=as_json)
