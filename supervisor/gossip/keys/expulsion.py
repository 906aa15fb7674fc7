"""Expel a member by replacing all ring keys, and merge concurrent changes to the keys.

The key document describes the latest expulsion in these fields:

    expulsion_id   the ID of the key that it introduced
    roster         the remaining members, which can fetch the key (see ring/key_fetch/)
    expelled       the members that it and earlier expulsions have locked out
    replaced       the IDs of the keys that they have removed
    access_epoch   a random value; tokens and join rules that do not contain it are invalid
    is_exposed     whether a concurrent expulsion has given the key to an expelled member
"""

from __future__ import annotations

from collections.abc import Iterable
from hashlib import blake2b
from typing import Final

from msgspec.structs import replace

from steadlib.limits import RING_KEYS_MAX
from supervisor.gossip.keys.key_rotation import (
    REMOVED_KEY_IDS_MAX,
    IssuedKey,
    RingKeys,
    end_key_fetches,
)
from supervisor.gossip.messages import MemberId

# The roster holds a prefix of each member's ID, so that 5,000 members fit in the document.
ROSTER_ID_SIZE: Final = 12
ROSTER_MAX: Final = 5000
EXPELLED_MAX: Final = 128
EPOCH_SIZE: Final = 8


def expel(
    keys: RingKeys, new_key: IssuedKey, expelled: Iterable[MemberId], remaining: Iterable[MemberId]
) -> RingKeys:
    """Return the document in which only the `remaining` members can obtain the only key."""
    roster = {member[:ROSTER_ID_SIZE] for member in remaining}
    still_expelled = [member for member in keys.expelled if member[:ROSTER_ID_SIZE] not in roster]
    return RingKeys(
        primary=new_key.id,
        keys=(new_key,),
        removed=_take_distinct(
            [*(key.id for key in keys.keys), *keys.removed], REMOVED_KEY_IDS_MAX
        ),
        expulsion_id=new_key.id,
        expelled=_take_distinct([*expelled, *still_expelled], EXPELLED_MAX),
        roster=b"".join(sorted(roster)),
        replaced=_take_distinct(
            [*(key.id for key in keys.keys), *keys.replaced], REMOVED_KEY_IDS_MAX
        ),
        access_epoch=keys.access_epoch,
    )


def list_roster(keys: RingKeys) -> list[bytes]:
    starts = range(0, len(keys.roster), ROSTER_ID_SIZE)
    return [keys.roster[start : start + ROSTER_ID_SIZE] for start in starts]


def is_in_roster(keys: RingKeys, member: MemberId) -> bool:
    return member[:ROSTER_ID_SIZE] in list_roster(keys)


def is_locked_out(keys: RingKeys, member: MemberId, reported_key_id: bytes) -> bool:
    """Return whether a member is expelled, and has not been given a present key since.

    `reported_key_id` is the primary key that the member has last published, or b"".
    """
    is_readmitted = not keys.is_exposed and any(key.id == reported_key_id for key in keys.keys)
    return member in keys.expelled and not is_readmitted


def knows_expulsion(keys: RingKeys, other: RingKeys) -> bool:
    """Return whether `keys` descends from the latest expulsion in `other`, if there is one."""
    known_ids = {b"", keys.expulsion_id, *keys.removed, *(key.id for key in keys.keys)}
    return other.expulsion_id in known_ids


def merge_keys(first: RingKeys, second: RingKeys, *, primary: bytes) -> RingKeys:
    """Merge concurrent versions. `primary` is the primary key that was chosen last.

    A key that was added without knowledge of an expulsion is removed, because the expelled member
    may have it. After two concurrent expulsions, that is true of every key, so the result is marked
    as exposed.
    """
    # The order of the arguments must not affect the result.
    older, newer = sorted((first, second), key=lambda keys: (keys.keys, keys.removed, keys.primary))
    is_older_informed, is_newer_informed = (
        knows_expulsion(older, newer),
        knows_expulsion(newer, older),
    )
    if is_older_informed and is_newer_informed:
        return _unite(older, newer, primary)
    kept, dropped = (older, newer) if is_older_informed else (newer, older)
    kept_ids = {key.id for key in kept.keys}
    candidates = [*(key.id for key in dropped.keys), *kept.removed, *dropped.removed]
    removed = _take_distinct(
        (key_id for key_id in candidates if key_id not in kept_ids), REMOVED_KEY_IDS_MAX
    )
    if is_older_informed or is_newer_informed:
        return replace(kept, removed=removed)
    expelled = _take_distinct([*kept.expelled[:1], *dropped.expelled, *kept.expelled], EXPELLED_MAX)
    roster = {*list_roster(kept), *list_roster(dropped)}
    roster -= {member[:ROSTER_ID_SIZE] for member in expelled}
    return replace(
        kept,
        removed=removed,
        expelled=expelled,
        roster=b"".join(sorted(roster)[:ROSTER_MAX]),
        is_exposed=True,
        replaced=_take_distinct([*kept.replaced, *dropped.replaced], REMOVED_KEY_IDS_MAX),
        access_epoch=_merge_epochs(kept.access_epoch, dropped.access_epoch),
    )


def _merge_epochs(first: bytes, second: bytes) -> bytes:
    """Return an epoch that invalidates what either of the two has invalidated."""
    return first if first == second else blake2b(first + second, digest_size=EPOCH_SIZE).digest()


def _unite(older: RingKeys, newer: RingKeys, primary: bytes) -> RingKeys:
    removed = _take_distinct([*newer.removed, *older.removed], REMOVED_KEY_IDS_MAX)
    all_keys = sorted({*older.keys, *newer.keys}, reverse=True)
    # If each version has removed the keys of the other, the ring keeps the newest key.
    keys = [key for key in all_keys if key.id not in removed] or all_keys[:1]
    chosen = next((key for key in keys if key.id == primary), keys[0])
    others = [key for key in keys if key != chosen][: RING_KEYS_MAX - 1]
    # Only a merge marks a document as exposed, and that version has the longer list of expelled.
    base = max(newer, older, key=lambda keys: (keys.is_exposed, len(keys.expelled)))
    if older.expulsion_id == newer.expulsion_id and not (older.roster and newer.roster):
        base = end_key_fetches(base)
    return replace(
        base,
        primary=chosen.id,
        keys=tuple(sorted([chosen, *others], reverse=True)),
        removed=tuple(key_id for key_id in removed if key_id != chosen.id),
    )


def _take_distinct(values: Iterable[bytes], count: int) -> tuple[bytes, ...]:
    return tuple(dict.fromkeys(values))[:count]
