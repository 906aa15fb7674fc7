"""Tests for member keys and for the signatures on announcements and records.

An announcement is a member's signed statement of its own name, address and version counters.
"""

from __future__ import annotations

import pytest

from supervisor.gossip.keys.identity import (
    MemberKey,
    announce,
    member_id,
    sign_record,
    verify,
    verify_announcement,
    verify_record,
)
from supervisor.gossip.messages import Announcement, RecordVersion

RING = b"ringring"
ME, OTHER = MemberKey(b"1" * 32), MemberKey(b"2" * 32)


def make_announcement(key: MemberKey = ME, **changes: object) -> Announcement:
    fields = {
        "generation": 1,
        "incarnation": 0,
        "session": b"sessionA",
        "host": "192.0.2.7",
        "port": 9638,
        "name": "web-1",
    } | changes
    return announce(key, ring=RING, **fields)  # type: ignore[arg-type]


def test_an_id_is_the_fingerprint_of_the_key() -> None:
    assert ME.id == member_id(ME.public_key) == MemberKey(b"1" * 32).id
    assert len(ME.id) == 16
    assert ME.id != OTHER.id


def test_signature_verifies_only_with_the_matching_key_and_message() -> None:
    signature = ME.sign(b"text")
    assert verify(ME.public_key, b"text", signature)
    assert not verify(OTHER.public_key, b"text", signature)
    assert not verify(ME.public_key, b"test", signature)
    assert not verify(b"short", b"text", signature)
    assert not verify(ME.public_key, b"text", b"short")


@pytest.mark.parametrize("field", Announcement._fields)
def test_each_field_of_an_announcement_is_signed(field: str) -> None:
    announcement = make_announcement()
    value = getattr(announcement, field)
    # Negate a boolean, increment a number, or rotate a string.
    changed = (
        not value
        if isinstance(value, bool)
        else value + 1
        if isinstance(value, int)
        else value[1:] + value[:1]
    )
    assert verify_announcement(announcement, RING)
    assert not verify_announcement(announcement._replace(**{field: changed}), RING)


def test_announcement_is_invalid_in_another_ring() -> None:
    assert not verify_announcement(make_announcement(), b"another!")


@pytest.mark.parametrize(
    "changes",
    [
        {"port": 0},
        {"port": 65536},
        {"host": "example.org"},
        {"host": "0.0.0.0"},
        {"host": "224.0.0.1"},
        {"host": "fe80::1%eth0"},
        {"host": ""},
        {"generation": 0},
        {"generation": 1 << 63},
        {"incarnation": 1 << 63},
        {"session": b"short"},
        {"name": "x" * 254},
        {"name": "a\nb"},
    ],
)
def test_signed_announcement_with_invalid_fields_is_rejected(
    changes: dict[str, object],
) -> None:
    """A member can sign anything, including a misleading address, a counter that cannot be
    exceeded or a name with control characters.
    """
    assert not verify_announcement(make_announcement(**changes), RING)


def test_ipv6_address_is_accepted() -> None:
    assert verify_announcement(make_announcement(host="2001:db8::7"), RING)


@pytest.mark.parametrize(
    "changes",
    [
        {"key": "ring/b"},
        {"version": RecordVersion(2, 3)},
        {"body": b"other"},
        {"body": None},
        {"author": OTHER.public_key},
    ],
)
def test_each_field_of_a_record_is_signed(changes: dict[str, object]) -> None:
    record = sign_record(
        ME, ring=RING, record_key="ring/a", version=RecordVersion(1, 3), body=b"text"
    )
    assert verify_record(record, RING)
    assert not verify_record(record, b"another!")
    assert not verify_record(record._replace(**changes), RING)


def test_announcement_signature_is_invalid_for_a_record() -> None:
    announcement = make_announcement()
    record = sign_record(ME, ring=RING, record_key="ring/a", version=RecordVersion(1, 0), body=None)
    assert not verify_record(record._replace(signature=announcement.signature), RING)
