"""Handle `stead ring key list`, `add`, `use` and `remove` (see gossip/keys/key_rotation.py).

Members accept several keys, but encrypt with only one, the *primary*. The general rules in table.py
apply. A change is either rejected before it has any effect or confirmed once all reachable members
have adopted it. After RING_KEYS_WAIT_S seconds, the response lists the members that have not.

Responses contain only IDs, revisions and fingerprints, never key material.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from secrets import token_bytes
from typing import Final

from msgspec.structs import replace

from hart.keys.cache import KeyCache, KeyKind, KeyName, RingKey, generate_ring_key
from steadlib.errors import ConflictError, InputError, LimitError
from supervisor.api.commands.handlers import handler
from supervisor.api.commands.rings import ring_token
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.control.client import ProgressCallback
from supervisor.gossip.keys import expulsion, key_rotation
from supervisor.gossip.keys.key_rotation import DOCUMENT_KEY, IssuedKey, RingKeys, Uses
from supervisor.gossip.messages import MemberHealth, MemberId
from supervisor.gossip.records.records import NO_REVISION
from supervisor.model.groups.fact_view import read_host_fact
from supervisor.model.messages.access import (
    AddRingKey,
    ListRingKeys,
    RemoveRingKey,
    RingKeyChange,
    RingKeyChanged,
    RingKeyList,
    RingKeyUse,
    UseRingKey,
)
from supervisor.ring.keyfiles import get_key_document, load_cached_keys
from supervisor.ring.write_retry import retry_on_stale_write

# How long to wait for live members to adopt a key change. Gossip takes one second, and a busy host
# can take several.
RING_KEYS_WAIT_S: Final = 15.0


@handler()
async def show(host: Host, request: ListRingKeys, _: ProgressCallback) -> RingKeyList:
    """List the ring's keys, with the members that use each and the live ones that lack it."""
    ring = host.ring
    if ring.keyring.primary is None:
        return RingKeyList(ring=None, members=len(list_live_members(host)), keys=[], removed=[])
    keys = get_current_keys(host)
    usage = get_key_usage(host)
    rows = [
        RingKeyUse(
            id=key.id.hex(),
            revision=key.revision,
            fingerprint=RingKey(KeyName(ring.name, key.revision), key.raw).fingerprint,
            is_primary=key.id == keys.primary,
            used_by=get_member_names(
                host,
                [
                    member
                    for member in list_live_members(host)
                    if member in usage and usage[member].primary == key.id
                ],
            ),
            missing_on=get_member_names(
                host, key_rotation.find_members_without_key(key.id, usage, list_live_members(host))
            ),
        )
        for key in keys.keys
    ]
    return RingKeyList(
        ring=ring.name,
        members=len(list_live_members(host)),
        keys=rows,
        removed=[key_id.hex() for key_id in keys.removed],
    )


@handler()
async def add(host: Host, request: AddRingKey, say: ProgressCallback) -> RingKeyChanged:
    """Distribute a new key, or a key from this host's cache, for all members to accept."""
    new_key = await store_new_key(host, request, say)
    say(f"distributing key {new_key.id.hex()}; no member uses it for encryption yet")
    reply = await wait_for_adoption(
        host,
        request,
        say,
        new_key,
        lambda: key_rotation.find_members_without_key(
            new_key.id, get_key_usage(host), list_live_members(host)
        ),
        done_text="have the key",
    )
    say(f"to encrypt with this key: stead ring key use {new_key.id.hex()}")
    return reply


@retry_on_stale_write
async def store_new_key(host: Host, request: AddRingKey, say: ProgressCallback) -> IssuedKey:
    keys = get_current_keys(host, say)
    cache = get_key_cache(host)
    if request.key is not None:
        name = KeyName.parse(request.key)
        if name.name != host.ring.name:
            raise ConflictError(
                f"key {name}",
                f"does not belong to ring {host.ring.name}",
                next="stead ring key list",
            )
        cached_key = cache.load(name, KeyKind.RING)
        assert isinstance(cached_key, RingKey)
        new_key = IssuedKey(name.revision, cached_key.raw)
    else:
        revision = key_rotation.next_revision(
            keys, cache.free_revision(host.ring.name, clock.wall())
        )
        new_key = IssuedKey(revision, generate_ring_key(host.ring.name, revision).raw)
    await store_keys(host, key_rotation.add(keys, new_key))
    return new_key


@handler()
@retry_on_stale_write
async def use(host: Host, request: UseRingKey, say: ProgressCallback) -> RingKeyChanged:
    """Make all members encrypt with the given key."""
    keys = get_current_keys(host, say)
    chosen_key = key_rotation.find(keys, request.key, ring=host.ring.name)
    usage = get_key_usage(host)
    updated_keys = key_rotation.use(
        keys,
        chosen_key.id,
        lacking=get_member_names(
            host,
            key_rotation.find_members_without_key(chosen_key.id, usage, list_live_members(host)),
        ),
        force=request.force,
    )
    if absent_names := get_member_names(
        host, key_rotation.find_members_without_key(chosen_key.id, usage, list_absent_members(host))
    ):
        say(
            f"unreachable members without this key: {', '.join(absent_names)}; "
            "before they can rejoin, import the key on each with `stead ring key import`"
        )
    await store_keys(host, updated_keys)

    def list_pending() -> list[MemberId]:
        current_usage = get_key_usage(host)
        return [
            member
            for member in list_live_members(host)
            if member not in current_usage or current_usage[member].primary != chosen_key.id
        ]

    reply = await wait_for_adoption(
        host, request, say, chosen_key, list_pending, done_text="use the key"
    )
    for key in updated_keys.keys:
        if key.id != chosen_key.id:
            say(f"when the previous key is no longer needed: stead ring key remove {key.id.hex()}")
    return reply


@handler()
@retry_on_stale_write
async def remove(host: Host, request: RemoveRingKey, say: ProgressCallback) -> RingKeyChanged:
    """Make all members reject the given key.

    With `request.revoke_join_access`, the purpose is to lock out a host that has the key. All join
    tokens and join rules are then revoked as well, so that the host cannot obtain the new key.
    """
    chosen_key, updated_keys = plan_removal(host, request, say)
    if absent_names := get_member_names(
        host,
        key_rotation.find_members_using_key(
            chosen_key.id, get_key_usage(host), list_absent_members(host)
        ),
    ):
        say(
            f"unreachable members last seen using this key: {', '.join(absent_names)}; "
            "before they can rejoin, import the current key on each with `stead ring key import`"
        )
    if request.revoke_join_access:
        await ring_token.revoke_join_access(host)
        # Another command may have changed the keys in the meantime.
        chosen_key, updated_keys = plan_removal(host, request)
        updated_keys = key_rotation.end_key_fetches(updated_keys)
    await store_keys(host, updated_keys)
    if request.revoke_join_access:
        # Also revoke anything that an excluded host has written in the meantime.
        await ring_token.revoke_join_access(host)
        say(
            "revoked all join tokens and join rules, and changed the ring's fingerprint; "
            "to restore any rules: stead ring join-rules apply FILE"
        )

    def list_members_with_key() -> list[MemberId]:
        usage = get_key_usage(host)
        return [
            member
            for member in list_live_members(host)
            if member in usage and chosen_key.id in usage[member].held_key_ids
        ]

    return await wait_for_adoption(
        host, request, say, chosen_key, list_members_with_key, done_text="have removed the key"
    )


def plan_removal(
    host: Host, request: RemoveRingKey, say: ProgressCallback | None = None
) -> tuple[IssuedKey, RingKeys]:
    """Return the key to remove and the keys that remain."""
    keys = get_current_keys(host, say)
    chosen_key = key_rotation.find(keys, request.key, ring=host.ring.name)
    user_names = get_member_names(
        host,
        key_rotation.find_members_using_key(
            chosen_key.id, get_key_usage(host), list_live_members(host)
        ),
    )
    return chosen_key, key_rotation.remove(
        keys, chosen_key.id, still_using=user_names, force=request.force
    )


# Reading the key state


def get_current_keys(host: Host, say: ProgressCallback | None = None) -> RingKeys:
    """Return the ring's keys.

    If the keys have never been changed or the ring's document is unreadable, return this member's
    own keys. A manually imported key is included if this host uses it.
    """
    keyring = host.ring.keyring
    try:
        document = get_key_document(host.records) if keyring.primary is not None else None
    except InputError as error:
        document = None
        if say is not None:
            say(f"replacing the ring's unreadable key document: {error}")
    revisions = {
        key.raw: key.revision for key in load_cached_keys(get_key_cache(host), host.ring.name)
    }
    if document is None:
        return key_rotation.build_first_document(keyring, revisions)
    return key_rotation.include_imported_key(document, keyring, revisions)


def get_key_cache(host: Host) -> KeyCache:
    return KeyCache.choose(host.root, host.environ)


def get_key_usage(host: Host) -> dict[MemberId, Uses]:
    """Return the keys that each member has reported, and this host's current keys."""
    node, keyring = host.ring.node, host.ring.keyring
    reports = (
        (peer.id, read_host_fact(node.records, peer.id, key_rotation.FACT)) for peer in node.members
    )
    usage = key_rotation.collect_key_usage(
        (member, None if record is None else record.body) for member, record in reports
    )
    return usage | {node.members.me.id: Uses(keyring.primary_id, keyring.key_ids)}


def list_live_members(host: Host) -> list[MemberId]:
    """Return the members that must adopt a key change, including this host.

    Suspect members are included because they may still be alive.
    """
    return [
        member.id
        for member in host.ring.members
        if member.health in (MemberHealth.ALIVE, MemberHealth.SUSPECT)
    ]


def list_absent_members(host: Host) -> list[MemberId]:
    """Return the members that are unreachable or shut down, but may return.

    Members that were removed from the ring are not included.
    """
    return [
        member.id
        for member in host.ring.members
        if member.health is MemberHealth.DEAD
        or (member.health is MemberHealth.DEPARTED and member.announcement.departing)
    ]


def get_member_names(host: Host, members: Iterable[MemberId]) -> list[str]:
    peers = [host.ring.members.get(member_id) for member_id in members]
    return sorted(peer.display_name for peer in peers if peer is not None)


# Changing keys


async def store_keys(host: Host, keys: RingKeys) -> None:
    """Store the keys in the ring, or raise ConflictError if another change wins.

    The caller must not `await` between reading the current keys and calling this function.
    """
    record = host.records.get(DOCUMENT_KEY)
    await host.ring.put(
        DOCUMENT_KEY,
        key_rotation.encode_document(keys),
        expect=NO_REVISION if record is None else record.version.major,
    )


async def wait_for_adoption(
    host: Host,
    request: RingKeyChange,
    say: ProgressCallback,
    key: IssuedKey,
    list_pending: Callable[[], list[MemberId]],
    done_text: str,
) -> RingKeyChanged:
    """Wait until all reachable members have adopted the change.

    `done_text` completes the progress message, as in "3 of 4 members have the key".
    """
    await host.changed.wait_until(
        lambda: not list_pending(), RING_KEYS_WAIT_S if request.wait_s is None else request.wait_s
    )
    pending = get_member_names(host, list_pending())
    total = len(list_live_members(host))
    message = f"{total - len(pending)} of {total} members {done_text}"
    if pending:
        message += f"; waiting for: {', '.join(pending[:5])}"
    say(message)
    return RingKeyChanged(
        ring=host.ring.name,
        key=key.id.hex(),
        revision=key.revision,
        members=total,
        waiting_for=pending,
    )


@retry_on_stale_write
async def replace_keys(
    host: Host, *, expelled: Collection[MemberId], revokes_access: bool = False
) -> IssuedKey:
    """Replace all keys with a new one, which every known member but the expelled ones can fetch."""
    ring = host.ring
    keys = get_current_keys(host)
    live = set(list_live_members(host))
    # A member that was expelled earlier is a member again if it was given the key by hand.
    key_ids = {member: uses.primary for member, uses in get_key_usage(host).items()}
    excluded = {
        member for member in live if expulsion.is_locked_out(keys, member, key_ids.get(member, b""))
    }
    excluded.update(expelled)
    ring.absent_members.update(ring.members, host.records)
    absent = ring.absent_members.select_eligible(keys).keys() - live - excluded
    remaining = [*sorted(live - excluded), *sorted(absent)]
    if len(live) > expulsion.ROSTER_MAX:
        raise LimitError(
            "the ring",
            f"has more than {expulsion.ROSTER_MAX} members, which is the limit for an expulsion",
            next='follow "Replace the key by hand" in docs/internals/threat-model.md',
        )
    cache = get_key_cache(host)
    revision = key_rotation.next_revision(keys, cache.free_revision(ring.name, clock.wall()))
    key = IssuedKey(revision, generate_ring_key(ring.name, revision).raw)
    keys = expulsion.expel(keys, key, expelled, remaining[: expulsion.ROSTER_MAX])
    if revokes_access:
        keys = replace(keys, access_epoch=token_bytes(expulsion.EPOCH_SIZE))
    await store_keys(host, keys)
    return key
