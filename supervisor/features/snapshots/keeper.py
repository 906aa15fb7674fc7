"""Sync the ring with its snapshot in an object store (`stead sup run --ring-snapshot`).

A snapshot preserves the ring's shared state, so that new hosts can take over after all hosts are
lost. Every host reads the snapshot after a change, and writes it only if something is missing.
Writes are conditional, so a host cannot overwrite a version that it has not read.

A host without any state starts no services until it has either read the snapshot or found a ring
that is serving. A host with existing state starts its services immediately, but rejects changes to
groups until then.
"""

from __future__ import annotations

import asyncio
import dataclasses
import secrets
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from steadlib.clouds.registry import Feature
from steadlib.errors import (
    ConflictError,
    DeniedError,
    NotFoundError,
    SteadError,
    UnavailableError,
    with_next,
)
from steadlib.files import write_atomic
from steadlib.listing import summarize_names
from supervisor.api.symptom_source import SymptomSource
from supervisor.base import clock
from supervisor.base.condition import ChangeWatch
from supervisor.features.snapshots import transfer
from supervisor.features.snapshots.content import (
    LINEAGE_KEY,
    SAVED_KEYS,
    SIZE_MAX,
    Snapshot,
    decrypt,
    encrypt,
    select_records,
)
from supervisor.features.snapshots.rules import (
    LAUNCH_WAIT_S,
    MergeDecision,
    RestoreProgress,
    RingView,
    compute_recheck_interval_s,
    must_await_store,
    plan_restore,
)
from supervisor.fleet import role_key
from supervisor.gossip.keys.identity import MemberKey
from supervisor.gossip.keys.keyring import NONCE, read_key_id
from supervisor.gossip.records.records import NO_REVISION
from supervisor.model.groups.census import ServiceFailure
from supervisor.model.lock.scopes import is_declaration_key
from supervisor.model.symptom import RING_GROUP, IncidentKind, Symptom
from supervisor.ring.keyfiles import read_key_document

if TYPE_CHECKING:
    from supervisor.api.host import Host

POLL_S: Final = 2.0  # Changes within this time are saved together.
# While nothing changes, the interval between reads doubles up to this limit.
INTERVAL_MAX_S: Final = 300.0
RETRY_MAX_S: Final = 15.0
# The read timeout. A new host waits for the read even if its ring is serving.
READ_TIMEOUT_S: Final = 20.0
# The final save must not use up a spot instance's termination notice period.
CLOSE_TIMEOUT_S: Final = 15.0
# The delay before reporting an incident. Hosts that are launched together may wait several minutes
# for each other.
INCIDENT_DELAY_S: Final = 300.0
FORCE_ADVICE: Final = (
    "stead ring join --explain; if those hosts have no newer state: {command} --force"
)
NOTHING_SAVED_ADVICE: Final = (
    "check the supervisor's --ring-snapshot option, or run stead ring snapshot restore FILE"
)
ATTEMPTS: Final = 3  # Other hosts may write between this host's read and its write.


class SnapshotKeeper(SymptomSource):
    """The component that saves and restores the snapshot automatically."""

    name = "snapshot of the ring"

    def __init__(self, host: Host, url: str) -> None:
        self._host = host
        self._url = url
        scheme = url.partition(":")[0]
        cloud = host.clouds.get_provider(Feature.SNAPSHOTS, scheme)
        self._stored_object = cloud.stored_object(url)
        self._lock = asyncio.Lock()
        self._role_key: MemberKey | None = None
        self._facts: dict[str, bytes] = {}
        # Without its proof, a restarted host would seem to have lost its role.
        self._proof_file = host.settings.ring_state_dir / "ROLE_PROOF"
        if host.settings.role_key and self._proof_file.exists():
            self._facts[role_key.FACT_NAME] = self._proof_file.read_bytes()
        self._restore_pending_file = host.settings.ring_state_dir / "RESTORE_PENDING"
        # A host is new until it has completed its first restore.
        self._is_new = self._restore_pending_file.exists() or not select_records(host.records)
        self._has_restored_releases = False
        self._has_restored_secrets = False
        self._missing_secrets: list[str] = []
        self._last_error: SteadError | None = None
        self._hosts_missing_since: float | None = None
        self._next_recheck_at = 0.0
        self._restored = (Snapshot(), 0, 0)  # The result of the last restore.
        # While this is true, changes to groups are rejected because the snapshot may be newer.
        self._may_be_outdated = not self._is_new
        host.ring.guard_writes(self._refuse_early_write)
        if self._is_new:
            write_atomic(self._restore_pending_file, b"")
            host.sync.hold_services(f"{url} has not been read yet")

    def facts(self) -> dict[str, bytes]:
        return self._facts

    async def run(self) -> None:
        host = self._host
        await host.sync.wait_for_initial_sync(timeout_s=60.0)
        changes = ChangeWatch(host.sync.services_notified)
        last_inputs = self._get_sync_inputs()
        interval_s = POLL_S
        next_sync_at = clock.now()
        while True:
            if changes.consume_if_due() and (inputs := self._get_sync_inputs()) != last_inputs:
                last_inputs = inputs
                interval_s = POLL_S
                next_sync_at = clock.now()
            if host.ring.departure_reason:  # A host can return from a warm pool without a restart.
                self._may_be_outdated = True
                self._has_restored_releases = False
                interval_s = POLL_S
                next_sync_at = clock.now()
            elif clock.now() >= next_sync_at:
                await self._sync_and_report()
                next_sync_at = clock.now() + interval_s
                interval_s = min(
                    2 * interval_s, RETRY_MAX_S if self._last_error else INTERVAL_MAX_S
                )
            jitter = 0.5 + host.random_source.random()
            await asyncio.sleep(POLL_S * jitter)

    async def close(self) -> None:
        if self._is_new or self._host.ring.departure_reason:
            return
        try:
            async with asyncio.timeout(CLOSE_TIMEOUT_S):
                await self._sync_and_report()
        except TimeoutError:
            self._host.journal.write(
                "ring", "snapshot", f"the last save to {self._url} timed out", level="warning"
            )

    async def restore_now(self, *, force: bool) -> tuple[Snapshot, int, int]:
        """Sync at once, and return the snapshot and the numbers of restored records and secrets.

        With `force`, do not wait for missing hosts. Raise the error that prevents the sync, or
        NotFoundError if there is nothing to restore.
        """
        _, version = await self._read_object()
        if not version:  # A sync would only create the object.
            raise NotFoundError(self._url, "does not exist", next=NOTHING_SAVED_ADVICE)
        self._restored = (Snapshot(), 0, 0)
        self._next_recheck_at = 0.0
        if error := await self._sync_and_report(force=force):
            raise error
        snapshot, _, _ = self._restored
        if not snapshot.groups and all(record.key == LINEAGE_KEY for record in snapshot.records):
            raise NotFoundError(
                self._url,
                "contains no service groups or ring settings; a supervisor creates such an object "
                "if it finds none",
                next=NOTHING_SAVED_ADVICE,
            )
        return self._restored

    async def list_symptoms(self) -> list[Symptom]:
        if self._last_error is None:
            return []
        failure = ServiceFailure(
            reason=f"the ring snapshot is out of sync: {self._last_error}",
            since=round(clock.wall()),
        )
        hostname = self._host.sys.hostname
        advice = self._last_error.next or f"check {self._url}"
        return [
            Symptom(
                kind=IncidentKind.BACKUP,
                group=RING_GROUP,
                host=hostname,
                failure=failure,
                next_step=advice,
                report_after_s=INCIDENT_DELAY_S,
            )
        ]

    def _get_sync_inputs(self) -> object:
        """Return a value that changes whenever a sync may have something to do."""
        return (
            transfer.view_ring(self._host),
            transfer.list_releases(self._host),
            transfer.choose_format(self._host),
            self._host.ring.keyring.primary_id,
        )

    def _refuse_early_write(self, key: str) -> None:
        """Reject a write that could conflict with a snapshot that has not been read yet.

        The new revision might share no history with the snapshot, or take precedence over newer
        data in it.
        """
        if not SAVED_KEYS.fullmatch(key):
            return
        # Documents of a former Habitat supervisor are imported before the initial sync is complete.
        if (
            self._may_be_outdated
            and (key.startswith("group/") or is_declaration_key(key))
            and self._host.sync.is_initial_sync_complete
        ):
            raise UnavailableError(
                "the ring",
                f"is not accepting changes yet: {self._url} has not been read and may contain "
                "newer state",
                next="try again later, or restart the supervisor without --ring-snapshot",
            )
        if self._is_new and not select_records(self._host.records):
            raise UnavailableError(
                "the ring",
                f"is not accepting changes yet: {self._host.sync.hold_reason}",
                next="try again later",
            )

    async def _sync_and_report(self, *, force: bool = False) -> SteadError | None:
        """Sync with the snapshot, and return the error if that fails."""
        host = self._host
        previous_error = self._last_error
        try:
            await self._sync_with_retries(force=force)
            self._may_be_outdated = False
            self._allow_services_to_start()
            self._check_secrets()
            self._last_error = None
        except SteadError as error:
            self._last_error = error
            if str(error) != str(previous_error):
                host.journal.write("ring", "snapshot", with_next(error), level="warning")
            ring = transfer.view_ring(host)
            if not must_await_store(error, ring):
                self._may_be_outdated = False
            if ring.is_serving:
                self._allow_services_to_start()
                if self._role_key and not host.shutdown_reason:
                    with suppress(SteadError):  # The next sync tries again.
                        await role_key.share_secrets(host, self._role_key)
            elif self._is_new:
                host.sync.hold_services(f"the ring snapshot has not been restored: {error}")
        return self._last_error

    def _allow_services_to_start(self) -> None:
        self._restore_pending_file.unlink(missing_ok=True)
        self._is_new = False
        self._host.sync.hold_services("")  # An empty reason lifts the hold.

    def _check_secrets(self) -> None:
        """Raise DeniedError if the snapshot lacks a secret that a service of this host uses."""
        used = {f"{group}/{name}" for group, name in self._host.secrets.list_ring_secrets()}
        if missing := sorted(used.intersection(self._missing_secrets)):
            group = missing[0].partition("/")[0]
            command = f"stead config secret-readers {group} --add {self._host.sys.hostname}"
            raise DeniedError(
                self._url,
                f"is missing the secrets {summarize_names(missing)}",
                next=f"on a host that can read them: {command}",
            )

    async def _sync_with_retries(self, *, force: bool) -> None:
        async with self._lock:
            for _ in range(ATTEMPTS):
                if await self._sync(force=force):
                    return
        raise UnavailableError(self._url, "was not saved, because other hosts kept changing it")

    async def _sync(self, *, force: bool) -> bool:
        """Restore what the ring lacks and save what the snapshot lacks.

        Return False if another host wrote the snapshot first.
        """
        host = self._host
        data, version = await self._read_object()
        keyring = host.ring.keyring
        stored = Snapshot()
        if version and not self._predates_expulsion(data):
            stored = await asyncio.to_thread(decrypt, data, keyring, thing=self._url)
            await self._restore(stored, force=force)
        current = transfer.take_snapshot(host, stored, adds_values=not host.settings.role_key)
        public_key = self._role_key.public_key if self._role_key else b""
        if not public_key:
            current = dataclasses.replace(
                current, hosts=current.hosts | {host.ring.identity.key.public_key}
            )
        self._missing_secrets = transfer.list_missing_secrets(host, current, public_key)
        # The lineage record identifies the ring that a snapshot belongs to. It is published only if
        # this write succeeds.
        if host.records.get(LINEAGE_KEY) is None:
            lineage = host.records.draft_document(
                LINEAGE_KEY,
                secrets.token_bytes(16),
                expect=NO_REVISION,
                author=host.ring.identity.key,
            )
            current = dataclasses.replace(current, records=current.records | {lineage})
        # An unchanged snapshot is still rewritten after the ring key has been rotated.
        if current == stored and keyring.uses_primary(data):
            return True
        data = await asyncio.to_thread(encrypt, current, keyring, secrets.token_bytes(NONCE))
        if not await self._stored_object.write(data, replacing=version):
            return False
        await transfer.restore_records(host, current)  # This publishes a new lineage record.
        return True

    def _predates_expulsion(self, data: bytes) -> bool:
        """Return whether an expelled host has the snapshot's key, and so may have written it."""
        keys = read_key_document(self._host.records)
        return keys is not None and read_key_id(data) in keys.replaced and not self._is_new

    async def _read_object(self) -> tuple[bytes, str]:
        """Return the object's content and version. The version is empty if it does not exist."""
        try:
            async with asyncio.timeout(READ_TIMEOUT_S):
                await self._load_role_key()
                return await self._stored_object.read(SIZE_MAX)
        except TimeoutError:
            raise UnavailableError(
                self._url, f"did not respond within {READ_TIMEOUT_S:g} s"
            ) from None

    async def _load_role_key(self) -> None:
        if self._host.settings.role_key and self._role_key is None:
            self._role_key = await role_key.load(self._host)
            self._facts = {role_key.FACT_NAME: role_key.build_proof(self._host, self._role_key)}
            self._host.ring.publish()
            write_atomic(self._proof_file, self._facts[role_key.FACT_NAME])

    async def _view_ring(self) -> RingView:
        """Return the view of the ring, after checking that its missing hosts still exist."""
        host, now = self._host, clock.now()
        ring = transfer.view_ring(host)
        if ring.is_serving or not ring.incomplete_reason:
            self._hosts_missing_since = None
            return ring
        if self._hosts_missing_since is None:
            self._hosts_missing_since = now
        if now >= self._next_recheck_at and not host.shutdown_reason:
            self._next_recheck_at = now + compute_recheck_interval_s(len(host.ring.list_peers()))
            await host.ring.recheck_missing_hosts(
                waits_for_launching=now - self._hosts_missing_since < LAUNCH_WAIT_S
            )
        return transfer.view_ring(host)

    async def _restore(self, stored: Snapshot, *, force: bool) -> None:
        host = self._host
        ring = await self._view_ring()
        if force:
            ring = replace(ring, incomplete_reason="")
        progress = RestoreProgress(
            is_new=self._is_new,
            is_stopping=bool(host.shutdown_reason),
            has_restored_releases=self._has_restored_releases,
            has_restored_secrets=self._has_restored_secrets,
        )
        plan = plan_restore(stored, ring, progress)
        if plan.verdict is MergeDecision.WAIT:
            raise UnavailableError(
                "the ring",
                f"may still have hosts: {ring.incomplete_reason}",
                next=FORCE_ADVICE.format(command="stead ring snapshot restore"),
            )
        if plan.verdict is MergeDecision.UNRELATED:
            raise ConflictError(
                self._url,
                "shares no history with this ring, so it was neither restored nor overwritten",
                next=(
                    "rename the object to save the running ring, or replace all hosts at once to "
                    "restore it"
                ),
            )
        if count := await transfer.restore_records(host, stored):
            host.journal.write("ring", "snapshot", f"restored {count} records from {self._url}")
        self._restored = (stored, count, 0)
        self._may_be_outdated = False
        if plan.restores_secrets and self._role_key:
            # The snapshot has values only if hosts without a role key have saved it.
            await transfer.restore_secrets(host, dataclasses.replace(stored, hosts=frozenset()))
            await role_key.share_secrets(host, self._role_key)
        if plan.restores_releases:
            await transfer.restore_releases(
                host, stored, removes_former_hosts=plan.removes_former_hosts
            )
            self._has_restored_releases = True
        if not plan.restores_secrets:
            return
        if secret_count := await transfer.restore_secrets(
            host, stored, removes_former_hosts=plan.removes_former_hosts
        ):
            self._has_restored_secrets = True
            self._restored = (stored, count, secret_count)
            host.journal.write(
                "ring", "snapshot", f"this host is now a reader of {secret_count} more secrets"
            )
