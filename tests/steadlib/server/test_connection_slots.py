"""Tests for a server's total and per-client connection limits."""

from __future__ import annotations

from collections import Counter
from random import Random

import pytest

from steadlib.server.connection_slots import (
    ConnectionSlot,
    ConnectionSlots,
    Refusal,
    get_client_key,
)


def acquire_all(slots: ConnectionSlots, address: str) -> list[ConnectionSlot]:
    """Acquire slots for a client until it is refused, and return them."""
    acquired = list[ConnectionSlot]()
    while isinstance(slot := slots.acquire(address), ConnectionSlot):
        acquired.append(slot)
    return acquired


def test_one_client_cannot_take_all_slots() -> None:
    """A client may hold at most three quarters of the slots."""
    slots = ConnectionSlots(capacity=8)
    assert len(acquire_all(slots, "192.0.2.1")) == 6
    assert slots.acquire("192.0.2.1") is Refusal.FULL_FOR_CLIENT
    assert len(acquire_all(slots, "192.0.2.2")) == 2
    assert slots.acquire("192.0.2.2") is Refusal.FULL


def test_loopback_client_can_take_all_slots() -> None:
    """A local reverse proxy connects on behalf of many clients."""
    for address in ("127.0.0.1", "::1", "::ffff:127.0.0.1"):
        assert len(acquire_all(ConnectionSlots(capacity=8), address)) == 8


def test_double_release_frees_only_one_slot() -> None:
    slots = ConnectionSlots(capacity=4)
    first, *_ = acquire_all(slots, "192.0.2.1")
    first.release()
    first.release()
    assert len(acquire_all(slots, "192.0.2.1")) == 1


@pytest.mark.parametrize(
    ("one", "other", "same"),
    [
        ("192.0.2.1", "::ffff:192.0.2.1", True),
        ("192.0.2.1", "192.0.2.2", False),
        ("2001:db8::1", "2001:db8::ffff:0:0:1", True),
        ("2001:db8::1", "2001:db8:0:1::1", False),
        ("fe80::1%eth0", "fe80::2%eth0", True),
    ],
)
def test_client_is_identified_by_ipv4_address_or_ipv6_prefix(
    one: str, other: str, same: bool
) -> None:
    """One IPv6 host can use any address in its /64."""
    assert (get_client_key(one) == get_client_key(other)) is same


def test_random_acquire_and_release_matches_a_reference_model() -> None:
    """The pool has 20 slots, of which one client may hold 15."""
    random, slots, opened = Random(1), ConnectionSlots(20), list[tuple[str, ConnectionSlot]]()
    for _ in range(5000):
        if opened and random.random() < 0.5:
            opened.pop(random.randrange(len(opened)))[1].release()
            continue
        address = f"192.0.2.{random.randrange(4)}"
        client_count = Counter(client for client, _ in opened)[address]
        expected = (
            Refusal.FULL
            if len(opened) == 20
            else Refusal.FULL_FOR_CLIENT
            if client_count == 15
            else None
        )
        slot = slots.acquire(address)
        if isinstance(slot, ConnectionSlot):
            opened.append((address, slot))
        assert (slot if isinstance(slot, Refusal) else None) is expected
