"""Show the logs of a service from several hosts as one log."""

from __future__ import annotations

import heapq
import json
import re
import threading
from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from typing import Any

import click

from stead.hosts.host import HostConnection, map_concurrently
from stead.hosts.operations import ReadLogs
from steadlib.cli.console import show_lines
from steadlib.cli.text_layout import escape_controls
from steadlib.errors import NotFoundError
from steadlib.messages import to_plain
from supervisor.base import clock
from supervisor.base.duration import normalize_time


def show_merged_logs(hosts: Sequence[HostConnection], request: ReadLogs) -> None:
    """Print the logs of all hosts, as lines arrive with `--follow` and otherwise sorted by time."""
    # The (sort key, formatted line) pairs of each host.
    lines_by_host = {source: list[tuple[str, str]]() for source in hosts}
    output_lock = threading.Lock()

    def handle_line(source: HostConnection, line: str) -> None:
        with output_lock:
            label = source.label if request.json else source.shown_name
            formatted = add_host_label(
                label, line, as_json=request.json, is_only_host=len(hosts) == 1
            )
            if request.follow:
                show_lines([formatted])
            else:
                # An empty sort key keeps the output of each host's failed start together.
                sort_key = "" if request.failed else extract_timestamp(line)
                lines_by_host[source].append((sort_key, formatted))

    def read(log_host: HostConnection) -> NotFoundError | None:
        try:
            log_host.call(request, sink=make_line_sink(lambda line: handle_line(log_host, line)))
        except NotFoundError as error:
            # With --failed, some hosts may have no failed start to show.
            return error
        return None

    errors = map_concurrently(hosts, read)
    if all(errors) and errors[0] is not None:
        raise errors[0]
    # Merging preserves the order of each host's lines.
    show_lines(
        formatted for _, formatted in heapq.merge(*lines_by_host.values(), key=lambda pair: pair[0])
    )


def extract_timestamp(line: str) -> str:
    """Return the timestamp of a text or JSON log line, or "" if it has none.

    Using only the timestamp as the sort key keeps simultaneous lines in order.
    """
    match = re.search(r"\d{4}-\d\d-\d\dT[\d:.]+", line)
    return match[0] if match else ""


def add_host_label(label: str, line: str, *, as_json: bool, is_only_host: bool) -> str:
    if as_json:
        return json.dumps({"host": label, **json.loads(line)})
    return escape_controls(line if is_only_host else f"{label} {line}")


def make_line_sink(on_line: Callable[[str], None]) -> Callable[[bytes], None]:
    """Return a function that accepts chunks of bytes and calls `on_line` for each whole line."""
    partial_line = bytearray()

    def feed(chunk: bytes) -> None:
        *lines, remainder = bytes(partial_line + chunk).split(b"\n")
        partial_line[:] = remainder
        for line in lines:
            on_line(line.decode(errors="replace"))

    return feed


def log_options(function: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options that choose the lines of a log. They are fields of ReadLogs."""
    options = [
        click.option("-f", "--follow", is_flag=True, help="Follow the log output."),
        click.option(
            "-n",
            "--lines",
            type=click.IntRange(min=0),
            metavar="N",
            help="Show the last N lines from each host.",
        ),
        click.option(
            "--since",
            metavar="SPAN|TIME",
            help="Show logs since a relative time (10m) or a UTC timestamp (2026-01-31T23:00).",
        ),
        click.option("--failed", is_flag=True, help="Show the output of the last failed start."),
        click.option(
            "--process", metavar="NAME", help="Show only the logs of this process, such as worker."
        ),
    ]
    for option in reversed(options):
        function = option(function)
    return function


def format_logs_command(request: ReadLogs) -> list[str]:
    """Return the arguments of the `stead` command that shows the same log on a host."""
    fields = to_plain(request)
    del fields["operation"]
    arguments = ["svc", "logs", fields.pop("service")]
    for name, value in fields.items():
        if value is not None and value is not False:
            arguments.append(f"--{name}" if value is True else f"--{name}={value}")
    return arguments


def normalize_since(text: str | None) -> str | None:
    """Normalize a time here, so that it is checked once, before any host is asked."""
    now = datetime.fromtimestamp(clock.wall(), UTC)
    return normalize_time(text, now, option="--since") if text else text
