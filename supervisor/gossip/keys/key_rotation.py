"""Rotate ring keys without downtime, using a document that all members share.

The shared document lists the ring's keys. Each member also publishes a fact that names the key with
which it encrypts ("primary") and the keys with which it can decrypt ("held").

    ring/keys           {"primary": id, "keys": {id: raw}, "revisions": {id: 14 digits},
                         "removed": [id, …]}
    member/<id>/keys    {"primary": id, "held": [id, …]}

A rotation has three steps. First the new key is added, so that all members can decrypt with it.
Then it becomes the primary key, so that all members encrypt with it. Finally the old key is
removed. Unless it is forced, each step requires all live members to have confirmed the previous
step, and the error names those that have not.

A key's revision is the timestamp in its name, such as 20260131120000. A new key must have a higher
revision than all existing keys, so that the latest revision in a host's key cache (its directory of
key files) is always the newest key. Members apply the document as it is. A local key that the
document does not list can still decrypt, but a removed key never can.

A member that was down while a key was added and made primary can no longer communicate with the
ring. The operator must import the key manually (see MISSED_ROTATION_ERROR).

The document is encrypted like any other packet, so an attacker who has an old key and recorded
traffic also obtains the new key. An expulsion replaces the keys without that risk (see
expulsion.py).

See ring/keyfiles.py for key files and commands/rings/ring_key.py for the commands.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Annotated, Final, NamedTuple

from msgspec import Meta, Struct, field
from msgspec.structs import replace

from steadlib.errors import ConflictError, FormatError, InputError, LimitError, NotFoundError
from steadlib.limits import RING_CONFIG_MAX, RING_FACT_MAX, RING_KEYS_MAX
from steadlib.listing import summarize_names
from steadlib.messages import from_plain, to_plain
from steadlib.wire import decode_map, encode
from supervisor.gossip.keys.keyring import KEY_SIZE, Keyring, key_id
from supervisor.gossip.messages import MemberId, Record

# The number of removed key IDs to remember. This covers five years of monthly rotation.
REMOVED_KEY_IDS_MAX: Final = 64
DOCUMENT_KEY: Final = "ring/keys"
FACT: Final = "keys"  # The name of the member fact, without the member prefix.
# The cause of the error, and the advice on what to do next.
MISSED_ROTATION_ERROR: Final = (
    (
        "another member encrypts with a key that this host does not have: "
        "one of the two hosts missed a ring key rotation"
    ),
    (
        "compare stead ring key list on both hosts; then run stead ring key export NAME on the "
        "other host and stead ring key import on this host, and kill the supervisor process (stead "
        "sup status shows its pid): it restarts, and services keep running; "
        "do none of this if one of the hosts was expelled"
    ),
)
_REVISION_PATTERN: Final = re.compile(r"[0-9]{14}", re.ASCII)  # A timestamp such as 20260131120000.
_OLDEST_REVISION: Final = "0" * 14
_ID_PREFIX_MIN: Final = 4  # The number of hexadecimal digits that can stand for a key ID.
_NAMES_SHOWN: Final = 5
KeyId = Annotated[bytes, Meta(min_length=8, max_length=8)]


class IssuedKey(NamedTuple):
    """A ring key together with the revision under which key caches store it."""

    revision: str
    raw: bytes

    @property
    def id(self) -> bytes:
        return key_id(self.raw)

    def __repr__(self) -> str:
        return f"Issued({self.revision}, {self.id.hex()})"


class RingKeys(Struct, frozen=True):
    """The parsed content of the key document.

    `keys` is sorted by revision, newest first. `removed` holds key IDs, most recently removed
    first. expulsion.py explains the other fields.
    """

    primary: bytes
    keys: tuple[IssuedKey, ...]
    removed: tuple[bytes, ...] = ()
    expulsion_id: bytes = b""
    expelled: tuple[MemberId, ...] = ()
    roster: bytes = b""
    is_exposed: bool = False
    replaced: tuple[bytes, ...] = ()
    access_epoch: bytes = b""

    def get(self, target_id: bytes) -> IssuedKey | None:
        return next((key for key in self.keys if key.id == target_id), None)


class KeysDocument(Struct, omit_defaults=True):
    """The serialized form of `RingKeys`. `keys` and `revisions` are indexed by key ID."""

    primary: bytes
    keys: dict[bytes, bytes]
    revisions: dict[object, object]  # Only the entries for IDs in `keys` have to be valid.
    removed: Annotated[tuple[KeyId, ...], Meta(max_length=REMOVED_KEY_IDS_MAX)]
    expulsion_id: bytes = b""
    expelled: tuple[MemberId, ...] = ()
    roster: bytes = b""
    is_exposed: bool = False
    replaced: tuple[bytes, ...] = ()
    access_epoch: bytes = b""


class Uses(Struct, frozen=True):
    """The IDs that a member publishes for its primary key and for all keys that it holds."""

    primary: bytes
    held_key_ids: Annotated[tuple[KeyId, ...], Meta(max_length=2 * RING_KEYS_MAX)] = field(
        name="held"
    )


# --- Serialization


def parse_document(body: bytes) -> RingKeys:
    """Parse the key document. Raise FormatError or LimitError if it is invalid."""
    document = from_plain(
        decode_map(body, subject=DOCUMENT_KEY, limit=RING_CONFIG_MAX),
        KeysDocument,
        thing=DOCUMENT_KEY,
    )
    primary, keys, revisions = document.primary, document.keys, document.revisions
    if not 0 < len(keys) <= RING_KEYS_MAX:
        raise LimitError(DOCUMENT_KEY, f"has {len(keys)} keys, but must have 1 to {RING_KEYS_MAX}")
    issued = []
    for listed_id, raw in keys.items():
        revision = revisions.get(listed_id)
        if len(raw) != KEY_SIZE or listed_id != key_id(raw):
            raise FormatError(
                DOCUMENT_KEY, "contains a key that is invalid or does not match its ID"
            )
        if not isinstance(revision, str) or not _REVISION_PATTERN.fullmatch(revision):
            raise FormatError(DOCUMENT_KEY, "has a key without a revision")
        issued.append(IssuedKey(revision, raw))
    removed = tuple(removed_id for removed_id in document.removed if removed_id not in keys)
    if primary not in keys:
        raise FormatError(DOCUMENT_KEY, "does not contain its primary key")
    return RingKeys(
        primary,
        _sort_newest_first(issued),
        removed,
        document.expulsion_id,
        document.expelled,
        document.roster,
        document.is_exposed,
        document.replaced,
        document.access_epoch,
    )


def encode_document(keys: RingKeys) -> bytes:
    """Serialize the keys as the body of the key document."""
    raw_keys = {key.id: key.raw for key in keys.keys}
    revisions: dict[object, object] = {key.id: key.revision for key in keys.keys}
    document = KeysDocument(
        keys.primary,
        raw_keys,
        revisions,
        keys.removed,
        keys.expulsion_id,
        keys.expelled,
        keys.roster,
        keys.is_exposed,
        keys.replaced,
        keys.access_epoch,
    )
    return encode(to_plain(document))


def build_usage_fact(keyring: Keyring) -> dict[str, bytes]:
    """Return the fact that describes the local keyring, indexed by its unprefixed name.

    The result is empty if the keyring has no keys.
    """
    if keyring.primary is None:
        return {}
    return {FACT: encode(to_plain(Uses(keyring.primary_id, keyring.key_ids)))}


def collect_key_usage(facts: Iterable[tuple[MemberId, bytes | None]]) -> dict[MemberId, Uses]:
    """Return each member's published key usage, skipping missing and invalid facts."""
    usage_by_member = {}
    for member, body in facts:
        if body is not None and (uses := _parse_key_usage(body)) is not None:
            usage_by_member[member] = uses
    return usage_by_member


def _parse_key_usage(body: bytes) -> Uses | None:
    try:
        uses = from_plain(decode_map(body, subject=FACT, limit=RING_FACT_MAX), Uses, thing=FACT)
    except InputError:
        return None
    return uses if uses.primary in uses.held_key_ids else None


def _sort_newest_first(keys: Iterable[IssuedKey]) -> tuple[IssuedKey, ...]:
    return tuple(sorted(keys, reverse=True))


# --- Applying the document


def build_startup_keyring(
    ring: str, cached: Iterable[IssuedKey], document: RingKeys | None
) -> Keyring:
    """Build the startup keyring from the key cache and the last known key document.

    The document determines the primary key, with one exception. If a cached key is not in the
    document and is newer than the document's primary key, it was imported manually after this host
    missed a rotation, and it becomes the primary key. Without a document, the newest key is the
    primary key, as in Habitat.
    """
    document_keys = document.keys if document is not None else ()
    removed_ids = document.removed if document is not None else ()
    document_ids = {key.id for key in document_keys}
    local_keys = [
        key
        for key in _sort_newest_first(cached)
        if key.id not in document_ids and key.id not in removed_ids
    ]
    document_primary = document.get(document.primary) if document is not None else None
    if document is not None and document_primary is not None and document.expulsion_id:
        # The expelled member may have any older key.
        local_keys = [key for key in local_keys if key.revision > document_primary.revision]
    primary = document_primary
    if local_keys:
        newest_local = local_keys[0]
        if document_primary is None or newest_local.revision > document_primary.revision:
            primary = newest_local
    if primary is None:
        return Keyring(ring)
    # The document's primary key comes first, so that it is kept even if the keyring is full.
    candidates = (document_primary or primary, *document_keys, *local_keys)
    secondaries = _select_secondary_keys(primary, [key.raw for key in candidates])
    return Keyring(ring, primary.raw, secondaries)


def is_manually_imported(keyring: Keyring, document: RingKeys | None) -> bool:
    """Return whether the primary key was imported manually and older keys are still in use."""
    if document is None:
        return len(keyring.keys) > 1
    return document.get(keyring.primary_id) is None


def apply_document(keyring: Keyring, record: Record) -> Keyring:
    """Return the keyring that results from applying the key document.

    The result has the document's keys and primary key, plus as many unlisted local keys as fit,
    unless a member has been expelled. An unencrypted ring never acquires keys this way. Raise
    FormatError or LimitError if the document is invalid.
    """
    if keyring.primary is None or record.body is None:
        return keyring
    document = parse_document(record.body)
    issued = document.get(document.primary)
    assert issued is not None
    document_keys = [key.raw for key in document.keys]
    local_keys = [raw for raw in keyring.keys if key_id(raw) not in document.removed]
    if document.expulsion_id:
        local_keys = []
    return Keyring(
        keyring.ring, issued.raw, _select_secondary_keys(issued, [*document_keys, *local_keys])
    )


def _select_secondary_keys(primary: IssuedKey, raw_keys: Iterable[bytes]) -> tuple[bytes, ...]:
    """Return the distinct keys other than the primary key, up to a keyring's capacity."""
    distinct = tuple(dict.fromkeys(raw for raw in raw_keys if raw != primary.raw))
    return distinct[: RING_KEYS_MAX - 1]


# --- Commands


def build_first_document(keyring: Keyring, revisions: Mapping[bytes, str]) -> RingKeys:
    """Build the ring's first key document from the local keyring.

    `revisions` is indexed by raw key. A key that is no longer in the cache is treated as the
    oldest.
    """
    if keyring.primary is None:
        raise ConflictError(
            "ring",
            "has no key, and encryption cannot be enabled while the ring is running",
            next="run stead ring key generate NAME, then restart the supervisor",
        )
    issued = [IssuedKey(revisions.get(raw, _OLDEST_REVISION), raw) for raw in keyring.keys]
    return RingKeys(keyring.primary_id, _sort_newest_first(issued))


def include_imported_key(
    document: RingKeys, keyring: Keyring, revisions: Mapping[bytes, str]
) -> RingKeys:
    """Return the document, updated to include a manually imported primary key.

    If this process started with such a key (see `build_startup_keyring`), the key becomes the
    document's primary key, so that the ring never reverts to the abandoned key.
    """
    if keyring.primary is None or document.get(keyring.primary_id) is not None:
        return document
    imported_key = IssuedKey(revisions.get(keyring.primary, _OLDEST_REVISION), keyring.primary)
    return replace(
        end_key_fetches(document),
        primary=imported_key.id,
        keys=_sort_newest_first([imported_key, *document.keys[: RING_KEYS_MAX - 1]]),
    )


def end_key_fetches(keys: RingKeys) -> RingKeys:
    """Stop giving the keys to the members that an earlier expulsion left in the ring."""
    return replace(keys, roster=b"", replaced=())


def add(keys: RingKeys, new_key: IssuedKey) -> RingKeys:
    """Add a key with which all members can decrypt."""
    if keys.get(new_key.id) is not None:
        raise ConflictError(
            f"key {new_key.id.hex()}", "is already a key of the ring", next="stead ring key list"
        )
    if new_key.id in keys.removed:
        raise ConflictError(
            f"key {new_key.id.hex()}",
            "was removed from the ring",
            next="generate a new key: stead ring key add",
        )
    if len(keys.keys) >= RING_KEYS_MAX:
        raise LimitError(
            "ring keys",
            f"the limit of {RING_KEYS_MAX} has been reached",
            next="remove an unused key: stead ring key remove",
        )
    if new_key.revision <= keys.keys[0].revision:
        raise ConflictError(
            f"key {new_key.revision}",
            f"is not newer than the ring's latest key {keys.keys[0].revision}, and key caches "
            "always use the latest revision",
            next="generate a new key: stead ring key add",
        )
    return replace(keys, keys=_sort_newest_first([*keys.keys, new_key]))


def use(
    keys: RingKeys, target_id: bytes, *, lacking: Sequence[str], force: bool = False
) -> RingKeys:
    """Make the given key the primary key.

    `lacking` lists the live members that have not confirmed that they hold the key.
    """
    _require_key(keys, target_id)
    if lacking and not force:
        raise ConflictError(
            f"key {target_id.hex()}",
            f"has not been confirmed by {_format_member_names(lacking)}, which would be unable to "
            "decrypt ring traffic",
            next=(
                "wait and try again; or use --force, then run stead ring key import on those hosts"
            ),
        )
    return replace(keys, primary=target_id)


def remove(
    keys: RingKeys, target_id: bytes, *, still_using: Sequence[str], force: bool = False
) -> RingKeys:
    """Remove a key. `still_using` lists the live members that may still encrypt with it."""
    _require_key(keys, target_id)
    if target_id == keys.primary:
        raise ConflictError(
            f"key {target_id.hex()}",
            "is the primary key",
            next="switch to another key first: stead ring key use KEY",
        )
    if still_using and not force:
        raise ConflictError(
            f"key {target_id.hex()}",
            f"may still be in use by {_format_member_names(still_using)}, whose packets other "
            "members would be unable to decrypt",
            next=(
                "wait and try again; or use --force, then run stead ring key import on those hosts"
            ),
        )
    removed_earlier = [removed_id for removed_id in keys.removed if removed_id != target_id]
    removed = (target_id, *removed_earlier)[:REMOVED_KEY_IDS_MAX]
    return replace(
        keys, keys=tuple(key for key in keys.keys if key.id != target_id), removed=removed
    )


def find_members_without_key(
    target_id: bytes, usage_by_member: Mapping[MemberId, Uses], members: Iterable[MemberId]
) -> list[MemberId]:
    """Return the members that have not confirmed that they hold the key."""
    return [
        member
        for member in members
        if member not in usage_by_member or target_id not in usage_by_member[member].held_key_ids
    ]


def find_members_using_key(
    target_id: bytes, usage_by_member: Mapping[MemberId, Uses], members: Iterable[MemberId]
) -> list[MemberId]:
    """Return the members that encrypt with the key or have not published a primary key."""
    return [
        member
        for member in members
        if member not in usage_by_member or usage_by_member[member].primary == target_id
    ]


def find(keys: RingKeys, text: str, *, ring: str) -> IssuedKey:
    """Return the key that matches the user's input.

    The input can be NAME-REVISION, REVISION, a key ID, or an ID prefix of at least four digits.
    Raise NotFoundError if no key matches and ConflictError if several do.
    """
    query = text.removeprefix(f"{ring}-").lower()
    matches = [key for key in keys.keys if query == key.revision or query == key.id.hex()]
    is_long_enough = len(query) >= _ID_PREFIX_MIN
    if not matches and is_long_enough:
        matches = [key for key in keys.keys if key.id.hex().startswith(query)]
    if not matches:
        was_removed = is_long_enough and any(
            removed_id.hex().startswith(query) for removed_id in keys.removed
        )
        raise NotFoundError(
            f"key {text}",
            "was removed from the ring" if was_removed else "is not a key of the ring",
            next="stead ring key list",
        )
    if len(matches) > 1:
        matching_ids = ", ".join(key.id.hex() for key in matches)
        raise ConflictError(
            f"key {text}",
            f"is ambiguous: it matches {matching_ids}",
            next="specify more digits of the ID",
        )
    return matches[0]


def next_revision(keys: RingKeys, now: str) -> str:
    """Return the revision for a new key.

    This is normally `now`. If a wrong clock has put the latest revision in the future, it is that
    revision plus one.
    """
    successor = f"{int(keys.keys[0].revision) + 1:014}"
    if not _REVISION_PATTERN.fullmatch(successor):
        raise LimitError(
            "ring key revision",
            "has reached its maximum value",
            next="remove the latest key with stead ring key remove --force",
        )
    return max(now, successor)


def _require_key(keys: RingKeys, target_id: bytes) -> IssuedKey:
    key = keys.get(target_id)
    if key is None:
        raise NotFoundError(
            f"key {target_id.hex()}", "is not a key of the ring", next="stead ring key list"
        )
    return key


def _format_member_names(members: Sequence[str]) -> str:
    return summarize_names(members, limit=_NAMES_SHOWN)
