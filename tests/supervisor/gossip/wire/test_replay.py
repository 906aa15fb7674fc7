"""Tests for replay protection, which accepts each packet counter of each sender only once."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from supervisor.gossip.wire.replay import REPLAY_WINDOW, ReplayWindows

A, B = b"a" * 16, b"b" * 16


@given(st.lists(st.integers(0, 3000)))
def test_no_number_is_accepted_twice_and_recent_ones_are_accepted_in_any_order(
    numbers: list[int],
) -> None:
    """A set serves as the reference model. Numbers older than the window are always rejected."""
    windows, seen, highest = ReplayWindows(), set[int](), -1
    for number in numbers:
        is_fresh = number not in seen and number > highest - REPLAY_WINDOW
        # The sender's first packet is always accepted.
        assert windows.accept(A, generation=1, counter=number) is (is_fresh or highest == -1)
        seen.add(number)
        highest = max(highest, number)


def test_each_sender_and_generation_has_its_own_window() -> None:
    """A restarted sender has a new generation and counts from the beginning."""
    windows = ReplayWindows()
    assert [
        windows.accept(A, generation=1, counter=5),
        windows.accept(A, generation=2, counter=5),
        windows.accept(B, generation=1, counter=5),
    ] == [True] * 3
    assert not windows.accept(A, generation=1, counter=5)


def test_full_table_evicts_the_least_recently_active_sender() -> None:
    windows = ReplayWindows(limit=2)
    assert windows.accept(A, generation=1, counter=1)
    assert windows.accept(B, generation=1, counter=1)
    assert windows.accept(A, generation=1, counter=2)
    assert windows.accept(b"c" * 16, generation=1, counter=1)  # This evicts B.
    assert not windows.accept(A, generation=1, counter=2)
    assert windows.accept(B, generation=1, counter=1)
