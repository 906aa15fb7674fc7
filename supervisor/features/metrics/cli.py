"""The `stead metrics` command, which shows service and host metrics over time."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from datetime import datetime
from typing import Final

import click

from steadlib.cli import declare
from steadlib.cli.console import get_encoding, show_json, show_rows, warn
from steadlib.cli.options import json_option, root_option
from steadlib.errors import UsageError
from supervisor.base import clock
from supervisor.client.sending import send
from supervisor.features.metrics.core.series import from_wire, summarize_series
from supervisor.features.metrics.core.spans import SPANS
from supervisor.features.metrics.messages import GetMetrics, Metrics

COLUMNS: Final = ("metric", "now", "highest", "at", "graph")
GRAPH_WIDTH: Final = 30  # The maximum width of a graph, in characters.
BLOCKS = "▁▂▃▄▅▆▇█"
ASCII_BLOCKS = "_.:-=+*#"


@declare.command(
    "metrics",
    "Show CPU, memory, restart and request metrics over time",
    section=declare.Section.RUN,
    scope="host",
    synonyms="stats usage",
)
@click.argument("name", required=False)
@click.option(
    "--span",
    type=click.Choice(["hour", "day", "week"]),
    default="hour",
    help="Time range to show [default: hour].",
)
@click.option(
    "--ring",
    is_flag=True,
    help=(
        "Show the number of serving and failing services and unreachable hosts, as seen by this "
        "host."
    ),
)
@root_option
@json_option
def metrics(name: str | None, span: str, ring: bool, root: str | None, as_json: bool) -> None:
    """Show a service's CPU usage, memory usage, restarts and requests over time.

    Without NAME, show the CPU, memory and disk usage of this host.

    With --json, each metric is a list that has a value or null for every interval. The units are
    cores, bytes, requests per second and seconds.

    \b
    Examples:
      stead metrics web --span day
      stead --on web-3 metrics
    """
    if name and ring:
        raise UsageError("--ring", "cannot be combined with a service", next="omit one of them")
    reply = send(root, GetMetrics(name=name or "", span=span, ring=ring))
    if as_json:
        show_json(reply)
        return
    if reply.sampling_error:
        warn(reply.sampling_error)
    show_rows(
        build_rows(reply),
        COLUMNS,
        as_json=False,
        empty_message=f"no metrics for the last {span}; metrics are sampled once a minute",
    )


def build_rows(reply: Metrics) -> list[dict[str, str]]:
    span = SPANS[reply.span]
    begin = datetime.fromisoformat(reply.start).timestamp()
    rows = []
    blocks = BLOCKS if get_encoding(sys.stdout).lower().startswith("utf") else ASCII_BLOCKS
    for name, values in from_wire(reply.series_by_name, span.steps).items():
        summary = summarize_series(name, values, reply.capacity.get(name))
        peak_time = clock.format_timestamp(begin + summary.highest_step * span.step_s)
        rows.append(
            {
                "metric": name,
                "now": summary.current,
                "highest": summary.highest,
                "at": peak_time,
                "graph": render_sparkline(values, blocks),
            }
        )
    return rows


def render_sparkline(values: Sequence[float | None], blocks: str) -> str:
    """Render the values as a sparkline.

    Each character shows the maximum of a bucket of consecutive values. A bucket without any
    measurements is shown as a space.
    """
    bucket_size = -(-len(values) // GRAPH_WIDTH)  # Divide, rounding up.
    buckets = [
        [value for value in values[start : start + bucket_size] if value is not None]
        for start in range(0, len(values), bucket_size)
    ]
    peak = max(value for bucket in buckets for value in bucket) or 1.0
    return "".join(
        blocks[round(max(bucket) / peak * (len(blocks) - 1))] if bucket else " "
        for bucket in buckets
    )
