"""Repair what concurrent changes have left behind, where no decision by an operator is needed.

One host does each repair. The hosts that are able to do it take turns in a fixed order, so another
one takes over if the first is unavailable.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterator
from functools import partial
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from steadlib.errors import InputError, SteadError
from supervisor.api.commands.rings.ring_key import replace_keys
from supervisor.api.conflicts import resolution
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.condition import ChangeWatch
from supervisor.base.part import HostPart
from supervisor.cluster.rollout.queued_request import start_delay_s
from supervisor.gossip.concurrency import tables
from supervisor.gossip.concurrency.conflicts import Conflict, list_open_conflicts
from supervisor.gossip.keys.identity import member_id
from supervisor.gossip.messages import MemberId
from supervisor.model.groups.config import ConfigDocument, find_document, make_config_key
from supervisor.model.secrets import sealed
from supervisor.model.secrets.removed_readers import get_removed_readers
from supervisor.model.spec.spec import ServiceGroup
from supervisor.ring.keyfiles import read_key_document

# The time for the rest of a synchronization to arrive, which may make a repair unnecessary.
SETTLE_S: Final = 3.0
POLL_S: Final = 1.0
RETRY_S: Final = 15.0


class Repair(Struct, frozen=True):
    """A repair that the `first` host should do, or else one of the other `hosts`."""

    subject: str
    run: Callable[[], Awaitable[object]]
    hosts: Collection[MemberId] | None = None  # None stands for all members.
    first: MemberId = b""


class ConflictSettler(HostPart):
    """The component that combines concurrent changes and enforces removals."""

    name = "concurrent changes"

    def __init__(self, host: Host) -> None:
        self._host = host
        self._found_at: dict[str, float] = {}  # When each repair was first found to be needed.
        self._retry_at: dict[str, float] = {}
        self._logged_errors: dict[str, str] = {}

    async def run(self) -> None:
        changes = ChangeWatch(self._host.ring.documents_changed)
        while True:
            if self._found_at:
                await asyncio.sleep(POLL_S)
            else:
                await changes.wait_until_due()
            changes.consume_if_due()
            if not self._host.ring.departure_reason:
                await self._run_due_repairs()

    async def _run_due_repairs(self) -> None:
        repairs = {repair.subject: repair for repair in self._list_repairs()}
        self._found_at = {subject: self._found_at.get(subject, clock.now()) for subject in repairs}
        self._retry_at = {subject: self._retry_at.get(subject, 0.0) for subject in repairs}
        self._logged_errors = {subject: self._logged_errors.get(subject, "") for subject in repairs}
        for subject, repair in sorted(repairs.items(), key=lambda item: self._retry_at[item[0]]):
            if clock.now() < self._retry_at[subject] or not self._is_own_turn(repair):
                continue
            self._retry_at[subject] = clock.now() + RETRY_S
            try:
                await repair.run()
            except SteadError as error:
                if self._logged_errors[subject] != str(error):
                    self._logged_errors[subject] = str(error)
                    message = f"cannot be settled automatically: {error}"
                    self._host.journal.write("ring", subject, message, level="warning")
            return  # The repair may have changed what the others have to do.

    def _is_own_turn(self, repair: Repair) -> bool:
        members = self._host.ring.members
        able = {member.id for member in members.list_live_members()}
        if repair.hosts is not None:
            able.intersection_update(repair.hosts)
        if members.me.id not in able:
            return False
        delay_s = SETTLE_S + start_delay_s(members.me.id, repair.first, able)
        return clock.now() - self._found_at[repair.subject] >= delay_s

    def _list_repairs(self) -> Iterator[Repair]:
        records = self._host.records
        keys = read_key_document(records)
        if keys is not None and keys.is_exposed and not records.is_locked:
            yield Repair("ring keys", partial(replace_keys, self._host, expelled=()))
        paths = (key.split("/") for key in records.keys("group/"))
        for group in dict.fromkeys(path[1] for path in paths if path[2] == tables.REMOVED_READERS):
            yield from self._list_reader_removals(group)
        if records.is_locked:
            return  # Only an operator may combine two changes.
        yield from self._list_pruned_configs()
        for conflict in list_open_conflicts(records):
            run = partial(self._settle, conflict)
            yield Repair(f"conflict {conflict.id}", run, first=member_id(conflict.author))

    def _list_pruned_configs(self) -> Iterator[Repair]:
        """Find desired configurations that only members still have, but that new hosts need."""
        host, configs = self._host, self._host.group_configs
        for service in host.services.values():
            group = service.spec.service_group
            desired = host.rollouts.get_desired_state(group).config_id
            kept = configs.find(group, desired) if desired.version else None
            if not kept or find_document(configs.list_all(group, with_kept=False), desired):
                continue
            # A later change without a rollout replaces the desired configuration.
            if (
                configs.candidates(group, pinned_version=kept.version, pinned_hash=desired.hash)[0]
                == kept
            ):
                yield Repair(f"configuration of {group}", partial(self._store_copy, group, kept))

    async def _store_copy(self, group: ServiceGroup, kept: ConfigDocument) -> None:
        reason = f"copy of version {kept.version}, which is still in use"
        copy = replace(kept, reason=reason, uses_rollout=True, copied_version=kept.version)
        await self._host.ring.put(make_config_key(group), copy.encode_body(), expect=None)

    def _list_reader_removals(self, group: str) -> Iterator[Repair]:
        records = self._host.records
        removed = get_removed_readers(records, group)
        for name in sealed.list_secret_names(records, group):
            try:
                secret = sealed.get_stored_secret(records, group, name)
            except InputError:
                continue
            if secret is not None and not removed.isdisjoint(secret.readers):
                remaining = set(map(member_id, secret.readers.keys() - removed))
                run = partial(self._remove_readers, group, name, secret, removed)
                if remaining:
                    yield Repair(f"secret {name} of {group}", run, remaining)

    async def _remove_readers(
        self, group: str, name: str, secret: sealed.SealedSecret, removed: frozenset[bytes]
    ) -> None:
        host = self._host
        record = host.records.get(sealed.record_key(group, name))
        assert record is not None
        updated = sealed.change_readers(
            secret,
            group,
            name,
            host.ring.identity.key,
            remove=removed,
            keeps_data_key=host.records.is_locked,
        )
        updated = replace(updated, is_exposed=True)
        await host.ring.put(record.key, updated.encode_body(), expect=record.version.major)
        host.journal.write(
            "config",
            group,
            f"secret {name} was still encrypted for a removed host, which may know its value",
            level="warning",
        )

    async def _settle(self, conflict: Conflict) -> None:
        if await resolution.combine(self._host, conflict):
            await resolution.mark_resolved(self._host, conflict)
            self._host.journal.write("ring", conflict.key, "combined two concurrent changes")
