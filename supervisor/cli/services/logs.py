"""The `stead svc logs` command, which shows the output of a service and its hooks.

The command reads the log files directly, so it works without a running supervisor.
"""

from __future__ import annotations

import time
from contextlib import suppress
from datetime import datetime
from typing import Final

import click

from hart.runtime.processes import PROCESS_HOOK_PREFIX
from steadlib.cli import declare
from steadlib.cli.console import get_encoding, standard_output
from steadlib.cli.invocation import get_remote_host
from steadlib.cli.options import json_option, root_option
from steadlib.cli.text_layout import SafeOutputDecoder, escape_document
from steadlib.errors import NotFoundError, SteadError, UsageError
from steadlib.spelling import did_you_mean
from supervisor.base.control.names import parse_service_name
from supervisor.base.duration import parse_period
from supervisor.cli.options import build_wrong_root_hint, choose_root
from supervisor.cli.status_format import describe_state_reason
from supervisor.client.sending import send
from supervisor.model.messages.logs import GetLogs, LogQuery
from supervisor.model.messages.service_status import GetStatus
from supervisor.model.settings import Settings
from supervisor.service.logs.line import LogLine, format_as_json, format_as_text
from supervisor.service.logs.query import (
    LogReader,
    Logs,
    build_missing_log_error,
    find_logs,
    select_named_process,
)
from supervisor.service.logs.reader import FOLLOW_POLL_S, strip_timestamp

LOG_LINES: Final = 50  # The number of lines shown by default.


@declare.command(
    "svc logs",
    "Show the logs of a service and of its hooks",
    scope="host",
    synonyms="log tail output journal",
    top_level_synonyms="log tail journalctl",
)
@click.argument("name")
@root_option
@click.option(
    "-n",
    "--lines",
    type=click.IntRange(min=0),
    default=None,
    metavar="N",
    help="Number of most recent lines to show [default: 50, or all with --since or --until].",
)
@click.option(
    "-f", "--follow", is_flag=True, help="Follow the log and print new lines as they are written."
)
@click.option(
    "--hook", metavar="HOOK", help="Show the log of this hook instead of the service's output."
)
@click.option("--process", metavar="NAME", help="Show only the output of this additional process.")
@click.option(
    "--failed", is_flag=True, help="Show the output and exit status of the last failed start."
)
@click.option(
    "--all",
    "every",
    is_flag=True,
    help="Show the output of the service and its hooks in chronological order.",
)
@click.option(
    "--since",
    metavar="TIME",
    help="Show lines since this time: 10m, 2h30m, 3d (ago), 2026-01-31 or 2026-01-31T23:00 (UTC).",
)
@click.option("--until", metavar="TIME", help="Show lines up to this time.")
@json_option
def logs(
    name: str,
    root: str | None,
    lines: int | None,
    follow: bool,
    hook: str | None,
    process: str | None,
    failed: bool,
    every: bool,
    since: str | None,
    until: str | None,
    as_json: bool,
) -> None:
    """Show the log of a service, including rotated files.

    The lines of workers and other additional processes begin with process-NAME. To see only the
    main process, use --hook run. This command also works while the supervisor is down.

    With --json, each line is printed as an object with the keys at, service, stream ("run" or the
    name of a hook) and text. A line that is itself a JSON object has the key data instead of text.

    \b
    Examples:
      stead svc logs web -f
      stead svc logs web --all --since 10m
      stead svc logs web --hook init -n 200
      stead svc logs web --process worker -f
    """
    query = build_query(
        lines=lines,
        follow=follow,
        process=process,
        failed=failed,
        since=since,
        until=until,
        hook=hook,
        every=every,
    )
    service, suffix = parse_service_name(name)
    printer = LogPrinter(service, query, as_json=as_json)
    if get_remote_host():
        send(root, GetLogs(name=name, query=query), part=printer.write_part)
        return
    query = select_named_process(choose_root(root).service(service), suffix, query)
    log_files = require_logs(root, service, query)
    for block in LogReader(log_files, query, whole_lines=as_json).blocks():
        if block.lines:
            printer.write(block.lines, whole=block.has_whole_lines)
        else:
            time.sleep(FOLLOW_POLL_S)


def build_query(
    *,
    lines: int | None,
    follow: bool,
    process: str | None,
    failed: bool,
    since: str | None,
    until: str | None = None,
    hook: str | None = None,
    every: bool = False,
) -> LogQuery:
    """Build a log query from the command's options, or raise UsageError if they conflict."""
    if process is not None and hook is not None:
        raise UsageError("--process", "cannot be combined with --hook", next="omit one of them")
    # The output of an additional process is logged like that of a hook, under a prefixed name.
    hook = PROCESS_HOOK_PREFIX + process if process else hook
    if hook is not None and every:
        raise UsageError("--all", "includes all hooks", next="omit --hook")
    incompatible = {
        "--process": process is not None,
        "--hook": hook is not None,
        "--all": every,
        "--follow": follow,
    }
    conflicting_option = next((option for option, is_set in incompatible.items() if is_set), "")
    if failed and conflicting_option:
        raise UsageError(
            "--failed",
            "shows whichever process failed last, and cannot be combined with "
            f"{conflicting_option}",
            next=f"omit {conflicting_option}",
        )
    if follow and until is not None:
        raise UsageError("--until", "cannot be combined with --follow", next="omit one of them")
    now = datetime.now().astimezone()  # noqa: TID251  A command uses the real clock.
    begin, end = parse_period(since, until, now)
    max_lines = LOG_LINES if lines is None and since is None and until is None else lines
    return LogQuery(
        hook="failed" if failed else hook,
        every=every,
        most=max_lines,
        since=begin.timestamp() if begin else None,
        until=end.timestamp() if end else None,
        follow=follow,
        with_processes=hook is None and not failed,
    )


def require_logs(root: str | None, service: str, query: LogQuery) -> Logs:
    """Return the logs that match the query.

    If there are none, raise a NotFoundError that explains why and lists the available logs.
    """
    matching, available = find_logs(choose_root(root).service(service) / "logs", query)
    if matching:
        return matching
    service_names = list_service_names(root)
    if not available and service not in service_names:
        root_hint, advice = build_wrong_root_hint(root, "stead svc status")
        raise NotFoundError(
            f"service {service}",
            f"is not loaded, and has no logs{did_you_mean(service, service_names)}{root_hint}",
            next=advice,
        )
    raise build_missing_log_error(
        service, query.hook, available, lambda: explain_missing_output(root, service)
    )


def list_service_names(root: str | None) -> set[str]:
    """Return the names of all services that are or were loaded on this host."""
    stead_root = choose_root(root)
    service_names: set[str] = set()
    for directory, suffix in (
        (Settings(root=stead_root).specs_dir, ".spec"),
        (stead_root.path / "svc", ""),
    ):
        with suppress(OSError):
            service_names |= {
                path.name.removesuffix(suffix)
                for path in directory.iterdir()
                if path.name.endswith(suffix)
            }
    return service_names


def explain_missing_output(root: str | None, service: str) -> str:
    """Describe a service's current state, to explain why it has no output."""
    try:
        (row,) = send(root, GetStatus(name=service))
    except (SteadError, ValueError) as error:
        return str(error)
    return f"it is {row.state}: {describe_state_reason(row)}"


class LogPrinter:
    """A printer for the log lines of one service.

    The query decides which lines include their stream name. If `hide_timestamps` is true,
    timestamps are omitted.
    """

    def __init__(
        self, service: str, query: LogQuery, *, as_json: bool, hide_timestamps: bool = False
    ) -> None:
        self._service = service
        self._query = query
        self._as_json = as_json
        self._hide_timestamps = hide_timestamps
        self._decoder = SafeOutputDecoder()

    def write_part(self, part: object) -> None:
        """Write lines that a supervisor has streamed."""
        self.write([LogLine(line.at, line.stream, line.raw) for line in GetLogs.read_part(part)])

    def write(self, lines: list[LogLine], *, whole: bool = True) -> None:
        """Write log lines to standard output.

        `whole` is false if the lines are unparsed chunks of the file, which are written unchanged.
        Control characters are filtered on a terminal, because the service's remote clients may have
        injected them. Piped output is not filtered.
        """
        with standard_output() as out:
            encoding = get_encoding(out)
            to_terminal = out.isatty()
            for line in lines:
                if self._as_json:
                    out.write(escape_document(format_as_json(line, self._service), encoding) + "\n")
                    continue
                if self._hide_timestamps:
                    raw = strip_timestamp(line.raw)
                elif whole:
                    raw = format_as_text(line, with_stream=self._query.labels(line.stream))
                else:
                    raw = line.raw
                if to_terminal:
                    out.write(self._decoder.feed(raw))
                else:
                    out.buffer.write(raw)
