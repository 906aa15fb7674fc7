"""Filter and merge timeline entries. An event that occurs on many hosts is displayed once."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from typing import Final, TypedDict

from msgspec import Struct

from supervisor.model.timeline.core.entry import Entry, EntryCode, EntryKind

# The maximum gap between events on two hosts that are displayed as one.
MERGE_WINDOW_S: Final = 120.0
# A supervisor that starts resets the timestamps of its services, even of those that kept running.
# Within this time of its start, a changed timestamp therefore does not count as a restart.
TAKEOVER_S: Final = 30.0


class EntryFilter(Struct, frozen=True, kw_only=True):
    """Criteria for selecting timeline entries.

    Empty `groups` or `hosts` match everything. `related_names` holds related names: the hosts of
    the selected groups, or the groups of the selected hosts. An event that affects a related host
    or group as a whole also matches.
    """

    groups: Collection[str] = ()
    hosts: Collection[str] = ()
    related_names: Collection[str] = ()
    kinds: Collection[str] = ()
    since: float = 0.0
    until: float = float("inf")

    def matches(self, entry: Entry) -> bool:
        if not self.since <= entry.at < self.until:
            return False
        if self.kinds and entry.kind not in self.kinds:
            return False
        matches_group = (
            not self.groups
            or entry.group in self.groups
            or entry.group.partition(".")[0] in self.groups  # A service name selects its groups.
        )
        matches_host = not self.hosts or entry.host in self.hosts
        if matches_group and matches_host:
            return True
        if matches_host and not entry.group:  # The event affects a whole host.
            is_related_host = entry.host in self.related_names and entry.kind != EntryKind.COMMAND
            return entry.host in self.hosts or is_related_host
        if matches_group and not entry.host:  # The event affects a whole group.
            return entry.group in self.related_names or entry.group in self.groups
        return False


class MergedEvent(TypedDict):
    """The same event on several hosts.

    `first` is the earliest entry, `what` is its text, and `until` is the time of the latest entry.
    """

    first: Entry
    what: str
    until: float
    hosts: list[str]


def folded(entries: Iterable[Entry]) -> list[MergedEvent]:
    """Merge identical events from several hosts into rows, oldest first.

    A row never spans two rollouts, and merging never reorders a service's events on one host.
    Nor does it move a start or stop ahead of the command, boot or shutdown that has caused it.
    """
    rows: list[MergedEvent] = []
    last_row_by_event: dict[object, int] = {}  # These dictionaries hold indexes into `rows`.
    last_row_by_service: dict[tuple[str, str], int] = {}
    last_rollout_row_by_group: dict[str, int] = {}
    last_cause_by_host: dict[str, int] = {}
    for entry in _select_real_events(entries):
        event_key = entry.kind, entry.group, entry.text, entry.by, entry.rollout, bool(entry.host)
        index = last_row_by_event.get(event_key, -1)
        # The entry may only be merged into a row that comes after this index.
        boundary = last_row_by_service.get((entry.group, entry.host), -1)
        # An entry has no rollout ID if it occurred outside a rollout or an older version wrote it.
        if not entry.rollout:
            boundary = max(boundary, last_rollout_row_by_group.get(entry.group, -1))
        if entry.kind in (EntryKind.START, EntryKind.STOP):
            boundary = max(boundary, last_cause_by_host.get(entry.host, -1))
        # The index -1 means that there is no such row, so a new row is started.
        if index <= boundary or entry.at - rows[index]["until"] > MERGE_WINDOW_S:
            index = last_row_by_event[event_key] = len(rows)
            rows.append(MergedEvent(first=entry, what=entry.text, until=entry.at, hosts=[]))
        rows[index]["until"] = entry.at
        if entry.host:
            rows[index]["hosts"].append(entry.host)
        last_row_by_service[entry.group, entry.host] = index
        if entry.kind == EntryKind.ROLLOUT:
            last_rollout_row_by_group[entry.group] = index
        elif entry.kind in (EntryKind.COMMAND, EntryKind.MEMBERSHIP):
            last_cause_by_host[entry.host] = index
    return rows


def _select_real_events(entries: Iterable[Entry]) -> Iterator[Entry]:
    """Yield the entries in time order, without duplicates or false restarts.

    A service can appear to restart when a new supervisor takes it over.
    """
    ordered = sorted(entries, key=lambda entry: entry.at)
    supervisor_starts: dict[str, list[float]] = {}
    for entry in ordered:
        if entry.code == EntryCode.SUPERVISOR_START:
            supervisor_starts.setdefault(entry.host, []).append(entry.at)
    seen_ids: set[str] = set()
    for entry in ordered:
        is_inferred = entry.code == EntryCode.RESTART and not entry.is_new_instance
        if is_inferred and any(
            abs(entry.at - at) < TAKEOVER_S for at in supervisor_starts.get(entry.host, ())
        ):
            continue
        if not entry.id or entry.id not in seen_ids:
            seen_ids.add(entry.id)
            yield entry
