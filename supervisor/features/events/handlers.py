"""Handle `stead events` and record operator commands as events.

Any member of the ring can respond, using its own list of events.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Final

from steadlib.errors import (
    InputError,
    NotFoundError,
    ServiceError,
    SteadError,
    StorageError,
    UnavailableError,
)
from steadlib.limits import EVENTS_SHOWN
from steadlib.spelling import did_you_mean
from supervisor.api.commands.configuration.config import format_author
from supervisor.api.commands.handlers import handler
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.control.client import ProgressCallback
from supervisor.base.control.messages import Request
from supervisor.base.control.names import parse_service_name
from supervisor.base.text import coerce_timestamp
from supervisor.features.events.core.cli_commands import SERVICE_COMMANDS, format_cli_command
from supervisor.features.events.core.selection import EntryFilter, MergedEvent, folded
from supervisor.features.events.messages import EventRow, ListEvents
from supervisor.features.events.recorder import Recorder
from supervisor.features.events.ring_names import list_ring_names
from supervisor.model.timeline.core.entry import EntryCode, EntryKind

# The number of entries to read per output row. A rollout's row merges one entry from each host.
ENTRIES_PER_ROW: Final = 50
GROUP_NAME_MAX: Final = 257  # The length to which an unvalidated group name is truncated.


@handler()
async def events(host: Host, request: ListEvents, _: ProgressCallback) -> list[EventRow]:
    """Return the latest events. An event merges the identical *entries* of several hosts."""
    groups = set(request.groups)
    hosts = set(request.hosts)
    max_rows = min(request.limit, EVENTS_SHOWN)
    # Only web pages restrict how many entries are searched, and they only use names that exist.
    if request.search_limit is None:
        await refuse_unknown_names(host, {"group": groups, "host": hosts})
    groups, related_names = _expand_selection(host, groups, hosts)
    since, until = coerce_timestamp(request.since), coerce_timestamp(request.until)
    entry_filter = EntryFilter(
        groups=groups,
        hosts=hosts,
        related_names=related_names,
        kinds=request.kinds,
        since=since,
        until=until or float("inf"),
    )
    max_entries = max(max_rows * ENTRIES_PER_ROW, EVENTS_SHOWN)
    entries = await host.parts[Recorder].find_entries(
        entry_filter, max_entries, request.search_limit
    )
    merged_events = folded(entries)
    return [describe_event(event) for event in merged_events[-max_rows:]]


def _expand_selection(host: Host, groups: set[str], hosts: set[str]) -> tuple[set[str], set[str]]:
    """Return the selected groups, including all groups of a selected service, and related names.

    The related names are the hosts that run a selected group and the groups on a selected host.
    """
    selected_groups = set(groups)
    related_names = set[str]()
    for name, members in host.census.groups.items():
        service_name = name.partition(".")[0]
        if name in selected_groups or service_name in selected_groups:
            related_names |= {member.sys.hostname for member in members}
            selected_groups.add(name)
        if hosts and any(member.sys.hostname in hosts for member in members):
            related_names.add(name)
    return selected_groups, related_names


def describe_event(event: MergedEvent) -> EventRow:
    entry = event["first"]
    return EventRow(
        at=clock.format_timestamp(entry.at),
        kind=entry.kind,
        group=entry.group,
        hosts=event["hosts"],
        description=event["what"],
        by=entry.by,
        rollout=entry.rollout,
        until=clock.format_timestamp(event["until"]),
        is_problem=entry.kind == EntryKind.CRASH or entry.code == EntryCode.PROBLEM,
    )


async def refuse_unknown_names(host: Host, filters: Mapping[str, set[str]]) -> None:
    """Raise NotFoundError for a name that is neither in the ring nor in any stored event."""
    known_names = list_ring_names(host)
    if all(names <= known_names[label] for label, names in filters.items()):
        return
    # The name may belong to a host or group that no longer exists, so search all stored entries.
    known_names = list_ring_names(
        host, await host.parts[Recorder].find_entries(EntryFilter(), sys.maxsize)
    )
    for filter_name, names in filters.items():
        for name in sorted(names - known_names[filter_name]):
            cause = (
                "is not in this ring and has no "
                f"events{did_you_mean(name, known_names[filter_name])}"
            )
            hint = f"stead events --host {name}" if name in known_names["host"] else "stead events"
            raise NotFoundError(f"{filter_name} {name[:80]}", cause, next=hint)


@contextmanager
def record_command(host: Host, fields: Mapping[str, object]) -> Iterator[None]:
    """Record the command that runs in this context as an event, unless it is rejected.

    The event is timestamped with the start of the command.
    """
    started_at = clock.wall()
    text = format_cli_command(fields)
    group = find_command_group(host, fields)
    is_refused = False
    try:
        yield
    except SteadError as error:
        # These three errors mean that the command was accepted and then failed.
        is_refused = not isinstance(error, ServiceError | StorageError | UnavailableError)
        if text:
            text = f"{text}: failed"
        raise
    finally:
        if text and not is_refused:
            host.local_timeline.record(
                started_at,
                EntryKind.COMMAND,
                text,
                # A service that the command has just loaded had no group before.
                group=group or find_command_group(host, fields),
                by=format_author(host, Request(by=str(fields.get("by", "")))),
            )
            host.changed.notify_all()


def find_command_group(host: Host, fields: Mapping[str, object]) -> str:
    """Return the service group that a command concerns, or "" if there is none."""
    if fields.get("command") not in SERVICE_COMMANDS:
        return str(fields.get("group") or "")[:GROUP_NAME_MAX]
    with suppress(InputError):
        name, _ = parse_service_name(str(fields.get("name") or fields.get("ident")))
        service = host.services.get(name)
        if service is not None:
            return str(service.spec.service_group)
    return ""
