"""Evaluate and format the rows of `stead svc status`.

In JSON keys, "because" is the reason for a state, and "why" is the list of the supervisor's recent
decisions.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from datetime import datetime
from typing import Any, Final

from msgspec import UNSET, structs

from steadlib.cli.console import BOLD, DIM, RED, YELLOW, wrap_output
from steadlib.cli.duration import format_duration
from steadlib.cli.text_layout import display_width, format_value, measure_columns
from steadlib.messages import to_plain
from supervisor.base.journal.history import JournalEntry, JournalLine, collapse_cycles
from supervisor.model.lifecycle.events import BACKOFF_STATES
from supervisor.model.messages.service_status import INVALID_SPEC, ServiceRow
from supervisor.model.service_level import StatusLevel, get_service_level
from supervisor.model.verdict import ServiceVerdict, judge_main_process, judge_process, label_state

# The columns of piped output, which scripts may parse.
PIPED_COLUMNS: Final = (
    "service",
    "release",
    "desired",
    "state",
    "ready",
    "health",
    "since",
    "pid",
    "restarts",
    "because",
)


class TableRow(ServiceRow, kw_only=True):
    """A service or one of its processes in a table, which may cover several hosts."""

    # The host's label, which includes the member ID if two hosts have the same name.
    host: str = ""
    host_name: str = ""
    parent: str = ""  # The service to which the process belongs.
    process: str = ""

    @classmethod
    def from_service(cls, row: ServiceRow) -> TableRow:
        return cls(**structs.asdict(row))


def describe_problems(rows: Sequence[ServiceRow]) -> list[str]:
    """Return one line for each service that has a problem.

    A service has a problem if it should be running but is not ready and healthy, or if one of its
    releases is quarantined.
    """
    table_rows = add_process_rows(rows, "{service}, process {process}")
    return [
        f"{format_service_label(row)}: {'; '.join(iter_reasons(row))}"
        for row in table_rows
        if get_service_level(row) < StatusLevel.NOTICE
    ]


# The status table for terminals.

TITLES: Final = ("service", "state", "since", "pid", "release")
# The minimum terminal width at which the table distinguishes releases of the same version.
MIN_WIDTH_FOR_RELEASES: Final = 80
COLUMN_GAP: Final = "  "
INDENT: Final = "    "
COLORS: Final = {StatusLevel.FAILED: RED, StatusLevel.PENDING: YELLOW, StatusLevel.STOPPED: DIM}
Paint = Callable[[str, str], str]  # A function that applies a color to a text.


def format_status_table(
    rows: Sequence[ServiceRow], width: int, now: float, paint: Paint
) -> list[str]:
    """Format the status table, listing problems first and the reasons below each row.

    The columns are the same at every width. On a narrow terminal, release names are shortened and a
    long service name is put on a line of its own.
    """
    services = sorted(
        map(TableRow.from_service, rows),
        key=lambda row: (get_service_level(row), row.service, row.host),
    )
    table_rows = add_process_rows(services, "  {process}")
    # Rows have a host only if the table covers several hosts.
    has_host_column = any(row.host for row in table_rows)
    titles = (*TITLES[:2], "host", *TITLES[2:]) if has_host_column else TITLES
    shared_notices = find_shared_notices(table_rows)
    row_cells, widths = _fit_columns(table_rows, titles, width, now, with_host=has_host_column)
    name_width, state_width, *other_widths = widths
    header_cells = [
        paint(title, BOLD) + " " * (size - len(title))
        for title, size in zip(titles, widths, strict=True)
    ]
    lines = [COLUMN_GAP.join(header_cells).rstrip()]
    for row, (name, state, *rest) in zip(table_rows, row_cells, strict=True):
        if display_width(name) > name_width:
            lines.append(name)
            name = ""
        color = COLORS.get(get_service_level(row))
        painted = paint(state, color) if color else state
        cells = [pad(name, name_width), painted + " " * (state_width - display_width(state))]
        cells += [pad(cell, size) for cell, size in zip(rest, other_widths, strict=True)]
        lines.append(COLUMN_GAP.join(cells).rstrip())
        for reason in iter_reasons(row):
            if reason not in shared_notices:
                lines += wrap_output(format_value(reason), width, indent=INDENT, hang=INDENT + "  ")
    for notice, names in shared_notices.items():
        lines += wrap_output(format_value(f"{notice}: {', '.join(names)}"), width, hang=INDENT)
    return [*lines, *suggest_next_commands(table_rows)]


def _fit_columns(
    rows: Sequence[TableRow], titles: Sequence[str], width: int, now: float, *, with_host: bool
) -> tuple[list[list[str]], list[int]]:
    """Return the cells of each row and the width of each column for a terminal of this width."""
    # Use the most detailed release format with which the table fits. `str` keeps the whole ident.
    release_formats: tuple[Callable[[str], str], ...]
    if width >= MIN_WIDTH_FOR_RELEASES:
        release_formats = (str, format_version_and_release, format_version_and_short_release)
    else:
        release_formats = (str, strip_release, get_version)
    gaps_width = len(COLUMN_GAP) * (len(titles) - 1)
    for format_release in release_formats:
        row_cells = [_format_cells(row, now, format_release, with_host=with_host) for row in rows]
        widths = measure_columns([titles, *row_cells])
        if sum(widths) + gaps_width <= width:
            break
    # The name column shrinks to the remaining space, but never below the width of its title.
    space_for_names = width - sum(widths[1:]) - gaps_width
    widths[0] = max(len(titles[0]), min(widths[0], space_for_names))
    return row_cells, widths


def _format_cells(
    row: TableRow, now: float, format_release: Callable[[str], str], *, with_host: bool
) -> list[str]:
    cells = [format_value(row.service), get_display_state(row)]
    if with_host:
        cells.append(format_value(row.host))
    cells += [
        format_state_age(row, now),
        format_value(row.pid),
        format_release(format_value(row.release)),
    ]
    return cells


def add_process_rows(rows: Sequence[ServiceRow], name_format: str) -> list[TableRow]:
    """Return a row for each service, followed by rows for its additional processes.

    `name_format` is the format string for the names of the process rows.
    """
    table = []
    for service in map(TableRow.from_service, rows):
        table.append(service)
        for process in service.processes or ():
            row = TableRow.from_service(service.for_process(process))
            row.service = name_format.format(service=service.service, process=process.process)
            row.host, row.host_name = service.host, service.host_name
            row.parent, row.process = service.service, process.process
            table.append(row)
    return table


def describe_processes(service: ServiceRow, now: float) -> list[str]:
    """Describe the additional processes of a service."""
    lines = []
    for row in map(service.for_process, service.processes or ()):
        pid = f", process {row.pid}" if row.pid else ""
        restarts = f", {row.restarts} restarts" if row.restarts else ""
        lines.append(
            f"{row.service}: {get_display_state(row)}, "
            f"{format_state_age(row, now)}{pid}{restarts}: {describe_state_reason(row)}"
        )
    return lines


def find_shared_notices(rows: Sequence[TableRow]) -> dict[str, list[str]]:
    """Map each notice that applies to several services to the names of those services.

    The table prints these notices only once.
    """
    labels_by_notice: dict[str, list[str]] = {}
    for row in rows:
        for notice in list_notices(row):
            labels_by_notice.setdefault(notice, []).append(format_service_label(row))
    return {notice: names for notice, names in labels_by_notice.items() if len(names) > 1}


def format_service_label(row: TableRow) -> str:
    """Return the service's name, qualified with its host in a multi-host table."""
    return f"{row.service} on {row.host}" if row.host else row.service


def pad(text: str, width: int) -> str:
    return text + " " * (width - display_width(text))


def get_display_state(row: ServiceRow) -> str:
    """Return the state to display. `unhealthy` takes precedence over `ready`."""
    return label_state(format_value(row.state), judge_process(row.state, row.health))


def format_state_age(row: ServiceRow, now: float) -> str:
    """Format the time spent in the current state, or until a scheduled job's next run."""
    stamp = row.next_run if row.state == "scheduled" else row.since
    if not stamp:
        return "-"
    seconds = datetime.fromisoformat(stamp).timestamp() - now
    if row.state == "scheduled":
        return f"in {format_short_duration(seconds)}"
    return format_short_duration(-seconds)


def format_short_duration(seconds: float) -> str:
    """Format a duration in a form that `--since` accepts, such as `42s`, `3h` or `12d`."""
    # Use the largest unit (day, hour, minute or second) that fits into the duration at least twice.
    unit_s = next((size for size in (86_400, 3600, 60) if seconds >= 2 * size), 1)
    return format_duration(round(max(0.0, seconds) / unit_s) * unit_s)


def strip_release(ident: str) -> str:
    """Return the ORIGIN/NAME/VERSION part of an ident."""
    return "/".join(ident.split("/")[:3])


def format_version_and_release(ident: str) -> str:
    """Return the VERSION/RELEASE part of an ident."""
    return "/".join(ident.split("/")[2:]) or ident


def format_version_and_short_release(ident: str) -> str:
    """Return the version followed by the last digits of the release.

    The version alone is not enough, because many packages never change it.
    """
    version, _, release = format_version_and_release(ident).partition("/")
    return f"{version}/…{release[-8:]}" if release else version


def get_version(ident: str) -> str:
    return ident.split("/")[2] if ident.count("/") >= 2 else ident


def iter_reasons(row: ServiceRow) -> Iterator[str]:
    """Yield the problems and notices of a service, starting with the main cause."""
    level = get_service_level(row)
    is_healthy = judge_main_process(row) is ServiceVerdict.HEALTHY
    if level in (StatusLevel.FAILED, StatusLevel.PENDING) and not is_healthy:
        yield describe_state_reason(row)
        yield from (f"| {line}" for line in row.last_lines)
    if new_instance := row.next:
        yield (
            f"new instance: {format_version_and_short_release(format_value(new_instance.release))} "
            f"is {new_instance.state}: {new_instance.reason}"
        )
    if old_instance := row.earlier:
        yield f"old instance: process {old_instance.pid} {old_instance.reason}"
    if row.quarantined:
        yield f"quarantine: {row.quarantine_reason or row.update or row.quarantined}"
    if row.spec_error and row.state != INVALID_SPEC:
        yield f"spec: {row.spec_error}"
    if row.degraded:
        yield f"degraded: {row.degraded}"
    yield from list_notices(row)
    if not row.quarantined or row.available not in (None, row.quarantined):
        if row.held_back:
            yield f"update held back: {row.held_back}"
        elif row.available:
            yield f"newer release: {row.available}"


def list_notices(row: ServiceRow) -> list[str]:
    """Return the notice lines of a service, unless the service is meant to be stopped."""
    if get_service_level(row) is StatusLevel.STOPPED:
        return []
    return [f"notice: {notice}" for notice in (row.notice, row.data) if notice]


def describe_state_reason(row: ServiceRow) -> str:
    """Return the reason for a service's state, without details shown on separate lines.

    If the service is being restarted, append the reason for its last failure.
    """
    reason = row.because if row.summary is UNSET else row.summary
    failure_reasons = [decision.reason for decision in row.why if decision.state in BACKOFF_STATES]
    if row.failures and failure_reasons and row.state not in ("ready", *BACKOFF_STATES):
        reason = f"{reason}; the previous start failed: {failure_reasons[-1]}"
    return reason


def summarize_service(row: ServiceRow) -> str:
    """Summarize the state, its reason and, after a failure, the last line of output."""
    state = get_display_state(row)
    reason = describe_state_reason(row)
    summary = reason if reason.startswith(f"{state}: ") else f"{state}: {reason}"
    if row.last_lines and get_service_level(row) <= StatusLevel.PENDING:
        summary += f"; last log line: {row.last_lines[-1]}"
    if row.degraded:
        summary += f"; degraded: {row.degraded}"
    return summary


def suggest_next_commands(rows: Sequence[TableRow]) -> Iterator[str]:
    """Suggest commands for investigating the first failed service."""
    failed_row = next((row for row in rows if get_service_level(row) is StatusLevel.FAILED), None)
    if failed_row is not None and failed_row.state != INVALID_SPEC:
        stead = f"stead --on {failed_row.host_name}" if failed_row.host else "stead"
        name = failed_row.parent or failed_row.service
        process = f" --process {failed_row.process}" if failed_row.parent else ""
        yield f"next: {stead} why {name}, {stead} svc logs {name}{process}"


# The detail view of a single service for terminals.

# The fields that are already shown in the header or in the list of decisions.
HEADER_FIELDS: Final = frozenset(
    {
        "service",
        "state",
        "ready",
        "because",
        "last_lines",
        "degraded",
        "notice",
        "held_back",
        "available",
        "spec_error",
        "failures",
        "why",
        "last_run",
        "data",
        "next",
        "earlier",
        "summary",
        "as_root",
        "isolation",
    }
)
# These fields are omitted from piped output because other lines contain the same information. The
# longest name would also shift the value column, which scripts may extract by position.
TERMINAL_ONLY_FIELDS: Final = frozenset(
    {"last_lines", "next", "earlier", "summary", "as_root", "restarts_after_failures"}
)
# Display names for fields. The JSON keys are not affected.
FIELD_LABELS: Final = {"less": "unavailable limits", "quarantine_reason": "quarantine"}
# The fields whose values are lists that are shown with one item per line.
MULTILINE_FIELDS: Final = ("hooks", "load_balancers", "processes", "runs", "decisions")
DECISIONS_SHOWN: Final = 6  # The number of recent decisions to show.
RUNS_SHOWN: Final = 3


def format_service_detail(row: ServiceRow, width: int, now: float, paint: Paint) -> list[str]:
    """Format a service's state and reason, its settings and its recent decisions.

    Empty values are omitted.
    """
    level = get_service_level(row)
    color = COLORS.get(level, BOLD)
    heading = f"{paint(format_value(row.service), BOLD)}: {paint(get_display_state(row), color)}"
    if row.since:
        heading += f", {format_state_age(row, now)}"
    lines = [heading]
    reasons = list(iter_reasons(row))
    if level not in (StatusLevel.FAILED, StatusLevel.PENDING):
        reasons.insert(0, describe_state_reason(row))
    for reason in reasons:
        lines += wrap_output(format_value(reason), width, indent=INDENT, hang=INDENT + "  ")
    lines += suggest_next_commands([TableRow.from_service(row)])
    lines += _format_field_list(_select_detail_fields(row, now), width, paint)
    return lines


def _select_detail_fields(row: ServiceRow, now: float) -> dict[str, Any]:
    """Return the fields to list below the heading, keyed by their display names."""
    fields = {
        key: value
        for key, value in to_plain(row).items()
        if key not in HEADER_FIELDS and value not in (None, "", [], {}, 0, False)
    }
    if fields.get("update") == row.held_back:  # Do not repeat a reason from the heading.
        fields.pop("update", None)
    if row.quarantine_reason in (row.update, row.held_back):
        fields.pop("quarantine_reason", None)
    nested_fields = format_nested_fields(row, now, runs=slice(-RUNS_SHOWN, None))
    fields |= {key: items for key, items in nested_fields.items() if items}
    fields = {FIELD_LABELS.get(key, key): value for key, value in fields.items()}
    fields["decisions"] = [
        decision_line
        for line in collapse_cycles(to_journal_entries(row))[-DECISIONS_SHOWN:]
        for decision_line in format_decision(line)
    ]
    return fields


def _format_field_list(fields: dict[str, Any], width: int, paint: Paint) -> list[str]:
    """Format fields in two columns, with the names on the left and the wrapped values."""
    lines: list[str] = []
    margin = max(map(len, fields)) + 2
    for name, value in fields.items():
        is_multiline = isinstance(value, list) and name in MULTILINE_FIELDS
        indent = " " * margin
        hang = indent + "  " if is_multiline else indent
        for number, line in enumerate(value if is_multiline else [value]):
            first, *rest = wrap_output(format_value(line), width, indent=indent, hang=hang)
            if number == 0:  # The field's name replaces the indentation of its first line.
                title = paint(name.replace("_", " "), DIM) + " " * (margin - len(name))
            else:
                title = indent
            lines += [title + first[margin:], *rest]
    return lines


def format_nested_fields(row: ServiceRow, now: float, *, runs: slice) -> dict[str, list[str]]:
    """Format the fields that contain records, with one line for each record."""
    balancer_lines = []
    for balancer in row.load_balancers or ():
        # The `degraded` field explains why a load balancer sends no requests.
        state = balancer.reason if balancer.ok else "not sending traffic"
        balancer_lines.append(f"{balancer.load_balancer}: {state}")
    return {
        "hooks": [f"{hook}: {reason}" for hook, reason in row.hooks.items()],
        "load_balancers": balancer_lines,
        "processes": describe_processes(row, now),
        "runs": [
            f"{run.ended or run.began or 'now'}  {run.outcome}: {run.because}"
            for run in (row.runs or [])[runs]
        ],
    }


def format_piped_fields(row: ServiceRow, now: float) -> dict[str, object]:
    """Return the fields that are printed for a single service if the output is not a terminal."""
    fields = {key: value for key, value in to_plain(row).items() if key not in TERMINAL_ONLY_FIELDS}
    fields |= {
        key: lines
        for key, lines in format_nested_fields(row, now, runs=slice(None)).items()
        if key in fields
    }
    fields["why"] = [f"{decision.at}  {decision.state}: {decision.reason}" for decision in row.why]
    if row.earlier:
        fields["earlier"] = f"process {row.earlier.pid} {row.earlier.reason}"
    return fields


def to_journal_entries(row: ServiceRow) -> list[JournalEntry]:
    """Convert a service's recent decisions to journal entries."""
    return [
        JournalEntry(
            at=decision.at,
            kind="service",
            subject=row.service,
            message=decision.reason,
            data={"state": decision.state},
        )
        for decision in row.why
    ]


def format_decision(line: JournalLine) -> Iterator[str]:
    # A cycle of `line.cycle_length` entries that repeated `line.repetitions` times is shown once.
    if line.repetitions > 1:
        subject = "this" if line.cycle_length == 1 else f"the next {line.cycle_length} lines"
        yield (
            f"{line.entry.at}  {subject} occurred {line.repetitions} times since {line.since}; "
            "most recently:"
        )
    yield f"{line.entry.at}  {line.entry.state}: {line.entry.message}"


# Habitat's output format, for scripts that parse its columns.

HABITAT_COLUMNS: Final = ("package", "type", "desired", "state", "elapsed (s)", "pid", "group")
HABITAT_NO_VALUE: Final = "<none>"


def format_habitat_table(rows: Sequence[ServiceRow], now: float) -> list[str]:
    """Format the services as Habitat does, with a header and two spaces between columns.

    The state is always "up" or "down", and the package type is always "standalone".
    """
    if not rows:
        return ["No services loaded."]
    table = [HABITAT_COLUMNS, *(format_habitat_row(row, now) for row in rows)]
    widths = measure_columns(table)
    return [
        "  ".join(pad(cell, size) for cell, size in zip(row, widths, strict=True)).rstrip()
        for row in table
    ]


def format_habitat_row(row: ServiceRow, now: float) -> tuple[str, ...]:
    elapsed = HABITAT_NO_VALUE
    if row.since:
        elapsed_s = int(now - datetime.fromisoformat(row.since).timestamp())
        elapsed = str(max(0, elapsed_s))
    is_running = row.pid is not None
    package = format_value(row.release or row.ident or row.service)
    return (
        package,
        "standalone",
        "up" if row.desired == "up" else "down",
        "up" if is_running else "down",
        elapsed,
        str(row.pid) if is_running else HABITAT_NO_VALUE,
        format_value(row.group),
    )
