"""The commands that run a job once, and that interrupt a running job."""

from __future__ import annotations

import secrets
import sys
import time
from typing import Any, Final

import click
from msgspec import UNSET

from hart.runtime.processes import PROCESS_HOOK_PREFIX
from steadlib.cli import declare
from steadlib.cli.console import say, show_error, show_json, show_outcome
from steadlib.cli.invocation import get_remote_host
from steadlib.cli.options import json_option, root_option
from steadlib.cli.sections import seconds_option
from steadlib.errors import SteadError, UnavailableError
from steadlib.limits import HOLDER_REPLY_S, JOB_NO_RESULT
from steadlib.local_socket import is_listening
from supervisor.base.control.names import parse_service_name
from supervisor.cli.load_options import read_load_options
from supervisor.cli.options import choose_root
from supervisor.cli.services.logs import LogPrinter
from supervisor.client.sending import send
from supervisor.model.messages.logs import GetLogs, LogQuery
from supervisor.model.messages.service import RunOnce, RunResult, StopJob
from supervisor.model.settings import Settings
from supervisor.service.logs.query import LogReader, find_logs

# How long `run-once` waits for a crashed supervisor. The holder restarts it within 30 seconds.
SUPERVISOR_OUTAGE_S: Final = 60.0


@declare.command(
    "svc run-once",
    "Run a job once, and return its exit code",
    scope="host",
    synonyms="run once job trigger",
    usage_exit_code=JOB_NO_RESULT,
)  # Stead's own errors share one exit code, so that the other codes are free for the job.
@click.argument("ident", metavar="ORIGIN/NAME")
@click.argument("args", nargs=-1, metavar="[-- ARGS]...")
@click.option("--name", metavar="NAME", help="Name of the job [default: the package name].")
@click.option("--process", metavar="PROCESS", help="Run this job process of a loaded service.")
@seconds_option(
    "--timeout",
    "timeout_s",
    "Stop the job after SECONDS, including the time spent waiting to start [default: no limit].",
    minimum=0.1,
)
@click.option("--channel", metavar="CHANNEL", help="Channel to install from [default: stable].")
@click.option("-u", "--url", metavar="URL", help="Depot URL [default: STEAD_DEPOT_URL].")
@click.option("--group", metavar="GROUP", help="Service group [default: default].")
@click.option(
    "--share-data",
    is_flag=True,
    default=None,
    help=(
        "With --name, allow writes to another service's data directory that the package's symlinks "
        "point to."
    ),
)
@click.option(
    "--bind",
    "binds",
    multiple=True,
    metavar="NAME:SERVICE.GROUP",
    help="Connect a bind to a service group; may be repeated.",
)
@click.option(
    "--requires-ready",
    multiple=True,
    metavar="SERVICE",
    help="Wait until SERVICE on this host is ready before starting; may be repeated.",
)
@root_option
@json_option
def run_once(
    ident: str,
    args: tuple[str, ...],
    root: str | None,
    process: str | None,
    timeout_s: float | None,
    *,
    as_json: bool,
    **options: Any,
) -> None:
    """Run a package's run hook once, print its output, and exit with its exit code.

    ARGS are passed to the hook as "$@". The package is installed and configured like a service. Its
    init hook runs first, it runs as the service user, and its output is logged (see `stead svc logs
    NAME`). To run a job that is already loaded with a schedule, give only its NAME. The job keeps
    running if you interrupt this command.

    \b
    The exit code is the job's own, 128+N if it was killed by signal N, or one of:
      124  the job was stopped by --timeout
      125  Stead failed, the command line is invalid, or the job's exit code is unknown
      126  the job did not run: its init hook failed, it could not start, or it was stopped first

    \b
    Examples:
      stead svc run-once acme/migrate --timeout 600 -- up 42
      stead svc run-once acme/web --name web-check --bind db:postgres.default
      stead svc run-once invoices --process nightly
    """
    try:
        # A loaded job may be given as NAME or NAME.GROUP.
        ident = ident if "/" in ident else parse_service_name(ident)[0]
        request = RunOnce(
            ident=ident,
            id=secrets.token_hex(8),
            args=list(args),
            options=read_load_options(options),
            process=process or "",
            timeout_s=timeout_s or 0,
        )
        result = send_with_retries(root, request)
    except SteadError as error:
        show_error(error)
        sys.exit(JOB_NO_RESULT)
    if as_json:
        show_json(result)
    else:
        label = result.service
        logs_command = f"stead svc logs {result.service}"
        if result.process:
            label += f".{result.process}"
            logs_command += f" --process {result.process}"
        was_shown = show_output(root, result)
        logs_hint = "" if was_shown else f"; its output: {logs_command}"
        say(f"{label}: {result.outcome}: {result.because}{logs_hint}")
    sys.exit(result.exit_code)


@declare.command(
    "svc stop-job", "Interrupt a service's running jobs", scope="host", synonyms="cancel abort"
)
@click.argument("name", metavar="SERVICE")
@click.option(
    "--process", default="", metavar="PROCESS", help="Interrupt only this job [default: all]."
)
@root_option
@json_option
def stop_job(name: str, process: str, root: str | None, *, as_json: bool) -> None:
    """Stop the current run of a job that hangs. The service and the job's schedule continue.

    An interrupted run is not repeated, and the status reports it until the job has run again.

    Example:  stead --on web1 svc stop-job invoices --process nightly
    """
    service = parse_service_name(name)[0]
    stopped = send(root, StopJob(name=service, process=process))
    outcome = f"interrupted {', '.join(stopped)}" if stopped else "no such job is running"
    show_outcome({"service": service, "stopped": stopped}, outcome, as_json=as_json)


def show_output(root: str | None, result: RunResult) -> bool:
    """Print the job's output without timestamps.

    Return False if the output cannot be located or read.
    """
    name, since = result.service, result.output_since
    if since is None or since is UNSET:
        return False
    hook = PROCESS_HOOK_PREFIX + result.process if result.process else None
    query = LogQuery(hook=hook, since=since)
    printer = LogPrinter(name, query, as_json=False, hide_timestamps=True)
    try:
        if get_remote_host():
            send(root, GetLogs(name=name, query=query), part=printer.write_part)
            return True
        logs, _ = find_logs(choose_root(root).service(name) / "logs", query)
        if logs:
            for block in LogReader(logs, query).blocks():
                printer.write(block.lines)
    except SteadError:
        return False
    return True


def send_with_retries(root: str | None, request: RunOnce) -> RunResult:
    """Send the request and return its result, retrying if the supervisor restarts.

    The holder restarts a supervisor that crashes. Retrying is safe because the run ID makes the
    request idempotent.
    """
    holder_socket = Settings(root=choose_root(root)).holder_socket
    name = request.options.name or request.ident.split("/")[-1]
    # The deadline is set only at the first outage, so that a crash-looping supervisor cannot block
    # this command forever.
    deadline = None
    while True:
        try:
            return send(root, request)
        except KeyboardInterrupt:
            say(
                f"interrupted; the job continues: stead svc status {name}; to stop it: "
                f"stead svc stop {name}"
            )
            raise
        except UnavailableError as error:
            now = time.monotonic()
            # If the holder is running, it will restart the supervisor.
            has_holder = deadline is not None or is_listening(holder_socket, HOLDER_REPLY_S)
            is_expired = deadline is not None and now > deadline
            is_connection_lost = error.data.get("lost")
            if not is_connection_lost or not has_holder or is_expired:
                raise
            deadline = deadline or now + SUPERVISOR_OUTAGE_S
            time.sleep(0.2)
