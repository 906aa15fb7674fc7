"""Tests for rotating the ring's encryption key in three steps: add, use and remove.

A replicated document, `RingKeys(primary ID, keys, removed IDs)`, lists the ring's keys. The primary
key is used to encrypt. Each member has a `Keyring(ring name, primary key, other keys)` and
publishes a fact (a record about itself) with the keys that it holds. A key's revision is a
timestamp.
"""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from steadlib.errors import ConflictError, FormatError, InputError, LimitError, NotFoundError
from steadlib.limits import RING_KEYS_MAX
from steadlib.wire import encode
from supervisor.gossip.keys import key_rotation
from supervisor.gossip.keys.identity import MemberKey, sign_record
from supervisor.gossip.keys.key_rotation import (
    DOCUMENT_KEY,
    REMOVED_KEY_IDS_MAX,
    IssuedKey,
    RingKeys,
    Uses,
)
from supervisor.gossip.keys.keyring import UDP, Keyring, Reason, Refused, key_id
from supervisor.gossip.messages import Record, RecordVersion
from tests.support.errors import raises_error

A, B, C = b"a" * 16, b"b" * 16, b"c" * 16
OLD, NEW, IMPORTED = (
    IssuedKey(f"2026010{number}000000", bytes([number]) * 32) for number in (1, 2, 3)
)
BOTH = RingKeys(OLD.id, (NEW, OLD))


def make_keys(*numbers: int) -> tuple[IssuedKey, ...]:
    return tuple(
        IssuedKey(f"{number:014}", number.to_bytes(32, "big"))
        for number in sorted(numbers, reverse=True)
    )


def make_record(keys: RingKeys | bytes | None) -> Record:
    body = key_rotation.encode_document(keys) if isinstance(keys, RingKeys) else keys
    return sign_record(
        MemberKey(b"m" * 32),
        ring=b"ringring",
        record_key=DOCUMENT_KEY,
        version=RecordVersion(1, 0),
        body=body,
    )


def make_body(**changes: Any) -> bytes:
    fields = {
        "primary": OLD.id,
        "keys": {OLD.id: OLD.raw, NEW.id: NEW.raw},
        "revisions": {OLD.id: OLD.revision, NEW.id: NEW.revision},
        "removed": [],
    }
    return encode(fields | changes)


# --- the document and the facts


@given(
    st.sets(st.integers(1, 10**9), min_size=1, max_size=RING_KEYS_MAX),
    st.lists(st.binary(min_size=8, max_size=8), max_size=9),
)
def test_key_document_round_trips(numbers: set[int], removed: list[bytes]) -> None:
    all_keys = make_keys(*numbers)
    keys = RingKeys(all_keys[-1].id, all_keys, tuple(removed))
    assert key_rotation.parse_document(key_rotation.encode_document(keys)) == keys


@pytest.mark.parametrize(
    "body",
    [
        b"",
        b"\xc1",
        encode([1]),
        encode({}),
        make_body(keys={}),
        make_body(keys=[]),
        make_body(keys={OLD.id: b"short"}),
        make_body(keys={OLD.id: NEW.raw}),
        make_body(keys={"text": OLD.raw}),
        make_body(primary=IMPORTED.id),
        make_body(primary=None),
        make_body(primary=[1]),
        make_body(revisions={}),
        make_body(revisions={OLD.id: "2026", NEW.id: NEW.revision}),
        make_body(revisions=None),
        make_body(removed=None),
        make_body(removed=[b"short"]),
        # The limits are 64 removed IDs and five keys.
        make_body(removed=[b"12345678"] * 65),
        make_body(keys={key_id(bytes([n]) * 32): bytes([n]) * 32 for n in range(6)}),
    ],
)
def test_invalid_key_document_is_rejected(body: bytes) -> None:
    """Any member can write this document, so the others must keep their current keys."""
    with pytest.raises(InputError):
        key_rotation.parse_document(body)
    with pytest.raises(InputError):
        key_rotation.apply_document(Keyring("ring", OLD.raw), make_record(body))


@given(st.binary(max_size=200))
def test_arbitrary_bytes_raise_input_error(body: bytes) -> None:
    with pytest.raises(InputError):
        key_rotation.parse_document(body)
    assert key_rotation.collect_key_usage([(A, body)]) == {}


def test_key_usage_is_collected_from_member_facts() -> None:
    """A member with a missing or invalid fact is not known to hold any key."""
    body = key_rotation.build_usage_fact(Keyring("ring", OLD.raw, (NEW.raw,)))[key_rotation.FACT]
    invalid_fact = encode({"primary": NEW.id, "held": [OLD.id]})
    table = key_rotation.collect_key_usage([(A, body), (B, None), (C, invalid_fact)])
    assert table == {A: Uses(OLD.id, (OLD.id, NEW.id))}
    assert key_rotation.find_members_without_key(NEW.id, table, [A, B, C]) == [B, C]
    # B has published nothing, so it might be using any key.
    assert key_rotation.find_members_using_key(NEW.id, table, [A, B]) == [B]
    assert key_rotation.find_members_using_key(OLD.id, table, [A]) == [A]
    assert key_rotation.build_usage_fact(Keyring("ring")) == {}


# --- applying the document


def test_members_one_rotation_step_apart_can_communicate() -> None:
    first = Keyring("ring", OLD.raw)
    added = key_rotation.add(key_rotation.build_first_document(first, {OLD.raw: OLD.revision}), NEW)
    used = key_rotation.use(added, NEW.id, lacking=[])
    removed = key_rotation.remove(used, OLD.id, still_using=[])
    second, third = (
        key_rotation.apply_document(first, make_record(added)),
        key_rotation.apply_document(
            key_rotation.apply_document(first, make_record(added)), make_record(used)
        ),
    )
    fourth = key_rotation.apply_document(third, make_record(removed))
    for one, other in ((first, second), (second, third), (third, fourth)):
        for sender, receiver in ((one, other), (other, one)):
            assert (
                receiver.open(sender.seal(b"text", purpose=UDP, nonce=bytes(24)), purpose=UDP)
                == b"text"
            )
    assert [keyring.primary_id for keyring in (first, second, third, fourth)] == [
        OLD.id,
        OLD.id,
        NEW.id,
        NEW.id,
    ]
    assert fourth.keys == (NEW.raw,)
    with pytest.raises(Refused) as caught:
        fourth.open(first.seal(b"text", purpose=UDP, nonce=bytes(24)), purpose=UDP)
    assert caught.value.reason is Reason.KEY


def test_member_can_skip_to_the_latest_document() -> None:
    """Each document contains the complete state."""
    last = RingKeys(NEW.id, (NEW,), removed=(OLD.id,))
    assert key_rotation.apply_document(Keyring("ring", OLD.raw), make_record(last)).keys == (
        NEW.raw,
    )


def test_local_keys_are_kept_but_never_displace_the_documents_keys() -> None:
    own = tuple(key.raw for key in make_keys(*range(1, RING_KEYS_MAX)))
    adopted = key_rotation.apply_document(Keyring("ring", IMPORTED.raw, own), make_record(BOTH))
    assert adopted.primary == OLD.raw
    assert adopted.keys[:3] == (OLD.raw, NEW.raw, IMPORTED.raw)
    assert len(adopted.keys) == RING_KEYS_MAX


def test_document_is_ignored_if_it_is_deleted_or_the_ring_is_unencrypted() -> None:
    unencrypted, encrypted = Keyring("ring"), Keyring("ring", OLD.raw)
    assert key_rotation.apply_document(unencrypted, make_record(BOTH)) is unencrypted
    assert key_rotation.apply_document(encrypted, make_record(None)) is encrypted


@pytest.mark.parametrize(
    ("cached", "document", "expected"),
    [
        ((), None, ()),
        ((OLD, NEW), None, (NEW, OLD)),  # Like Habitat, use the latest key.
        ((OLD, NEW), BOTH, (OLD, NEW)),  # NEW was added but is not yet primary.
        ((OLD,), BOTH, (OLD, NEW)),  # NEW could not be written to the cache.
        # A removed key is ignored even if its file exists.
        ((OLD, NEW), RingKeys(NEW.id, (NEW,), removed=(OLD.id,)), (NEW,)),
        (
            (OLD, NEW),
            RingKeys(OLD.id, (OLD,), removed=(NEW.id,)),
            (OLD,),
        ),  # Even if it is the latest key.
        # A newer key was imported manually after this host missed a rotation.
        ((OLD, IMPORTED), BOTH, (IMPORTED, OLD, NEW)),
        # An older local key is only used to decrypt.
        (
            (IssuedKey("2020" + "0" * 10, IMPORTED.raw),),
            BOTH,
            (OLD, NEW, IssuedKey("", IMPORTED.raw)),
        ),
    ],
)
def test_startup_keyring_combines_cached_keys_with_the_document(
    cached: tuple[IssuedKey, ...], document: RingKeys | None, expected: tuple[IssuedKey, ...]
) -> None:
    assert key_rotation.build_startup_keyring("ring", cached, document).keys == tuple(
        key.raw for key in expected
    )


@given(
    st.sets(st.integers(1, 30), max_size=9),
    st.sets(st.integers(1, 30), min_size=1, max_size=RING_KEYS_MAX),
)
def test_startup_keyring_is_bounded_and_contains_the_primary_key(
    cached: set[int], known: set[int]
) -> None:
    all_keys = make_keys(*known)
    document = RingKeys(all_keys[-1].id, all_keys)
    keyring = key_rotation.build_startup_keyring("ring", make_keys(*cached), document)
    assert len(keyring.keys) <= RING_KEYS_MAX
    assert all_keys[-1].raw in keyring.keys


# --- operator commands


def test_added_key_must_be_unique_newer_and_within_the_limit() -> None:
    keys = RingKeys(OLD.id, (OLD,), removed=(IMPORTED.id,))
    assert key_rotation.add(keys, NEW) == RingKeys(OLD.id, (NEW, OLD), removed=(IMPORTED.id,))
    with pytest.raises(ConflictError, match="already"):
        key_rotation.add(keys, IssuedKey(NEW.revision, OLD.raw))
    with pytest.raises(ConflictError, match="was removed"):
        key_rotation.add(keys, IMPORTED)
    with raises_error("conflict", thing="key 20260101000000"):
        key_rotation.add(keys, IssuedKey(OLD.revision, NEW.raw))
    full = make_keys(*range(1, RING_KEYS_MAX + 1))
    with raises_error("limit", thing="ring keys"):
        key_rotation.add(RingKeys(full[0].id, full), NEW)


def test_use_requires_all_live_members_to_hold_the_key_unless_forced() -> None:
    assert key_rotation.use(BOTH, NEW.id, lacking=[]).primary == NEW.id
    with pytest.raises(
        ConflictError,
        match=r"has not been confirmed by h1, h2, h3, h4, h5 and 2 more, which would be unable",
    ):
        key_rotation.use(BOTH, NEW.id, lacking=[f"h{number}" for number in range(1, 8)])
    assert key_rotation.use(BOTH, NEW.id, lacking=["h1"], force=True).primary == NEW.id
    with pytest.raises(NotFoundError):
        key_rotation.use(BOTH, IMPORTED.id, lacking=[], force=True)


def test_remove_refuses_the_primary_key_and_keys_still_in_use() -> None:
    used = RingKeys(NEW.id, BOTH.keys)
    assert key_rotation.remove(used, OLD.id, still_using=[]) == RingKeys(
        NEW.id, (NEW,), removed=(OLD.id,)
    )
    with pytest.raises(ConflictError, match="may still be in use by h2"):
        key_rotation.remove(used, OLD.id, still_using=["h2"])
    assert key_rotation.remove(used, OLD.id, still_using=["h2"], force=True).keys == (NEW,)
    with pytest.raises(ConflictError, match="is the primary key"):
        key_rotation.remove(used, NEW.id, still_using=[], force=True)
    with pytest.raises(NotFoundError):
        key_rotation.remove(used, IMPORTED.id, still_using=[])


def test_list_of_removed_keys_is_bounded() -> None:
    keys = RingKeys(
        NEW.id, BOTH.keys, tuple(bytes([number]) * 8 for number in range(REMOVED_KEY_IDS_MAX))
    )
    removed = key_rotation.remove(keys, OLD.id, still_using=[]).removed
    assert (len(removed), removed[:2]) == (REMOVED_KEY_IDS_MAX, (OLD.id, bytes(8)))


def test_key_is_found_by_name_revision_or_id_prefix() -> None:
    for text in (f"prod-{NEW.revision}", NEW.revision, NEW.id.hex(), NEW.id.hex()[:4].upper()):
        assert key_rotation.find(BOTH, text, ring="prod") == NEW
    with pytest.raises(NotFoundError, match="is not a key"):
        # An ID prefix needs at least four digits.
        key_rotation.find(BOTH, NEW.id.hex()[:3], ring="prod")
    with pytest.raises(NotFoundError, match="was removed"):
        key_rotation.find(
            RingKeys(NEW.id, (NEW,), removed=(OLD.id,)), OLD.id.hex()[:8], ring="prod"
        )
    same_revision = RingKeys(OLD.id, (IssuedKey(NEW.revision, IMPORTED.raw), NEW, OLD))
    with raises_error("conflict", thing="key 20260102000000"):
        key_rotation.find(same_revision, NEW.revision, ring="prod")


@pytest.mark.parametrize(
    ("latest", "now", "expected"),
    [
        ("20260101000000", "20260401120000", "20260401120000"),
        ("20260101000000", "20260101000000", "20260101000001"),
        # The latest key was created on a host whose clock was ahead.
        ("20300101000000", "20260401120000", "20300101000001"),
    ],
)
def test_a_new_revision_is_later_than_all_others(latest: str, now: str, expected: str) -> None:
    assert (
        key_rotation.next_revision(RingKeys(OLD.id, (IssuedKey(latest, OLD.raw),)), now) == expected
    )


def test_revision_overflow_raises_limit_error() -> None:
    with pytest.raises(LimitError):
        key_rotation.next_revision(
            RingKeys(OLD.id, (IssuedKey("9" * 14, OLD.raw),)), "20260401120000"
        )


def test_first_document_is_built_from_the_members_keyring() -> None:
    """A key whose file is missing gets the oldest possible revision."""
    document = key_rotation.build_first_document(
        Keyring("ring", NEW.raw, (OLD.raw,)), {NEW.raw: NEW.revision}
    )
    assert document == RingKeys(NEW.id, (NEW, IssuedKey("0" * 14, OLD.raw)))
    with raises_error("conflict", thing="ring"):
        key_rotation.build_first_document(Keyring("ring"), {})


def test_manually_imported_key_is_added_to_the_document_as_primary() -> None:
    """A process that started with the imported key must not go back to an older key."""
    keyring = key_rotation.build_startup_keyring("ring", (OLD, NEW, IMPORTED), BOTH)
    assert key_rotation.include_imported_key(
        BOTH, keyring, {IMPORTED.raw: IMPORTED.revision}
    ) == RingKeys(IMPORTED.id, (IMPORTED, NEW, OLD))
    assert key_rotation.include_imported_key(BOTH, Keyring("ring", OLD.raw), {}) is BOTH
    assert key_rotation.include_imported_key(BOTH, Keyring("ring"), {}) is BOTH
    full = RingKeys(make_keys(1)[0].id, make_keys(*range(1, RING_KEYS_MAX + 1)))
    assert (
        len(key_rotation.include_imported_key(full, Keyring("ring", IMPORTED.raw), {}).keys)
        == RING_KEYS_MAX
    )


def test_manual_import_is_detected_until_older_keys_are_removed() -> None:
    both = Keyring("ring", NEW.raw, (OLD.raw,))
    assert key_rotation.is_manually_imported(
        key_rotation.build_startup_keyring("ring", (OLD, NEW, IMPORTED), BOTH), BOTH
    )
    assert not key_rotation.is_manually_imported(both, BOTH)
    # Without a document, a second key can only have been imported manually.
    assert key_rotation.is_manually_imported(both, None)
    assert not key_rotation.is_manually_imported(Keyring("ring", NEW.raw), None)


def test_key_material_is_not_in_reprs_or_errors() -> None:
    """Both can end up in logs and tracebacks."""
    assert OLD.raw.hex() not in repr(BOTH)
    assert repr(OLD.raw) not in repr(BOTH)
    with pytest.raises(FormatError) as caught:
        key_rotation.parse_document(make_body(primary=IMPORTED.id))
    assert repr(OLD.raw) not in str(caught.value)
