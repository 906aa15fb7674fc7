"""Record the ring's event history as this host observes it.

Each event is stored as one `Entry`. Every host keeps the history of the whole ring, so any host can
answer queries, even about a host that is lost. Only the state that has changed is examined.

A host's own entries describe the commands and crashes that only it can observe. They are buffered
in `host.local_timeline`, and the `own_entries` module defines the record that publishes them.

Rollouts, configurations, and each host's recent commands and crashes are stored in the ring, so a
supervisor catches up on them after downtime. State changes of services and hosts during that
downtime are missing from its history.

Entries that cannot be written to disk are buffered in memory and are still included in queries.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import replace
from itertools import chain, islice
from pathlib import Path
from typing import TYPE_CHECKING, Final

from steadlib.errors import SteadError
from steadlib.limits import MIB
from supervisor.base import clock
from supervisor.base.part import HostPart
from supervisor.base.rotating_file import RotatingFile
from supervisor.cluster.rollout.observed import ObservedRollouts
from supervisor.features.events.core import document_entries
from supervisor.features.events.core.selection import EntryFilter
from supervisor.features.events.core.service_changes import ServiceChanges
from supervisor.fleet.core.document import read_document
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.gossip.change_log import ChangeReader
from supervisor.gossip.messages import MemberHealth, MemberId
from supervisor.model.groups.census import GroupMember
from supervisor.model.groups.fact_view import list_fact_keys, read_host_fact
from supervisor.model.groups.jobs import read_host_jobs
from supervisor.model.lock.scopes import FLEET_KEY, PROJECT_PREFIX, is_declaration_key
from supervisor.model.spec.spec import ServiceGroup
from supervisor.model.timeline.core import own_entries
from supervisor.model.timeline.core.entry import Entry, EntryCode, EntryKind, parse

if TYPE_CHECKING:
    from supervisor.service.host_interfaces import HostPort


BUFFERED_ENTRIES_MAX: Final = 2000  # The maximum number of buffered entries. The newest are kept.
MIN_CHECK_INTERVAL_S: Final = 1.0  # This limits the checks while the ring keeps changing.
ABSENCE_MESSAGES: Final = {
    MemberHealth.DEAD: "is unreachable",
    MemberHealth.DEPARTED: "has left the ring, or was stopped",
}
REACHABLE_MESSAGE: Final = "is reachable again"
# An allowance for clock skew and for updates that were still in transit.
CATCH_UP_MARGIN_S: Final = 600.0
AFTER_CHANGE_S: Final = 0.05  # A short delay that lets a crashed service be restarted first.
WRITE_RETRY_S: Final = 60.0  # The interval at which a failed write is retried if nothing changes.
SYNC_TIMEOUT_S: Final = 60.0  # The maximum wait for the ring's state before recording starts.
OWN_ENTRIES_KEY: Final = ""  # Stands in for a record key, because own entries are read locally.
# The file is rotated at this size, which holds about 7,000 events. One older file is kept.
EVENTS_MAX: Final = 1 * MIB


class Recorder(HostPart):
    """The component that collects entries and appends them to this host's history file."""

    name = "events"

    def __init__(self, host: HostPort, observed: ObservedRollouts) -> None:
        self._host, self._rollouts = host, observed
        self._record_changes, self._member_changes = ChangeReader[str](), ChangeReader[MemberId]()
        self._service_changes: ServiceChanges | None = None  # None until recording has started.
        self._presence_messages: dict[MemberId, str] = {}
        # The IDs of the entries already recorded, by the key of their gossip record.
        self._recorded_ids: dict[str, set[str]] = {}
        # The number of this host's own entries at the last publication, and their encoded form.
        self._published_entry_count = 0
        self._own_fact = b""
        self._unwritten: list[Entry] = []
        self._write_lock = asyncio.Lock()

    def facts(self) -> dict[str, bytes]:
        """Return the records that this host publishes, by name."""
        return {own_entries.FACT_NAME: self._own_fact} if self._own_fact else {}

    async def run(self) -> None:
        host = self._host
        host.local_timeline.record(
            clock.wall(),
            EntryKind.MEMBERSHIP,
            f"its supervisor started, version {host.sys.version}",
            code=EntryCode.SUPERVISOR_START,
        )
        await host.sync.wait_for_initial_sync(SYNC_TIMEOUT_S)
        await self._catch_up()
        while True:
            # Read the counter first, so that a change during the write ends the wait below.
            change_count = host.changed.count
            self._buffer(self._collect_new_entries())
            await self._write()
            await self._wait_for_change(change_count)

    async def _catch_up(self) -> None:
        """Take the current state as the baseline, and buffer the entries that the file lacks."""
        host = self._host
        recorded_ids, since = await asyncio.to_thread(self._read_recorded_ids)
        self._service_changes = ServiceChanges(host.census)
        self._presence_messages = {
            member.id: ABSENCE_MESSAGES.get(member.health, REACHABLE_MESSAGE)
            for member in host.ring.members
        }
        self._buffer(
            entry
            for entry in self._collect_new_entries()
            if entry.id not in recorded_ids and entry.at >= since
        )

    async def _wait_for_change(self, change_count: int) -> None:
        """Wait until the host's change counter exceeds `change_count`, or a write retry is due."""
        await asyncio.sleep(MIN_CHECK_INTERVAL_S)  # Limit the rate of checks.
        await self._host.changed.wait_for_change_since(change_count, WRITE_RETRY_S)
        await asyncio.sleep(AFTER_CHANGE_S)  # Let a crashed service be restarted first.

    def announce(self, text: str) -> None:
        """Record planned work on this host, and tell the other hosts at once."""
        self._host.local_timeline.record(clock.wall(), EntryKind.MEMBERSHIP, text)
        self._buffer(self._collect_new_entries())

    async def close(self) -> None:
        self._buffer(self._collect_new_entries())
        await self._write()

    async def find_entries(
        self, entry_filter: EntryFilter, limit: int, search_limit: int | None = None
    ) -> list[Entry]:
        """Return the latest `limit` entries that match a filter, including unwritten ones.

        If `search_limit` is given, only that many of the newest entries are searched.
        """
        self._buffer(self._collect_new_entries())
        async with self._write_lock:
            candidates = islice(
                chain(self._unwritten[::-1], read_entries(self._host.settings.events_path)),
                search_limit,
            )
            newest_matches = islice(filter(entry_filter.matches, candidates), limit)
            return await asyncio.to_thread(lambda: list(newest_matches)[::-1])

    def _read_recorded_ids(self) -> tuple[set[str], float]:
        """Return the entry IDs in the history file and the time after which entries may be missing.

        Older entries may be absent merely because the file was rotated.
        """
        with suppress(SteadError, OSError):
            path = self._host.settings.events_path
            ids = {entry.id for entry in read_entries(path) if entry.id}
            last_write = min(path.stat().st_mtime, clock.wall())
            return ids, last_write - CATCH_UP_MARGIN_S
        return set(), 0.0

    def _buffer(self, entries: Iterable[Entry]) -> None:
        buffered = [*self._unwritten, *sorted(entries, key=lambda entry: entry.at)]
        self._unwritten = buffered[-BUFFERED_ENTRIES_MAX:]

    async def _write(self) -> None:
        async with self._write_lock:
            batch, self._unwritten = self._unwritten, []
            if batch:
                try:
                    await asyncio.to_thread(append_entries, self._host.settings.events_path, batch)
                except OSError:
                    self._unwritten = [*batch, *self._unwritten]

    def _collect_new_entries(self) -> Iterator[Entry]:
        """Yield the entries that are new since the last call, and publish this host's own ones."""
        if self._service_changes is None:
            return
        host = self._host
        if self._published_entry_count != host.local_timeline.recorded_count:
            self._publish_own_entries()
            entries = (
                replace(entry, host=host.sys.hostname) for entry in host.local_timeline.entries
            )
            yield from self._filter_unseen(OWN_ENTRIES_KEY, entries)
        yield from self._collect_record_entries()
        yield from self._collect_membership_entries()
        yield from self._service_changes.iter_events(host.census, clock.wall(), self._is_job)

    def _publish_own_entries(self) -> None:
        buffer = self._host.local_timeline
        self._published_entry_count, self._own_fact = buffer.recorded_count, buffer.encode_fact()
        self._host.sync.publish()

    def _collect_record_entries(self) -> Iterator[Entry]:
        """Yield the new entries in rollouts, configurations and other hosts' own entries."""
        records = self._host.records
        keys = self._record_changes.read_changed_keys(records.changes)
        if keys is None:  # The changes are unknown, so examine all records.
            keys_to_check: Iterable[str] = [
                FLEET_KEY,
                *records.keys(PROJECT_PREFIX),
                *records.keys("group/"),
                *list_fact_keys(records, own_entries.FACT_NAME),
            ]
        else:
            keys_to_check = keys
        for key in keys_to_check:
            # `change` is the stored name of a group's rollout record.
            suffixes = ("/change", "/config", f"/{own_entries.FACT_NAME}")
            if key.endswith(suffixes) or is_declaration_key(key):
                yield from self._filter_unseen(key, self._read_record_entries(key))

    def _filter_unseen(self, key: str, entries: Iterable[Entry]) -> list[Entry]:
        """Return the dated entries that the record `key` did not contain at the last check."""
        current = [entry for entry in entries if entry.at]
        seen_ids = self._recorded_ids.pop(key, set())
        if current:
            self._recorded_ids[key] = {entry.id for entry in current}
        return [entry for entry in current if entry.id not in seen_ids]

    def _read_record_entries(self, key: str) -> Iterable[Entry]:
        host = self._host
        with suppress(SteadError):  # The key may contain an invalid group name.
            match key.split("/"):
                case ["group", name, "change"]:
                    rollout = self._rollouts.get_rollout(ServiceGroup.parse(name))
                    if rollout is not None:
                        return document_entries.build_rollout_entries(rollout)
                case ["group", name, "config"]:
                    return document_entries.build_config_entries(
                        name, host.group_configs.documents(ServiceGroup.parse(name))
                    )
                case ["ring", "fleet"]:
                    document = read_document(host.records, FLEET_FILE)
                    return document_entries.build_fleet_entries("fleet", document.history)
                case ["ring", "project", owner]:
                    document = read_document(host.records, owner)
                    return document_entries.build_fleet_entries(owner, document.history)
                case ["member", name, own_entries.FACT_NAME] if name != host.sys.member_id:
                    record = read_host_fact(
                        host.records, bytes.fromhex(name), own_entries.FACT_NAME
                    )
                    member = host.ring.members.get(bytes.fromhex(name))
                    if record is not None and record.body is not None and member is not None:
                        return [
                            replace(
                                entry, host=member.announcement.name, at=min(entry.at, clock.wall())
                            )
                            for entry in own_entries.decode_entries(record.body)
                        ]
                case _:
                    pass
        return ()

    def _collect_membership_entries(self) -> Iterator[Entry]:
        members = self._host.ring.members
        changed = self._member_changes.read_changed_keys(members.changes)
        # If the changes are unknown, examine all members.
        member_ids = (
            {*self._presence_messages, *(peer.id for peer in members)}
            if changed is None
            else changed
        )
        for member_id in member_ids:
            previous = self._presence_messages.pop(member_id, None)
            member = members.get(member_id)
            if member is None:
                continue
            presence = ABSENCE_MESSAGES.get(member.health, REACHABLE_MESSAGE)
            self._presence_messages[member_id] = presence
            is_new_but_absent = previous is None and member.health in ABSENCE_MESSAGES
            if presence == previous or is_new_but_absent:
                continue
            yield Entry(
                at=clock.wall(),
                code=EntryCode.PROBLEM if member.health is MemberHealth.DEAD else EntryCode.INFO,
                kind=str(EntryKind.MEMBERSHIP),
                text=presence if previous is not None else "has joined the ring",
                host=member.announcement.name,
            )

    def _is_job(self, member: GroupMember) -> bool:
        """Return whether a member is a job, whose successful runs are not recorded as events."""
        # A job with a `process` name is an additional process of a service, not a member itself.
        return any(
            job.group == member.group and not job.process
            for job in read_host_jobs(self._host.records, bytes.fromhex(member.sys.member_id))
        )


def append_entries(path: Path, entries: Iterable[Entry]) -> None:
    """Append entries, or raise OSError."""
    RotatingFile(path, EVENTS_MAX).append(b"".join(entry.to_json_line() for entry in entries))


def read_entries(path: Path) -> Iterator[Entry]:
    """Return the undamaged entries, newest first."""
    return filter(None, map(parse, RotatingFile(path, EVENTS_MAX).read(newest_first=True)))
