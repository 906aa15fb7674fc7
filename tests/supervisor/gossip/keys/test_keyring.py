"""Tests for `Keyring`, which encrypts (seals) and decrypts (opens) gossip messages.

A message only decrypts with the same ring name, key and purpose (UDP or TCP).
"""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from steadlib.errors import LimitError
from supervisor.gossip.keys.keyring import OVERHEAD, TCP, UDP, Keyring, Reason, Refused, key_id
from tests.support.sim.gossip.keyrings import with_key, with_primary_key, without_key

OLD, NEW = b"o" * 32, b"n" * 32
NONCE = b"x" * 24


def expect_refusal(keyring: Keyring, data: bytes, purpose: int = UDP) -> Reason:
    with pytest.raises(Refused) as caught:
        keyring.open(data, purpose=purpose)
    return caught.value.reason


def seal_text(keyring: Keyring, purpose: int = UDP) -> bytes:
    return keyring.seal(b"text", purpose=purpose, nonce=NONCE)


def test_sealed_message_round_trips_and_hides_the_plaintext() -> None:
    data = seal_text(Keyring("ring", OLD))
    assert len(data) == OVERHEAD + len(b"text")
    assert b"text" not in data
    assert Keyring("ring", OLD).open(data, purpose=UDP) == b"text"


@given(st.integers(0, OVERHEAD + 3), st.integers(1, 255))
def test_any_flipped_byte_is_refused(offset: int, mask: int) -> None:
    data = bytearray(seal_text(Keyring("ring", OLD)))
    data[offset] ^= mask
    expect_refusal(Keyring("ring", OLD, (NEW,)), bytes(data))


@given(st.binary(max_size=200))
def test_any_bytes_are_refused(data: bytes) -> None:
    expect_refusal(Keyring("ring", OLD), data)


def test_each_refusal_has_a_specific_reason() -> None:
    """The reason tells the operator whether to import a key, fix the ring name or inspect a
    host.
    """
    keyring = Keyring("ring", OLD)
    assert expect_refusal(keyring, seal_text(keyring)[:-1]) is Reason.TAG
    assert expect_refusal(keyring, b"SR") is Reason.SIZE
    assert expect_refusal(keyring, b"GET / HTTP/1.1" + bytes(60)) is Reason.MAGIC
    assert expect_refusal(keyring, seal_text(keyring), TCP) is Reason.PURPOSE
    assert expect_refusal(keyring, seal_text(Keyring("other", OLD))) is Reason.RING
    assert expect_refusal(keyring, seal_text(Keyring("ring", NEW))) is Reason.KEY


def test_encrypted_and_unencrypted_rings_reject_each_other() -> None:
    """As in Serf, there is no fallback in either direction."""
    unencrypted = Keyring("ring")
    assert unencrypted.open(seal_text(unencrypted), purpose=UDP) == b"text"
    assert expect_refusal(Keyring("ring", OLD), seal_text(unencrypted)) is Reason.PLAIN
    assert expect_refusal(unencrypted, seal_text(Keyring("ring", OLD))) is Reason.PLAIN


def test_members_one_rotation_step_apart_can_communicate() -> None:
    before = Keyring("ring", OLD)
    added = with_key(before, NEW)
    used = with_primary_key(added, NEW)
    after = without_key(used, OLD)
    for one, other in ((before, added), (added, used), (used, after)):
        assert one.open(seal_text(other), purpose=UDP) == b"text"
        assert other.open(seal_text(one), purpose=UDP) == b"text"
    assert expect_refusal(after, seal_text(before)) is Reason.KEY
    assert used.key_ids == (key_id(NEW), key_id(OLD))


def test_a_keyring_is_bounded() -> None:
    """A keyring holds at most five keys."""
    keyring = Keyring("ring", OLD, tuple(bytes([number]) * 32 for number in range(4)))
    with pytest.raises(LimitError):
        with_key(keyring, NEW)
