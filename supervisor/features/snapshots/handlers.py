"""Handle `stead ring snapshot save` and `restore`.

A snapshot is an encrypted file with the state that the ring shares. Both commands accept only local
requests, because a snapshot contains secrets.
"""

from __future__ import annotations

import asyncio
import secrets
from pathlib import Path

from steadlib.errors import ConflictError, NotFoundError, UnavailableError, UsageError
from steadlib.files import read_optional, write_atomic
from steadlib.listing import summarize_names
from supervisor.api.commands.handlers import handler
from supervisor.api.host import Host
from supervisor.base.control.client import ProgressCallback
from supervisor.features.snapshots import transfer
from supervisor.features.snapshots.content import (
    LINEAGE_KEY,
    SIZE_MAX,
    Snapshot,
    decrypt,
    encrypt,
    select_records,
)
from supervisor.features.snapshots.keeper import FORCE_ADVICE, SnapshotKeeper
from supervisor.features.snapshots.messages import (
    RestoreSnapshot,
    SaveSnapshot,
    SnapshotRestored,
    SnapshotSaved,
)
from supervisor.features.snapshots.rules import (
    MergeDecision,
    decide_merge,
    find_diverged,
    find_newer,
)
from supervisor.gossip.keys.keyring import NONCE
from supervisor.gossip.records.records import NO_REVISION
from supervisor.model.secrets import sealed
from supervisor.ring import permits


async def read_snapshot(host: Host, path: Path) -> Snapshot | None:
    if host.ring.keyring.primary is None:
        cause = "requires a ring key for encryption, but this host has none"
        raise UsageError(
            "snapshot",
            cause,
            next=(
                "run `stead ring key generate NAME` or `stead ring key import`, then restart the "
                "supervisor"
            ),
        )
    await host.sync.wait_for_initial_sync(timeout_s=60.0)
    data = await asyncio.to_thread(read_optional, path, limit=SIZE_MAX)
    if not data:
        return None
    return await asyncio.to_thread(decrypt, data, host.ring.keyring, thing=str(path))


@handler()
async def save(host: Host, request: SaveSnapshot, _: ProgressCallback) -> SnapshotSaved:
    path = Path(request.path)
    previous = await read_snapshot(host, path) or Snapshot()
    is_unrelated = bool(previous.records) and previous.records.isdisjoint(
        select_records(host.records)
    )
    if is_unrelated or find_newer(previous, host.records):
        raise ConflictError(
            str(path),
            "was not overwritten because it contains state that this ring does not have",
            next="restore the snapshot first, or save to another file",
        )
    # The lineage record is a random ID that shows which ring a snapshot belongs to.
    if host.records.get(LINEAGE_KEY) is None:
        await host.ring.put(LINEAGE_KEY, secrets.token_bytes(16), expect=NO_REVISION)
    snapshot = transfer.take_snapshot(host, previous)
    missing = transfer.list_missing_secrets(host, snapshot)
    data = await asyncio.to_thread(encrypt, snapshot, host.ring.keyring, secrets.token_bytes(NONCE))
    await asyncio.to_thread(write_atomic, path, data, mode=0o600)
    host.journal.write("ring", "snapshot", f"saved to {path}")
    return SnapshotSaved(ring=host.ring.name, groups=snapshot.groups, missing_secrets=missing)


@handler()
async def restore(host: Host, request: RestoreSnapshot, _: ProgressCallback) -> SnapshotRestored:
    if request.path:
        restored = await restore_file(host, Path(request.path), force=request.force)
    elif host.settings.ring_snapshot:
        await host.sync.wait_for_initial_sync(timeout_s=60.0)
        restored = await host.parts[SnapshotKeeper].restore_now(force=request.force)
    else:
        raise UsageError(
            "FILE",
            "is required, because this supervisor runs without --ring-snapshot",
            next="stead ring snapshot restore FILE",
        )
    snapshot, count, secret_count = restored
    own_key = host.ring.identity.key.public_key
    missing, unpermitted = [], []
    for group, name, record, secret in sealed.iter_secrets(host.records):
        if own_key not in secret.readers:
            missing.append(f"{group}/{name}")
            if record.signature in snapshot.values and permits.lacks_permit(host.ring, group):
                unpermitted.append(f"{group}/{name}")
    return SnapshotRestored(
        groups=snapshot.groups,
        records=count,
        secrets=secret_count,
        missing_secrets=missing,
        unpermitted_secrets=unpermitted,
    )


async def restore_file(host: Host, path: Path, *, force: bool) -> tuple[Snapshot, int, int]:
    """Restore a file, and return its snapshot and the numbers of restored records and secrets."""
    if (snapshot := await read_snapshot(host, path)) is None:
        raise NotFoundError(
            str(path),
            "is empty or does not exist",
            next="specify a file created by `stead ring snapshot save`",
        )
    if not force:
        await host.ring.recheck_missing_hosts(waits_for_launching=True)
    ring = transfer.view_ring(host)
    if ring.incomplete_reason and not force:
        raise UnavailableError(
            "the ring",
            f"may have hosts with newer state: {ring.incomplete_reason}",
            next=FORCE_ADVICE.format(command=f"stead ring snapshot restore {path}"),
        )
    if decide_merge(snapshot, ring) is MergeDecision.UNRELATED:
        cause = "already has services or settings and shares no history with the snapshot"
        raise ConflictError(
            f"ring {host.ring.name}",
            cause,
            next="restore the snapshot on a new host before loading services",
        )
    if diverged := find_diverged(snapshot, ring.records):
        cause = "changed independently in the ring and in the snapshot, so nothing was restored"
        raise ConflictError(
            summarize_names(diverged),
            cause,
            next="restore the snapshot on a new host that is not in this ring",
        )
    count = await transfer.restore_records(host, snapshot)
    await transfer.restore_releases(host, snapshot)
    secret_count = await transfer.restore_secrets(host, snapshot)
    host.journal.write("ring", "snapshot", f"restored {count} records from {path}")
    return snapshot, count, secret_count
