"""The `stead events` command, which lists the ring's events in chronological order."""

from __future__ import annotations

from datetime import UTC, datetime

import click

from steadlib.cli import declare
from steadlib.cli.console import show_rows
from steadlib.cli.options import json_option, root_option
from steadlib.limits import EVENTS_SHOWN
from steadlib.listing import summarize_names
from steadlib.messages import to_plain
from supervisor.base import clock
from supervisor.base.control.names import normalize_group_name
from supervisor.base.duration import parse_period
from supervisor.client.sending import send
from supervisor.features.events.messages import ListEvents
from supervisor.model.timeline.core.entry import EntryKind

COLUMNS = ("at", "kind", "group", "hosts", "what", "by")


@declare.command(
    "events",
    "Show events from all hosts in chronological order",
    section=declare.Section.FLEET,
    scope="ring",
    synonyms="timeline",
)
@click.argument("groups", nargs=-1, metavar="[GROUP]...")
@root_option
@click.option(
    "--host",
    "hosts",
    multiple=True,
    metavar="NAME",
    help="Show only events of this host and its groups; may be repeated.",
)
@click.option(
    "--kind",
    "kinds",
    multiple=True,
    type=click.Choice([*map(str, EntryKind)]),
    help="Show only events of this kind; may be repeated.",
)
@click.option(
    "--since",
    metavar="SPAN|TIME",
    help="Show events since this time: 10m, 2h, 3d, or 2026-01-31T03:00 (UTC).",
)
@click.option("--until", metavar="SPAN|TIME", help="Show events before this time.")
@click.option(
    "-n",
    "--lines",
    type=click.IntRange(1, EVENTS_SHOWN),
    default=50,
    metavar="N",
    help="Number of most recent events to show [default: 50].",
)
@json_option
def events(
    groups: tuple[str, ...],
    root: str | None,
    hosts: tuple[str, ...],
    kinds: tuple[str, ...],
    since: str | None,
    until: str | None,
    lines: int,
    as_json: bool,
) -> None:
    """Show the events of all hosts, oldest first.

    Events include rollouts, configuration changes, starts, crashes, health changes, membership
    changes and commands. An event that occurs on several hosts is shown once. Times are in UTC. Use
    `stead why` to see one host's decisions in detail.

    \b
    Examples:
      stead events
      stead events web.default --since 2h
      stead events --host web-1 --kind crash --kind command
    """
    now = datetime.fromtimestamp(clock.wall(), UTC)
    since_time, until_time = parse_period(since, until, now)
    begin = since_time.timestamp() if since_time else None
    end = until_time.timestamp() if until_time else None
    request = ListEvents(
        groups=[*map(normalize_group_name, groups)],
        hosts=[*hosts],
        kinds=[*kinds],
        since=begin,
        until=end,
        limit=lines,
    )
    rows = send(root, request)
    display_rows = (
        rows
        if as_json
        else [{**to_plain(row), "hosts": summarize_names(row.hosts)} for row in rows]
    )
    is_filtered = groups or hosts or kinds or begin or end
    if is_filtered:
        empty_text = "no matching events; to list all events: stead events"
    else:
        empty_text = "no events yet"
    show_rows(display_rows, COLUMNS, as_json=as_json, empty_message=empty_text)
