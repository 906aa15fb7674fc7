"""The `stead why` command, which shows the journal: the supervisor's decisions and reasons."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

import click

from steadlib.cli import declare
from steadlib.cli.console import get_output_width, show_json, show_lines, warn
from steadlib.cli.invocation import get_remote_host
from steadlib.cli.options import json_option, root_option
from steadlib.cli.text_layout import format_value, wrap
from steadlib.errors import ErrorCode, NotFoundError, SteadError
from steadlib.limits import JOURNAL_MAX
from steadlib.spelling import did_you_mean
from supervisor.base import clock
from supervisor.base.control.names import parse_service_name
from supervisor.base.duration import parse_duration, parse_past_time
from supervisor.base.journal import history
from supervisor.base.journal.history import JournalEntry, JournalLine
from supervisor.base.rotating_file import RotatingFile
from supervisor.cli.options import build_wrong_root_hint, choose_root
from supervisor.cli.rollouts.rollout import RESULT_LABELS
from supervisor.cli.status_format import summarize_service
from supervisor.client.sending import send
from supervisor.model.messages.deploy import GetRollout
from supervisor.model.messages.logs import GetJournal
from supervisor.model.messages.service_status import GetStatus
from supervisor.model.settings import Settings

LOG_LINES_MAX: Final = 100_000  # The maximum number of lines that a user can request.
DEFAULT_LINES = 30
CONTINUATION_INDENT = " " * 4  # The indentation of continuation lines.


@declare.command(
    "why",
    "Show the supervisor's decisions about a service and their reasons",
    section=declare.Section.RUN,
    scope="host",
    synonyms="explain reason describe journal",
)
@click.argument("service", required=False)
@root_option
@click.option(
    "--since",
    metavar="SPAN|TIME",
    help="Show entries since this time: 10m, 2h, 3d, or 2026-01-31T03:00 (UTC).",
)
@click.option(
    "-n",
    "--lines",
    type=click.IntRange(min=1),
    default=DEFAULT_LINES,
    metavar="N",
    help=f"Number of most recent lines to show [default: {DEFAULT_LINES}].",
)
@json_option
def why(
    service: str | None, root: str | None, since: str | None, lines: int, as_json: bool
) -> None:
    """Show the supervisor's decisions about a service and the reasons for them.

    Without SERVICE, show the decisions about all services. Entries are listed oldest first, and the
    last line shows the current state. A crash loop is shown once, with the number of repetitions.
    Times are in UTC.

    The command reads the journal from disk, so it also works while the supervisor is down.

    \b
    Examples:
      stead why web
      stead why web --since 2h
    """
    service = parse_service_name(service)[0] if service is not None else None
    path = Settings(root=choose_root(root)).journal
    start_time = parse_since(since, clock.wall()) if since is not None else ""
    if get_remote_host():
        entries, invalid_count = history.parse(fetch_remote_journal(root, service, start_time))
        horizon = ""
    else:
        entries, invalid_count = history.parse(RotatingFile(path, JOURNAL_MAX).read())
        # A timestamp after the horizon was written while the clock was wrong.
        horizon = clock.format_timestamp(clock.latest_plausible_time())
    matching = history.filter_entries(entries, service, since=start_time, horizon=horizon)
    if invalid_count:
        warn(f"{path}: skipped unreadable lines: {invalid_count}")
    if not matching:
        raise _build_no_entries_error(
            entries, service, path, root=root, start_time=start_time, has_since=since is not None
        )
    max_lines = min(lines, LOG_LINES_MAX)
    if as_json:
        show_json([history.entry_to_dict(entry) for entry in matching[-max_lines:]])
        return
    lines_shown = [
        row
        for line in history.collapse_cycles(matching)[-max_lines:]
        for row in format_entry(line, service)
    ]
    if service is not None:
        was_service = any(entry.kind == "service" and entry.subject == service for entry in entries)
        lines_shown += describe_current_state(root, service, was_service=was_service)
    width = get_output_width(include_pipes=True)
    if width is not None:
        lines_shown = [
            wrapped_line
            for line in lines_shown
            for wrapped_line in wrap(line, width, hang=CONTINUATION_INDENT)
        ]
    show_lines(lines_shown)


def _build_no_entries_error(
    entries: Sequence[JournalEntry],
    service: str | None,
    path: Path,
    *,
    root: str | None,
    start_time: str,
    has_since: bool,
) -> NotFoundError:
    """Explain why none of the journal's `entries` matches the command's arguments."""
    subject = "the journal" if service is None else f"decisions about {service}"
    service_names = {entry.subject for entry in entries if entry.kind == "service"}
    if entries:
        cause = f"no entries since {start_time}" if start_time else "no entries"
        if service is not None and service not in service_names:
            cause += did_you_mean(service, service_names)
    else:
        cause = f"{path} is empty"
    advice = "run stead svc status, or use an earlier --since" if has_since else "stead svc status"
    root_hint, advice = build_wrong_root_hint(root, advice)
    return NotFoundError(subject, f"{cause}{root_hint}", next=advice)


def fetch_remote_journal(root: str | None, service: str | None, start_time: str) -> list[bytes]:
    """Fetch the journal lines about a service from a remote host."""
    lines: list[bytes] = []
    send(
        root,
        GetJournal(name=service or "", since=start_time),
        part=lambda part: lines.extend(GetJournal.read_part(part)),
    )
    return lines


def format_entry(line: JournalLine, service: str | None) -> Iterator[str]:
    entry = line.entry
    # A cycle of `line.cycle_length` entries that repeated `line.repetitions` times is shown once.
    if line.repetitions > 1:
        description = "this" if line.cycle_length == 1 else f"the next {line.cycle_length} lines"
        yield (
            f"{entry.at}  {description} occurred {line.repetitions} times since {line.since}; "
            "most recently:"
        )
    subject_prefix = "" if entry.subject == service else f"{entry.subject}: "
    state_prefix = f"{entry.state}: " if entry.state else ""
    yield f"{entry.at}  {subject_prefix}{state_prefix}{format_value(entry.message)}"


def describe_current_state(root: str | None, service: str, *, was_service: bool) -> list[str]:
    """Describe the service's current state, which the journal does not contain.

    If the supervisor cannot be queried, describe that error instead.
    """
    try:
        (row,) = send(root, GetStatus(name=service))
        rollout = None
        if row.group and row.strategy == "rolling":
            rollout = send(root, GetRollout(group=row.group))
    except SteadError as error:
        if error.error_code == ErrorCode.SERVICE_NOT_LOADED and not was_service:
            return []  # The subject is a task of the supervisor, such as `cleanup`.
        return [f"now: {format_value(str(error))}"]
    except ValueError:  # The name refers to a bundle instead of a single service.
        return []
    summaries = [summarize_service(row)]
    if rollout is not None and rollout.is_unfinished:
        summaries.append(
            f"rollout to {rollout.to}: {RESULT_LABELS.get(rollout.result, rollout.result)}: "
            f"{rollout.reason}"
        )
    return [f"now: {format_value(line)}" for line in summaries]


def parse_since(text: str, now: float) -> str:
    """Convert the value of `--since` to a journal timestamp, or raise UsageError.

    Return an empty string if the value is a duration that reaches back before 1970.
    """
    if (parse_duration(text) or 0) > now:
        return ""
    past_time = parse_past_time(text, datetime.fromtimestamp(now, UTC), option="--since")
    return past_time.strftime("%Y-%m-%dT%H:%M:%SZ")
