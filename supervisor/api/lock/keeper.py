"""Publish this host's lock and permits, and remove the documents that are no longer valid."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Mapping
from typing import Final

from hart.config.secret_reference import RING, SecretReference
from steadlib.errors import StorageError
from steadlib.messages import to_plain
from steadlib.wire import encode
from supervisor.api.host import Host
from supervisor.api.lock.proposal import Proposal
from supervisor.api.permits import describe_loaded_groups
from supervisor.base import clock
from supervisor.base.condition import ChangeWatch
from supervisor.base.part import HostPart
from supervisor.gossip.concurrency import tables
from supervisor.gossip.concurrency.conflicts import list_conflicts, parse_conflict
from supervisor.gossip.concurrency.lineage import Lineage
from supervisor.gossip.concurrency.versions import read_current, read_version
from supervisor.gossip.concurrency.writes import has_lineage
from supervisor.gossip.keys.identity import verify_record
from supervisor.gossip.messages import Record
from supervisor.gossip.record_types import is_group_name
from supervisor.gossip.records.records import Records
from supervisor.model.lock.operator_list import NEVER_LOCKED
from supervisor.model.secrets import sealed
from supervisor.ring import lock_notices
from supervisor.ring.lock.core import list_documents, loaded_groups
from supervisor.ring.lock.core.authority import read_authority
from supervisor.ring.lock.core.loaded_groups import LoadedGroups
from supervisor.ring.lock.core.membership import IDLE_FACT
from supervisor.ring.lock.core.trust import PERMIT_SECRET, Trust

# A host that was offline needs two synchronizations to replace its outdated documents. Removing
# them earlier would leave its services without a configuration.
PRUNE_DELAY_S: Final = 60.0
SUBSCRIBER_NAME: Final = "ring lock"


class LockKeeper(HostPart):
    """The background work of a host whose ring is or has been locked."""

    name = "ring lock"

    def __init__(self, host: Host) -> None:
        self._host = host
        self._trust: Trust | None = None
        self._prune_at = math.inf
        self._hold_reason = ""
        self._facts: dict[str, bytes] = {}
        self._fact_inputs: object = None
        self._loaded: LoadedGroups | None = None  # As it was last published.
        self._shard_keys: set[str] = set()  # The shards that have been compared with each other.
        self._proposal: Proposal | None = None  # The draft that an operator is signing.

    def facts(self) -> Mapping[str, bytes]:
        idle_groups = " ".join(
            str(service.spec.service_group)
            for service in self._host.services.values()
            if not service.spec.should_run or service.preparation.blocked_reason
        )
        # A host publishes these before the ring is locked, so that all its services get a permit.
        self._loaded = loaded = describe_loaded_groups(self._host)
        return {
            **({loaded_groups.FACT: encode(to_plain(loaded))} if loaded.groups else {}),
            **self._get_lock_facts(),
            **({IDLE_FACT: idle_groups.encode()} if idle_groups else {}),
        }

    def _get_lock_facts(self) -> Mapping[str, bytes]:
        ring = self._host.ring
        if ring.lock.operators == NEVER_LOCKED:
            return {}
        groups = self._list_groups()
        inputs = (ring.lock.trust, ring.prover.permit_count, ring.documents_changed.count, groups)
        if inputs != self._fact_inputs:
            self._fact_inputs = inputs
            permits = ring.prover.encode_permits([*groups, *self._list_unrecorded(groups)])
            self._facts = {lock_notices.FACT: ring.lock.operators.id, **permits}
        return self._facts

    def keep_proposal(self, proposal: Proposal) -> None:
        self._proposal = proposal

    def get_proposal(self) -> Proposal | None:
        return self._proposal

    async def run(self) -> None:
        host = self._host
        host.ring.follow_lock()
        changes = ChangeWatch(host.sync.services_notified)
        while True:
            await changes.wait_until_due(self._prune_at)
            changes.consume_if_due()
            if describe_loaded_groups(host) != self._loaded:
                host.ring.publish()
            if host.ring.lock.operators != NEVER_LOCKED:
                await self._maintain()

    async def _maintain(self) -> None:
        host, ring = self._host, self._host.ring
        if ring.lock.trust is not self._trust:
            self._trust, self._shard_keys = ring.lock.trust, set()
            self._prune_at = clock.now() + PRUNE_DELAY_S
        published = self._facts
        if self._get_lock_facts() != published:
            ring.publish()
        self._request_permits()
        if (hold_reason := lock_notices.explain_hold(ring)) != self._hold_reason:
            self._hold_reason = hold_reason
            host.sync.rerender_services()
        if ring.lock.is_locked:
            await self._discard_replaced_shards()
        if clock.now() >= self._prune_at:
            self._prune_at = math.inf
            await self._discard_invalid()
        for record in host.records.take_discarded():
            await ring.remove_from_disk(record)

    def _list_groups(self) -> list[str]:
        """Return the loaded groups, and those in whose rollouts this host still reports."""
        loaded = [service.spec.service_group for service in self._host.services.values()]
        return sorted(map(str, {*loaded, *self._host.rollout_driver.local_members}))

    def _list_unrecorded(self, loaded: list[str]) -> list[str]:
        """Return the other groups whose permit only this host has, as older versions left them."""
        ring = self._host.ring
        return [
            group
            for group in sorted(ring.prover.permits.keys() - loaded)
            if is_group_name(group)
            and ring.identity.key.public_key
            not in read_authority(ring.lock.trust, ring.records, group).rows
        ]

    async def _discard_replaced_shards(self) -> None:
        ring, records = self._host.ring, self._host.records
        keys = set(filter(tables.is_shard, records.document_keys("")))
        for key in sorted(keys - self._shard_keys):
            await asyncio.sleep(0)
            if (new := records.get(key)) is None or not ring.lock.accepts(new):
                continue
            # A crash or a full disk must not leave this host with neither of two shards.
            try:
                await asyncio.to_thread(ring.store.write, new)
            except StorageError:
                keys.remove(key)  # It is tried again.
                continue
            for shard in tables.list_shards(records, key.rpartition("/")[0]):
                if tables.replaces(new, shard) and ring.lock.accepts(new):
                    records.discard(shard)
        self._shard_keys = keys

    def _request_permits(self) -> None:
        """Ask for the permit secrets, which the groups' reader rules may give to this host."""
        host = self._host
        wanted = [
            SecretReference(RING, f"{group}/{PERMIT_SECRET}")
            for group in self._list_groups()
            if host.records.get(sealed.record_key(group, PERMIT_SECRET)) is not None
            and host.ring.prover.find_permit(group) is None
        ]
        host.secrets.set_references(SUBSCRIBER_NAME, wanted)

    async def _discard_invalid(self) -> None:
        host, lock = self._host, self._host.ring.lock
        discarded: list[Record] = []
        for key in host.records.document_keys(""):
            await asyncio.sleep(0)  # Verifying all documents can take seconds.
            # A pin, or a list with a missing page, says nothing about the existing documents.
            operators = lock.operators
            if operators.is_pin or list_documents.read_carried(host.records, operators) is None:
                break
            current = host.records.get(key)
            invalid = [record for record in host.records.history(key) if not lock.accepts(record)]
            for record in invalid:
                host.records.discard(record)
            if current in invalid and not key.startswith(list_documents.PREFIX):
                message = f"dropped revision {current.version.major}: no operator approves it"
                host.journal.write("ring", key, message, level="warning")
            discarded += invalid
        self._report_lost_requests(discarded)

    def _report_lost_requests(self, discarded: list[Record]) -> None:
        records, lock = self._host.records, self._host.ring.lock
        # An invalid version that has been overwritten survives only in an invalid conflict record.
        conflicts = filter(None, map(parse_conflict, (*discarded, *lock.list_rejected())))
        overwritten = (
            conflict.displaced
            for conflict in conflicts
            if conflict.author == self._host.ring.identity.key.public_key
            and verify_record(conflict.displaced, records.ring)
        )
        for record in (*discarded, *overwritten):
            if has_lost_request(records, record):
                lock.dropped_at[record.key] = clock.now()


def has_lost_request(records: Records, discarded: Record) -> bool:
    """Return whether a discarded record has a change that no stored record has seen."""
    table_key = discarded.key.rpartition("/")[0]
    if tables.is_table(table_key) and table_key != tables.DELETIONS_KEY:
        return bool(tables.read_table(discarded).keys() - tables.read_rows(records, table_key))
    if not has_lineage(discarded.key):
        return False
    current = read_current(records, discarded.key)
    lineages = [current.lineage if current is not None else Lineage()]
    lineages += [conflict.lineage for conflict in list_conflicts(records, discarded.key)]
    lost = read_version(records, discarded).lineage
    return not any(lineage.covers(lost) for lineage in lineages)
