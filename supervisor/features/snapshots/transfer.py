"""Take a snapshot of this host's ring, or restore a snapshot into the ring.

The ring's shared state consists of *records*. Each secret is *sealed* (encrypted) for a set of
hosts, its *readers*. content.py describes the snapshot's fields.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from hart.ident import Ident
from steadlib.errors import ConflictError, DeniedError, SteadError, TrustError
from steadlib.listing import summarize_names
from supervisor.base import clock
from supervisor.cluster.rollout.core import document
from supervisor.cluster.rollout.core.handover import vacate_if_orphaned
from supervisor.features.snapshots import rules
from supervisor.features.snapshots.content import FORMAT, LOCKED_FORMAT, Snapshot, select_records
from supervisor.gossip.keys.identity import member_id
from supervisor.model.lock.operator_list import NEVER_LOCKED
from supervisor.model.secrets import sealed
from supervisor.model.secrets.removed_readers import get_removed_readers
from supervisor.model.spec.spec import ServiceGroup, Strategy
from supervisor.ring.admission.secret_permits import rules_key
from supervisor.ring.lock.core.trust import PERMIT_SECRET

if TYPE_CHECKING:
    from supervisor.api.host import Host


def view_ring(host: Host) -> rules.RingView:
    census = host.census
    serving = {
        member.sys.member_id
        for group in census.groups
        for member in census.reachable_members(group)
        if member.serving
    }
    return rules.RingView(
        records=select_records(host.records),
        members={member.announcement.public_key for member in host.ring.members},
        is_serving=bool(serving),
        is_serving_elsewhere=bool(serving - {host.sys.member_id}),
        incomplete_reason=host.ring.missing_hosts_reason,
    )


def list_releases(host: Host) -> dict[str, str]:
    """Return the release of each rolling-update group whose serving members all run it."""
    census = host.census
    releases: dict[str, str] = {}
    for group in census.groups:
        running = {
            member.pkg
            for member in census.reachable_members(group)
            if member.serving and member.strategy == Strategy.ROLLING
        }
        if len(running) == 1:
            releases[str(group)] = str(running.pop())
    return releases


def take_snapshot(host: Host, previous: Snapshot, *, adds_values: bool = True) -> Snapshot:
    """Return a snapshot of the ring's current state.

    `previous` supplies the secrets that this host cannot decrypt.
    """
    values: dict[bytes, str] = {}
    data_keys: dict[bytes, bytes] = {}
    readers: set[bytes] = set()
    for group, name, record, secret in sealed.iter_secrets(host.records):
        readers.update(secret.readers)
        if not adds_values and record.signature not in previous.values:
            continue
        if host.records.is_locked and (
            data_key := previous.data_keys.get(record.signature)
            or (sealed.open_data_key(secret, host.ring.identity.key) if adds_values else None)
        ):
            data_keys[record.signature] = data_key
        if record.signature in previous.values:
            values[record.signature] = previous.values[record.signature]
        else:
            with suppress(SteadError):
                values[record.signature] = sealed.unseal(
                    secret, group, name, host.ring.identity.key
                )
    releases = {**previous.releases, **list_releases(host)}
    rolled_out = set(host.rollouts.list_groups())
    return Snapshot(
        records=select_records(host.records),
        values=values,
        data_keys=data_keys,
        releases={group: release for group, release in releases.items() if group not in rolled_out},
        hosts=frozenset(
            key for key in previous.hosts if key in readers or host.ring.members.get(member_id(key))
        ),
        format=choose_format(host),
    )


def choose_format(host: Host) -> int:
    return FORMAT if host.ring.lock.operators == NEVER_LOCKED else LOCKED_FORMAT


def list_missing_secrets(host: Host, snapshot: Snapshot, role_key: bytes = b"") -> list[str]:
    return [
        f"{group}/{name}"
        for group, name, record, secret in sealed.iter_secrets(host.records)
        if record.signature not in snapshot.values and role_key not in secret.readers
    ]


async def restore_records(host: Host, snapshot: Snapshot) -> int:
    """Store the records that are newer than the ring's and return how many were stored.

    Raise TrustError if the lock rejects records, unless a later operator list explains that.
    """
    newer = rules.find_newer(snapshot, host.records)
    rejected = [record for record in newer if not await host.ring.adopt(record)]
    for record in rules.find_displaced_configs(snapshot, host.records):
        await host.ring.adopt(record)
    lost = [record.key for record in rejected if not rules.is_bookkeeping(record)]
    if lost and not rules.predates(snapshot, host.ring.lock.operators):
        raise TrustError(
            "the snapshot",
            f"has changes that none of this host's operators has approved: {summarize_names(lost)}",
            next="give --operators the ring's current operators; if the ring was not locked, start "
            "the hosts without that option, then run stead ring lock FILE",
        )
    return len(newer) - len(rejected)


async def restore_secrets(
    host: Host, snapshot: Snapshot, *, removes_former_hosts: bool = False, only: str = ""
) -> int:
    """Make this host a reader of each secret whose current value is in the snapshot."""
    own_key = host.ring.identity.key.public_key
    count = 0
    alive_host_keys = {
        member.announcement.public_key for member in host.ring.members.list_live_members()
    }
    # In a locked ring, a host needs a group's permit before it can share the group's certificates.
    stored = sorted(sealed.iter_secrets(host.records), key=lambda row: row[1] != PERMIT_SECRET)
    for group, name, record, secret in stored:
        is_wanted = only in ("", name) and record.signature in snapshot.values
        if own_key in secret.readers or not is_wanted:
            continue
        removed = get_removed_readers(host.records, group)
        if own_key in removed:
            continue
        readers = {own_key, *secret.readers, *(snapshot.hosts & alive_host_keys)} - removed
        if removes_former_hosts:
            former_hosts = snapshot.hosts - alive_host_keys - {own_key}
            if name == PERMIT_SECRET:  # A member that is rebooting needs its permit at once.
                former_hosts -= {member.announcement.public_key for member in host.ring.members}
            readers -= former_hosts
        role_rules = host.records.get(rules_key(group))
        if role_rules and role_rules.author in secret.readers:
            readers.add(role_rules.author)  # The rules apply only while their author is a reader.
        if not host.records.is_locked:
            value = snapshot.values[record.signature]
            resealed = sealed.reseal(secret, group, name, value, readers)
        elif record.signature in snapshot.data_keys:
            resealed = sealed.share(secret, snapshot.data_keys[record.signature], readers)
        else:
            continue
        # Another host may have changed the secret meanwhile, or this one may have no permit.
        with suppress(ConflictError, DeniedError):
            await host.ring.put(record.key, resealed.encode_body(), expect=record.version.major)
            count += 1
    return count


async def restore_releases(
    host: Host, snapshot: Snapshot, *, removes_former_hosts: bool = False
) -> None:
    """Set the desired release of groups that have no hosts.

    Also leave any rollout that has lost all of its hosts to the group's next members.
    """
    if host.records.is_locked:
        await restore_secrets(
            host, snapshot, removes_former_hosts=removes_former_hosts, only=PERMIT_SECRET
        )
    members = {member.id for member in host.ring.members}
    for name in snapshot.groups:
        group = ServiceGroup.parse(name)
        current = host.rollouts.get_rollout(group)
        rollout = None
        is_serving = any(member.serving for member in host.census.reachable_members(group))
        if current is not None:
            rollout = vacate_if_orphaned(current, members, clock.wall())
        elif (
            not is_serving
            and name in snapshot.releases
            and host.records.get(document.key_of(group)) is None
        ):
            rollout = rules.build_initial_rollout(
                group, Ident.parse_full(snapshot.releases[name]), clock.wall()
            )
        if rollout is not None:
            # Another new host may have written this rollout, or this one may have no permit.
            with suppress(ConflictError, DeniedError):
                await host.proposer.write(rollout, over=current)
