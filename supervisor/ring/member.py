"""Run this host as a ring member.

This module connects the keys, the gossip node, its driver, the disk store and discovery, and
notifies the rest of the supervisor of changes.

The ring replicates two kinds of record. A fact describes one host, and only that host writes it. A
document, such as a group's configuration, can be written by any host. A member's generation is a
counter that lets its peers tell a newer run of the member from an older one.

The gossip `Node` is a state machine. Its methods return effects, such as packets to send. The
`Driver` performs the network effects and passes the others to `Ring._on_effect()`.

- A document written on this host is saved to disk before it is published. A document from another
  member is saved when it arrives.
- If this process loses its identity to a clone, it exits. The holder restarts it with a new key
  while the services keep running.
- A member that has left or been removed stays out of the ring, even across restarts, until the user
  runs `stead ring join`.
- An error in the ring never terminates the supervisor.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import AsyncIterator, Callable, Iterable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from random import Random
from typing import Any, Final

from hart.keys.cache import KeyCache
from steadlib.clouds.registry import Feature, find_cloud
from steadlib.errors import ConflictError, SteadError, StorageError
from steadlib.files import is_absent, translate_os_errors, write_atomic
from steadlib.limits import RING_ISOLATION_WARNING_S
from steadlib.wire import encode
from supervisor.base import clock
from supervisor.base.condition import ChangeCondition, sleep_until_tick
from supervisor.base.critical_section import CriticalSection
from supervisor.gossip.concurrency import tables
from supervisor.gossip.concurrency.writes import draft_write
from supervisor.gossip.discovery.follow import DiscoveryRunner
from supervisor.gossip.discovery.mdns import MdnsSource
from supervisor.gossip.discovery.source import PeerSource
from supervisor.gossip.engine.core.node import Node
from supervisor.gossip.engine.core.record_exchange import parse_departure, select_publishable_facts
from supervisor.gossip.engine.driver import Driver, StreamHandler
from supervisor.gossip.keys.identity import member_id
from supervisor.gossip.keys.key_rotation import DOCUMENT_KEY
from supervisor.gossip.keys.keyring import Keyring
from supervisor.gossip.membership import planned_pause
from supervisor.gossip.membership.members import Members, RingMember
from supervisor.gossip.messages import (
    Address,
    Announcement,
    CloseStream,
    Effect,
    IdentityContested,
    IdentityLost,
    JournalNote,
    MemberChanged,
    MemberExpired,
    MemberHealth,
    MemberId,
    OpenStream,
    Record,
    RecordAccepted,
    RemovedFromRing,
    SendDatagram,
    UnknownKey,
    WriteFrame,
)
from supervisor.gossip.presets import PRESETS
from supervisor.gossip.record_types import departed_key
from supervisor.gossip.records.disk_store import RingStore, SavedState
from supervisor.gossip.records.records import NO_REVISION, Records
from supervisor.gossip.wire.codec import Codec
from supervisor.gossip.wire.sockets import Sockets
from supervisor.model.cloud import Clouds
from supervisor.model.messages.ring import DiscoveryStatus, SourceCandidates
from supervisor.model.settings import Settings, format_listen_address
from supervisor.ring.absent_members import AbsentMembers
from supervisor.ring.disk_queue import Backlog
from supervisor.ring.explain import explain
from supervisor.ring.keychain import Keychain
from supervisor.ring.keyfiles import is_being_replaced_manually, read_key_document
from supervisor.ring.lock.core import list_documents
from supervisor.ring.lock.guard import RingLock
from supervisor.ring.lock.prover import Prover
from supervisor.ring.own_address import HostAddress, bind_gossip_sockets
from supervisor.ring.revocations import build_confirmation
from supervisor.ring.sources import NO_RING, create_sources
from supervisor.ring.status import NO_ADDRESS, explain_no_response
from supervisor.ring.terminated_hosts import TerminatedHosts
from supervisor.ring.write_retry import retry_on_stale_write

# The number of gossip rounds that an update, such as the news that a service is stopping, needs to
# reach 1,024 members. This takes one second with the lan preset.
DRAIN_ROUNDS: Final = 5
# The regular interval for saving the member list, which a host uses to rejoin after a restart.
# Habitat uses the same value.
RING_SAVE_S: Final = 30.0
# The interval for checking whether the member list needs saving. It is short so that a host that
# crashes soon after joining can rejoin.
CHECK_INTERVAL_S: Final = 2.0
# How long to wait after startup for a known member to respond. A stop waits up to this long for a
# peer that it can notify.
RING_CONTACT_S: Final = 3.0
# The minimum interval between saves while membership is changing. Each save writes a megabyte in a
# ring of 1,024 members.
SAVE_MIN_INTERVAL_S: Final = 10.0
# Changes within this interval are combined into one notification to the services. A single joining
# member adds a dozen facts.
NOTIFY_DEBOUNCE_S: Final = 0.05
# The number of protocol periods without any packet after which this member counts as isolated. A
# probe and an ACK normally arrive in every period.
SILENT_PERIODS: Final = 4


class Ring:
    """The local host's membership in the ring. `say(subject, message)` writes to the journal."""

    def __init__(
        self,
        settings: Settings,
        keyring: Keyring,
        store: RingStore,
        saved: SavedState,
        records: Records,
        *,
        cache: KeyCache,
        clouds: Clouds,
        tasks: asyncio.TaskGroup,
        say: Callable[[str, str], None],
    ) -> None:
        """Load the member's identity and bind the gossip address.

        The address is bound immediately because service templates refer to it. Raise
        UnavailableError if it is in use.
        """
        self.settings, self.store, self.records = settings, store, records
        self._clouds = clouds
        self._tasks = tasks
        self._log = say
        self.name = settings.ring.name
        self.encrypted = bool(settings.ring.name)  # Only a ring with a key has a name.

        # Identity.
        self.identity = store.allocate_identity()
        for warning in self.identity.warnings:
            say("ring", warning)
        # The reason why this host lost its identity. It is cleared once a new identity is on disk.
        self._identity_lost_reason = ""
        self.lock = RingLock(settings.ring_state_dir, records, partial(say, "lock"))
        self.prover = Prover(self.lock, records, lambda: self.identity.key)

        # Discovery.
        self.discovery_runner: DiscoveryRunner | None = None
        self._discovery_task: asyncio.Task[None] | None = None
        schemes = (source.partition(":")[0] for source in settings.ring.sources)
        cloud_schemes = [scheme for scheme in schemes if find_cloud(Feature.DISCOVERY, scheme)]
        # The tracker of the members' cloud instances, if a cloud is used for discovery.
        self.cloud_instances = (
            clouds.get_provider(
                Feature.DISCOVERY, cloud_schemes[0]
            ).discovery.create_instance_monitor(self, say)
            if cloud_schemes
            else None
        )

        # Callbacks, which do nothing until the supervisor sets them.
        self._on_change: Callable[[], None] = lambda: None
        self._request_restart: Callable[[str], None] = lambda _: None
        self._on_address_change: Callable[[], None] = lambda: None
        self._get_facts: Callable[[], dict[str, bytes]] = dict
        self._check_write: Callable[[str], None] = lambda _: None
        # The handler for new hosts that request the ring key.
        self.stream_handler: StreamHandler = lambda *_: None
        self._on_unknown_key: Callable[[UnknownKey], None] = lambda _: None
        self._notify_timer: asyncio.TimerHandle | None = None

        # Facts and documents.
        self._publish_errors: list[str] = []  # The reasons why some facts could not be published.
        self._pause_fact: dict[str, bytes] = {}
        self.documents_changed = ChangeCondition()
        self._write_queue = Backlog()
        self._failed_writes = Backlog()  # These are queued again at the next periodic check.
        self._records_being_written: tuple[Record, ...] = ()  # A stop may cancel their write.
        # A queued document that this host has already saved to disk, because it was committed
        # locally.
        self._last_committed: Record | None = None
        self._commit_lock = CriticalSection()
        self._draft_lock = asyncio.Lock()
        self.last_disk_error = ""  # The most recent disk error.
        # The fact that confirms the revocations which this host has on its disk.
        self._revocations_fact = build_confirmation(records)

        # Other members.
        self.saved_announcements = saved.announcements
        # Whether other members were known before the last shutdown.
        self.had_peers = bool(saved.announcements)
        self._has_saved_members = self.had_peers  # Whether the saved member list is non-empty.
        self._has_unsaved_changes = False  # Whether membership has changed since the last save.
        self._saved_at = float("-inf")  # When the member list was last saved.
        self.has_seen_member = False
        # When each expelled member has last asked for the ring key, in monotonic time.
        self.refused_key_requests: dict[MemberId, float] = {}
        self.absent_members = AbsentMembers(settings.ring_state_dir / "absent")
        if not is_being_replaced_manually(keyring, records):
            self.absent_members.add_saved_peers(saved.announcements, keyring.primary_id)
        self.terminated_hosts = TerminatedHosts(settings.ring_state_dir / "terminated")
        # The reason for each member's latest health change.
        self.health_change_reasons: dict[MemberId, str] = {}
        # Set when a member first responds after startup, or when the wait times out.
        self._first_contact = asyncio.Event()
        self.is_alone = False  # True if other members are expected but none has responded.

        # This host's membership and network endpoint.
        self._membership_lock = CriticalSection()  # Serializes departing and rejoining.
        self.driver: Driver | None = None  # None unless this host is gossiping.
        # Why this host left the ring, or "" if it has not.
        self.departure_reason = self._read_departure_reason()
        self._rejoin_generation = self._read_rejoin_generation()
        self._sockets = None if self.departure_reason else bind_gossip_sockets(settings.ring, say)
        self.address = settings.ring.listen if self._sockets is None else self._sockets.address
        self.advertised = HostAddress(
            settings, self._sockets.address[0] if self._sockets is not None else ""
        )
        self.codec = Codec(keyring, secrets.token_bytes)
        self.keychain = Keychain(self.codec, cache, say, read_key_document(records))
        self.node = self._make_node()

    # --- Lifecycle

    def _make_node(self) -> Node:
        return Node(
            key=self.identity.key,
            generation=self.identity.generation,
            session=secrets.token_bytes(8),
            address=(self.advertised.host, self.address[1]),
            name=self.settings.effective_hostname,
            ring=self.keyring.ring_id,
            preset=PRESETS[self.settings.ring.preset],
            codec=self.codec,
            rng=Random(secrets.randbits(64)),  # noqa: S311  not used for secrets
            records=self.records,
            previous_peers=self.saved_announcements,
        )

    @property
    def is_waiting_for_address(self) -> bool:
        """Whether this host is still waiting for an address that other hosts can reach."""
        return self.advertised.is_waiting_for_address

    @property
    def expects_members(self) -> bool:
        """Whether other members are configured or were known before the last shutdown."""
        ring = self.settings.ring
        return self.had_peers or bool(ring.peers or ring.watch_file or ring.sources)

    async def start(
        self,
        *,
        on_change: Callable[[], None],
        end: Callable[[str], None],
        facts: Callable[[], dict[str, bytes]],
        moved: Callable[[], None] = lambda: None,
    ) -> None:
        """Start the background tasks and join the ring, unless this member has departed.

        - `on_change()` is called after the ring's state changes. Calls are debounced.
        - `end(reason)` is called when the process must restart with a new identity.
        - `facts()` returns the facts to publish for this member.
        - `moved()` is called when the advertised address in `advertised` changes.
        """
        self._on_change = on_change
        self._request_restart = end
        self._get_facts = facts
        self._on_address_change = moved
        self._tasks.create_task(self._write_documents(), name="ring documents")
        self._tasks.create_task(self._run_checks(), name="ring members")
        asyncio.get_running_loop().call_later(RING_CONTACT_S, self._first_contact.set)
        if (key_document := self.records.get(DOCUMENT_KEY)) is not None:
            # The document's keys may not have been written to the key cache yet.
            self._write_queue.put(key_document)
        if self._sockets is None:
            self._log(
                "ring",
                f"this host is not in the ring: {self.departure_reason}; "
                "to rejoin, run stead ring join",
            )
        else:
            if not self.encrypted:
                self._log(
                    "ring",
                    "no ring key, so the ring is unencrypted and listens only on loopback; next: "
                    "stead ring key generate NAME",
                )
            if self.is_waiting_for_address:
                self._log("ring", "; next: ".join(NO_ADDRESS))
            await self._start_gossip(self._sockets)

    async def _start_gossip(self, sockets: Sockets) -> None:
        self.driver = Driver(
            self.node,
            sockets,
            on_effect=self._on_effect,
            clock=clock.now,
            visit=self.stream_handler,
        )
        await self.driver.start()
        self.publish()
        sources = self._create_discovery_sources()
        self.discovery_runner = DiscoveryRunner(
            sources,
            join=self.join,
            live_addresses=self._live_addresses,
            rng=Random(secrets.randbits(64)),  # noqa: S311  jitter
            log=partial(self._log, "discovery"),
        )
        self._discovery_task = self._tasks.create_task(
            self._run_discovery(self.discovery_runner), name="discovery"
        )

    async def _run_discovery(self, runner: DiscoveryRunner) -> None:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(runner.run(), name="sources")
            if self.cloud_instances is not None:
                tasks.create_task(self.cloud_instances.run(), name="instances of members")

    def _create_discovery_sources(self) -> list[PeerSource]:
        ring = self.settings.ring
        say = partial(self._log, "discovery")
        sources = create_sources(
            ring.peers,
            ring.watch_file,
            ring.sources,
            say,
            clouds=self._clouds,
            ring=self.cloud_instances or NO_RING,
        )
        if ring.mdns and ring.name:
            sources.append(
                MdnsSource(
                    self.keyring.ring_id,
                    self.identity.key.id,
                    (self.advertised.host, self.address[1]),
                    lambda reason: self._log("discovery", f"mdns: {reason}"),
                )
            )
        return sources

    def _live_addresses(self) -> list[Address]:
        return [member.address for member in self.members.list_live_members()]

    def list_peers(self) -> list[RingMember]:
        """Return the other members that are alive or suspect."""
        return [
            member for member in self.members.list_live_members() if member is not self.members.me
        ]

    def get_member_health(self, member: MemberId) -> MemberHealth | None:
        entry = self.members.get(member)
        return entry.health if entry is not None else None

    def get_responsive_member_ids(self) -> frozenset[MemberId]:
        """Return the IDs of the members from which packets are arriving, and the local ID.

        Suspects are excluded. If no packets are arriving at all, only the local ID is returned,
        because a member that may be isolated is slow to suspect its peers.
        """
        own_ids = frozenset({self.members.me.id})
        silence_limit_s = SILENT_PERIODS * PRESETS[self.settings.ring.preset].period_s
        if (
            self.driver is None
            or self.node.seconds_since_last_packet(clock.now()) > silence_limit_s
        ):
            return own_ids
        alive = self.members.list_live_members()
        return own_ids | {member.id for member in alive if member.health is MemberHealth.ALIVE}

    @property
    def members(self) -> Members:
        return self.node.members

    @property
    def propagation_s(self) -> float:
        """The seconds that a broadcast needs to reach nearly all peers, or 0 without peers."""
        if self.driver is None or not self.list_peers():
            return 0.0
        return DRAIN_ROUNDS * PRESETS[self.settings.ring.preset].gossip_interval_s

    async def wait_for_contact(self) -> None:
        """Wait until a peer has responded, so that updates can be broadcast.

        This matters after a restart, when peers still hold the previous supervisor's facts.
        """
        if self.had_peers and not self.departure_reason:
            await self._first_contact.wait()

    @property
    def discovery_statuses(self) -> list[DiscoveryStatus]:
        """The status of each discovery source, including its addresses and last error."""
        if self.discovery_runner is None:
            return []
        return [
            DiscoveryStatus(
                source=source.name,
                error=self.discovery_runner.get_error(source),
                addresses=[
                    format_listen_address(address)
                    for address in sorted(self.discovery_runner.discovered.get(source.name, ()))
                ],
            )
            for source in self.discovery_runner.sources
        ]

    async def explain_discovery(self) -> list[SourceCandidates]:
        """Return each source's candidates and the reason why each is contacted or skipped."""
        runner = self.discovery_runner
        if runner is None:
            return []
        members = {
            member.address: member.display_name for member in self.members.list_live_members()
        }
        queries = (
            explain(
                source, runner.discovered.get(source.name, ()), runner.get_error(source), members
            )
            for source in runner.sources
        )
        return list(await asyncio.gather(*queries))

    @property
    def keyring(self) -> Keyring:
        return self.codec.keyring

    @property
    def drop_counts(self) -> dict[str, int]:
        return self.driver.drops if self.driver is not None else {}

    async def close(self) -> None:
        """Announce the departure, close the sockets and save what is not on disk yet."""
        if self._discovery_task is not None:
            self._discovery_task.cancel()
        if self.driver is not None:
            self.driver.execute_effects(self.node.depart(clock.now()))
            driver, self.driver = self.driver, None
            await driver.close()
        self._save_members()
        # The records stay queued, because a host that has left the ring may keep running.
        for record in (*self._records_being_written, *self._write_queue, *self._failed_writes):
            self._record_disk_result(
                await asyncio.to_thread(capture_storage_error, self.store.write, record)
            )

    # --- Commands

    def publish(self) -> None:
        """Publish the current facts of this member."""
        if self.driver is not None:
            facts, errors = select_publishable_facts(
                self.keychain.published_fact
                | self._revocations_fact
                | self._pause_fact
                | (self.cloud_instances.facts if self.cloud_instances else {})
                | self._get_facts()
            )
            for reason in errors:
                if reason not in self._publish_errors:
                    self._log(
                        "ring",
                        f"some of this host's data is not replicated to other hosts: {reason}",
                    )
            self._publish_errors = errors
            self.driver.execute_effects(self.node.publish(facts, clock.now()))

    def announce_pause(self) -> None:
        """Tell the other members that this supervisor is about to be replaced."""
        self._pause_fact = {planned_pause.FACT_NAME: encode({})}
        self.publish()

    def guard_writes(self, check: Callable[[str], None]) -> None:
        """Register a check that is called with each document's key before it is written.

        The check can reject the write by raising an exception.
        """
        self._check_write = check

    def watch_unknown_keys(self, callback: Callable[[UnknownKey], None]) -> None:
        """Register the function to call for each packet that names an unknown key."""
        self._on_unknown_key = callback

    async def put(
        self,
        key: str,
        body: bytes | None,
        *,
        expect: int | None,
        revision: int | None = None,
        requested: bool = False,
    ) -> Record:
        """Write a document to disk and then publish it.

        A `body` of None deletes the document. A revision is a document's version number. `expect`
        is the revision that the caller has read, or None to skip that check. `requested` means that
        an operator asked for the change, so a concurrent write must not replace it silently.

        Raise ConflictError if another revision supersedes the document before or during the write,
        and DeniedError if a locked ring does not allow it.
        """
        self._check_write(key)

        def draft() -> list[Record]:
            return draft_write(
                self.records,
                self.identity.key,
                key,
                body,
                expect=expect,
                revision=self.prover.choose_revision(key) or revision,
                requested=requested or self.prover.is_request(key),
            )

        record, is_superseded = await self._commit_draft(key, draft)
        if is_superseded:
            current = self.records.get(key)
            assert current is not None
            raise ConflictError(
                f"{key} {record.version.major}",
                "was changed concurrently by another command",
                next="review the current state and try again",
                current=current.version.major,
                stale=True,
            )
        return record

    @retry_on_stale_write
    async def add_rows(self, key: str, rows: Mapping[bytes, bytes]) -> None:
        """Add rows to one of the documents in gossip/concurrency/tables.py."""
        if rows:
            own_key, body = tables.add_rows(self.records, key, rows)
            current = self.records.get(own_key)
            expect = NO_REVISION if current is None else current.version.major
            await self.put(own_key, body, expect=expect)

    async def adopt(self, record: Record) -> bool:
        """Store and publish an already signed document, or merge it with a later revision.

        Return False if the lock rejects the document.
        """
        if not self.lock.admit(record):
            return False
        _, is_superseded = await self._commit(record.key, lambda: [record])
        if is_superseded:
            self.records.add_displaced(record)
            self._apply(record)
        if record.key.startswith(list_documents.PREFIX):
            self.follow_lock()
        return True

    def follow_lock(self) -> None:
        """Advance to the latest operator list, and merge the documents that have waited for it."""
        # Any local user can join a ring without a key, and must not be able to lock it.
        while self.encrypted and (rejected := self.lock.follow()) is not None:
            for record in rejected:
                self._apply(record)
            self._notify_soon()

    async def remove_from_disk(self, discarded: Record) -> None:
        """Delete a discarded document, and return to its last valid version."""
        for record in await asyncio.to_thread(self.store.remove, discarded):
            self._apply(record)
        self.documents_changed.notify_all()
        self._notify_soon()

    @asynccontextmanager
    async def pausing_drafts(self) -> AsyncIterator[None]:
        """Wait for this host's current write, and delay new ones. `adopt()` is not delayed."""
        async with self._draft_lock:
            # The commit of a cancelled caller may still be running.
            await self._commit_lock.run(partial(asyncio.sleep, 0))
            yield

    async def _commit_draft(
        self, key: str, draft: Callable[[], list[Record]]
    ) -> tuple[Record, bool]:
        """Commit this host's own documents, with the proof that a locked ring requires."""
        async with self._draft_lock:
            return await self._commit(key, lambda: self.prover.prove(draft()))

    async def _commit(self, key: str, draft: Callable[[], list[Record]]) -> tuple[Record, bool]:
        """Draft documents, write them to disk and apply them.

        Return the last one, and whether a higher version of it had arrived before it was applied.

        A document is either both written and applied or neither, even if the caller is cancelled
        during a slow write. Commits are serialized, because two concurrent commits could otherwise
        draft the same revision and both succeed.
        """

        async def commit() -> tuple[Record, bool]:
            for record in draft():
                await asyncio.to_thread(self.store.write, record)
                self._last_committed = record
                is_superseded = self.records.is_superseded(record)
                if is_superseded and tables.is_table(record.key):
                    self.records.add_displaced(record)
                self._apply(record)
            return record, is_superseded

        return await self._commit_lock.run(
            commit,
            abandoned=lambda: self._log(
                "ring", f"{key} was published, although its command was cancelled"
            ),
        )

    def _apply(self, record: Record) -> None:
        # New ring keys must be in use before the document that contains them is sent.
        self._execute_effects(self.node.merge_document(record, clock.now()))
        self._execute_effects(self.node.flush(clock.now()))
        self._notify_soon()

    def join(self, addresses: Iterable[Address]) -> None:
        """Send join requests to these addresses."""
        if self.driver is not None:
            self._execute_effects(self.node.join(addresses, clock.now()))

    def sync_with(self, members: Iterable[MemberId]) -> None:
        """Compare all records with these members now."""
        if self.driver is not None:
            self._execute_effects(self.node.sync_with(members, clock.now()))

    async def rejoin(self) -> None:
        """Rejoin the ring after a departure, as a new generation of the same member."""
        await self._membership_lock.run(self._rejoin)

    async def _rejoin(self) -> None:
        if not self.departure_reason:
            return
        sockets = bind_gossip_sockets(self.settings.ring, self._log)
        try:  # After a disk error, the host remains departed and the user can retry the command.
            identity = self.store.allocate_identity()
            write_atomic(self._rejoin_path, f"{identity.generation}\n".encode())
            with translate_os_errors(self._departed_path):
                self._departed_path.unlink(missing_ok=True)
        except StorageError:
            sockets.close()
            raise
        self.departure_reason = ""
        self._rejoin_generation = identity.generation
        self.identity, self.address = identity, sockets.address
        self.node = self._make_node()
        await self._start_gossip(sockets)
        self._log("ring", "this host has rejoined the ring")

    async def depart(
        self, because: str = "stead ring depart", *, permanent: bool = True, is_final: bool = False
    ) -> None:
        """Leave the ring until `rejoin()` is called. Services keep running.

        A departure document tells the other members not to expect a restart. If `permanent` is
        false, the host also rejoins the next time that the supervisor starts. `is_final` means
        that the machine is being terminated.
        """
        await self._membership_lock.run(
            partial(self._depart, because, permanent=permanent, is_final=is_final)
        )

    async def _depart(self, reason: str, *, permanent: bool, is_final: bool) -> None:
        if permanent:
            self._mark_departed(reason)
        self.departure_reason = reason
        if self.list_peers():
            with suppress(SteadError):
                await self.remove_member(self.identity.key.id, reason, is_final=is_final)
            await asyncio.sleep(self.propagation_s)
        await self.close()
        self._notify_soon()

    async def remove_member(
        self, member: MemberId, reason: str, *, is_final: bool = False
    ) -> Record:
        """Publish that a member has been removed from the ring."""
        record, _ = await self._commit_draft(
            departed_key(member),
            lambda: [self.node.draft_removal(member, reason, clock.now(), is_final=is_final)],
        )
        return record

    async def remove_terminated(self, member: MemberId, reason: str) -> None:
        """Remove a member whose machine no longer exists, as this host has learned first-hand."""
        self.lock.confirm_termination(member)
        await self.remove_member(member, reason, is_final=True)

    # --- Node effects

    def _execute_effects(self, effects: Sequence[Effect]) -> None:
        if self.driver is not None:
            self.driver.execute_effects(effects)
        else:
            for effect in effects:
                # A departed member sends no packets. Its peers get the changes after it rejoins.
                if not isinstance(effect, SendDatagram | OpenStream | WriteFrame | CloseStream):
                    self._on_effect(effect)

    def _on_effect(self, effect: Effect) -> None:
        match effect:
            case MemberChanged(member, health, reason):
                self._has_unsaved_changes = self.has_seen_member = True
                self._first_contact.set()
                self.health_change_reasons.pop(member, None)
                if health is not None:
                    self.health_change_reasons[member] = reason
                state_name = "forgotten" if health is None else health.name.lower()
                self._log(self._describe_member(member), f"{state_name}: {reason}")
                self._notify_soon()
            case RecordAccepted(record):
                if not record.key.startswith("member/"):  # Facts are not saved to disk.
                    self._on_document(record)
                else:
                    planned_pause.observe_fact(self.members, record, clock.now())
                self._notify_soon()
            case UnknownKey():
                self._on_unknown_key(effect)
            case MemberExpired():
                self._notify_soon()
            case JournalNote(topic, reason):
                is_member_id = len(topic) == 32  # A member ID has 32 hexadecimal digits.
                subject = self._describe_member(bytes.fromhex(topic)) if is_member_id else topic
                self._log(subject, reason)
            case IdentityLost(reason):
                self._identity_lost_reason = reason
                self._give_up_identity()
            case IdentityContested(generation, reason):
                self._log(
                    "ring",
                    "another host uses a copy of this host's identity and will become a new "
                    f"member: {reason}",
                )
                asyncio.get_running_loop().call_soon(self._advance_generation, generation)
            case RemovedFromRing(reason):
                if self.departure_reason:
                    return  # This host initiated the departure itself.
                self._mark_departed(reason)
                self._tasks.create_task(self.close(), name="ring departure")
            case _:
                raise AssertionError(effect)

    def _on_document(self, record: Record) -> None:
        if record.key == DOCUMENT_KEY and record == self.records.get(DOCUMENT_KEY):
            self.keychain.apply_document(record, self._describe_member(member_id(record.author)))
        if record.key.startswith(list_documents.PREFIX):
            asyncio.get_running_loop().call_soon(self.follow_lock)
        self._write_queue.put(record)
        self.documents_changed.notify_all()

    def _give_up_identity(self) -> None:
        """Create a new identity after losing the current one to another process.

        The host stays out of the ring until the new identity has been written to disk.
        """
        disk_error = capture_storage_error(self.store.retire_identity, self._identity_lost_reason)
        self._record_disk_result(disk_error)
        if not disk_error:
            reason, self._identity_lost_reason = self._identity_lost_reason, ""
            self._request_restart(
                f"another host uses this host's identity in the ring: {reason}; "
                "this host will rejoin as a new member"
            )

    def _advance_generation(self, generation: int) -> None:
        """Keep a contested identity by moving to a higher generation.

        If the generation cannot be written to disk, the other process keeps the identity.
        """
        if disk_error := capture_storage_error(self.store.advance_generation, generation):
            self._record_disk_result(disk_error)
        elif self.driver is not None:
            self.driver.execute_effects(self.node.advance_generation(generation, clock.now()))

    def _describe_member(self, member: MemberId) -> str:
        """Return a label with the member's name and abbreviated ID."""
        entry = self.members.get(member)
        return f"member {entry.display_name if entry is not None else member.hex()[:8]}"

    def _notify_soon(self) -> None:
        """Schedule one notification to the services for a burst of changes."""
        if self._notify_timer is None:
            self._notify_timer = asyncio.get_running_loop().call_later(
                NOTIFY_DEBOUNCE_S, self._notify_now
            )

    def _notify_now(self) -> None:
        self._notify_timer = None
        self._on_change()

    # --- Persistence

    async def _write_documents(self) -> None:
        """Write the documents received from other members to disk, one at a time."""
        while True:
            record = await self._write_queue.get()
            disk_error = ""
            if record is not self._last_committed:
                self._records_being_written = (record,)
                disk_error = await asyncio.to_thread(
                    capture_storage_error, self.store.write, record
                )
                self._records_being_written = ()
            self._record_disk_result(disk_error)
            if disk_error:
                self._failed_writes.put(record)
            elif record.key.startswith(tables.REVOKED_KEY) and not self._has_unsaved_revocation():
                self._revocations_fact = build_confirmation(self.records)
                self.publish()
            if record == self.records.get(DOCUMENT_KEY):  # This is the current ring key document.
                has_new_fact = await self.keychain.update_cache(record, stored=not disk_error)
                if has_new_fact:
                    self.publish()

    def _has_unsaved_revocation(self) -> bool:
        unsaved = (*self._write_queue, *self._failed_writes)
        return any(record.key.startswith(tables.REVOKED_KEY) for record in unsaved)

    async def _run_checks(self) -> None:
        """Run the periodic checks and save the member list.

        The list is saved soon after a change and only rarely otherwise. The first peer is saved
        immediately, because a host without configured peers has no other way to find its ring
        again.
        """
        while True:
            await sleep_until_tick(CHECK_INTERVAL_S)
            if self._identity_lost_reason:
                self._give_up_identity()
            self._refresh_address()
            self.keychain.report_unknown_keys(self.node.counters.get("refused key", 0))
            self._check_alone()
            for record in self._failed_writes.take_all():
                self._write_queue.put(record)
            has_first_peer = not self._has_saved_members and bool(self.list_peers())
            save_interval_s = SAVE_MIN_INTERVAL_S if self._has_unsaved_changes else RING_SAVE_S
            if not has_first_peer and clock.now() - self._saved_at < save_interval_s:
                continue
            self._saved_at = clock.now()
            for hosts in (self.absent_members, self.terminated_hosts):
                if hosts.update(self.members, self.records):
                    disk_error = await asyncio.to_thread(capture_storage_error, hosts.save)
                    self._record_disk_result(disk_error)
            if (announcements := self._members_to_contact()) is not None:
                self._has_unsaved_changes = False
                self._has_saved_members = bool(announcements)
                disk_error = await asyncio.to_thread(
                    capture_storage_error, self.store.save_members, announcements
                )
                self._record_disk_result(disk_error)

    @property
    def _own_addresses(self) -> set[Address]:
        return {self.address, (self.node.own_announcement.host, self.node.own_announcement.port)}

    @property
    def not_joined_reason(self) -> str:
        """The reason why this host has not found its ring yet.

        This is empty if the host has found the ring or there is no ring to find.
        """
        if self.discovery_runner is None or self.list_peers():
            return ""
        return self.discovery_runner.explain_not_joined(self._own_addresses)

    @property
    def missing_hosts_reason(self) -> str:
        """The reason why a host named by `--join` may not be a reachable member, or ""."""
        if self.discovery_runner is None:
            return ""
        return self.discovery_runner.explain_not_joined(self._known_addresses)

    @property
    def missing_instances_reason(self) -> str:
        """Like `missing_hosts_reason`, but instances that are still launching always count."""
        runner = self.discovery_runner
        return runner.explain_not_joined(self._known_addresses, awaits_all=True) if runner else ""

    async def recheck_missing_hosts(self, *, waits_for_launching: bool) -> None:
        """Update `missing_hosts_reason` with the cloud provider's current list of instances."""
        if self.discovery_runner is not None:
            await self.discovery_runner.refresh_instances(
                self._known_addresses, waits_for_launching=waits_for_launching
            )

    @property
    def _known_addresses(self) -> set[Address]:
        return {*self._own_addresses, *self._live_addresses()}

    def _refresh_address(self) -> None:
        """Detect an address change, and apply it to both the announcement and the templates."""
        old_host = self.advertised.host
        has_moved = self.advertised.refresh(clock.now())
        if self.advertised.needs_saving:
            self._record_disk_result(capture_storage_error(self.advertised.save))
        if not has_moved:
            return
        self._log(
            "ring",
            f"the address of this host has changed from {old_host} to {self.advertised.host}",
        )
        if self.driver is not None:
            self.driver.change_address(self.advertised.host)
        else:
            self._execute_effects(self.node.change_address(self.advertised.host, clock.now()))
        if self.discovery_runner is not None:
            for source in self.discovery_runner.sources:
                if isinstance(source, MdnsSource):
                    source.set_own_host(self.advertised.host)
        self._on_address_change()

    def _check_alone(self) -> None:
        """Log a message once if members are expected but none responds.

        They may be down or unable to decrypt this host's packets.
        """
        discovered: set[Address] = set()
        if self.discovery_runner is not None:
            for addresses in self.discovery_runner.discovered.values():
                discovered.update(addresses)
        expects_peers = self.had_peers or bool(discovered - self._own_addresses)
        is_alone = (
            expects_peers
            and self.driver is not None
            and not self.is_waiting_for_address
            and not self.has_seen_member
            and clock.now() - self.members.me.health_changed_at >= RING_ISOLATION_WARNING_S
        )
        if is_alone and not self.is_alone:
            self._log("ring", "; next: ".join(explain_no_response(self.encrypted)))
        self.is_alone = is_alone

    def _members_to_contact(self) -> list[Announcement] | None:
        """Return the announcements of the members to contact after a restart.

        These are the live members or, if there are none, the dead members, which may recover.
        Return None if no member has been seen yet, so that the saved list is kept.
        """
        others = [member for member in self.members if member is not self.members.me]
        living = [
            member
            for member in others
            if member.health in (MemberHealth.ALIVE, MemberHealth.SUSPECT)
        ]
        contacts = living or [member for member in others if member.health is MemberHealth.DEAD]
        if not contacts and not self.has_seen_member:
            return None
        return [member.announcement for member in contacts]

    def _save_members(self) -> None:
        if (announcements := self._members_to_contact()) is not None:
            self._record_disk_result(capture_storage_error(self.store.save_members, announcements))

    def _record_disk_result(self, error: str) -> None:
        """Record the result of a disk write ("" for success), and log an error if it is new."""
        if error and error != self.last_disk_error:
            self._log("ring", f"cannot save the ring state to disk: {error}")
        self.last_disk_error = error

    @property
    def _departed_path(self) -> Path:
        return self.settings.ring_state_dir / "DEPARTED"

    @property
    def membership_epoch(self) -> int:
        """The generation since which this member has continuously belonged to the ring.

        This is 0 if the member has never left or been removed.
        """
        record = self.records.get(departed_key(self.identity.key.id))
        removal = parse_departure(record) if record is not None else None
        after_removal = removal.generation + 1 if removal is not None else 0
        return min(max(self._rejoin_generation, after_removal), self.identity.generation)

    @property
    def _rejoin_path(self) -> Path:
        return self.settings.ring_state_dir / "CAME_BACK"

    def _read_rejoin_generation(self) -> int:
        """Return the generation in which this member last rejoined, or 0 if it never did.

        An unreadable file is treated as if the member had just rejoined. At worst, one rollout then
        skips this member.
        """
        try:
            return int(self._rejoin_path.read_text())
        except OSError, ValueError:
            return 0 if is_absent(self._rejoin_path) else self.identity.generation

    def _read_departure_reason(self) -> str:
        try:
            return self._departed_path.read_text(errors="replace").strip() or "it has departed"
        except OSError as error:
            if is_absent(self._departed_path):
                return ""
            return f"{self._departed_path} cannot be read: {error.strerror}"

    def _mark_departed(self, reason: str) -> None:
        self.departure_reason = reason
        self._record_disk_result(
            capture_storage_error(write_atomic, self._departed_path, f"{reason}\n".encode())
        )


def capture_storage_error(function: Callable[..., object], *arguments: Any) -> str:
    """Call a function and return the message of its StorageError, or "" on success."""
    try:
        function(*arguments)
    except StorageError as error:
        return str(error)
    return ""
