"""Tests for `ChunkReader`, which splits items into size-limited chunks within a total budget."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from supervisor.gossip.records.chunks import ChunkReader


def read_chunks(items: list[str], chunk_size: int, budget: int) -> list[list[str]]:
    reader, chunks = ChunkReader(iter(items), len, budget), list[list[str]]()
    while reader.has_more:
        chunks.append(reader.take(chunk_size))
    assert reader.take(chunk_size) == []
    return chunks


@given(st.lists(st.text(min_size=1, max_size=9)), st.integers(1, 20), st.integers(0, 200))
def test_items_within_the_budget_are_returned_once_and_in_order(
    items: list[str], chunk_size: int, budget: int
) -> None:
    """No chunk is empty, and only a single oversized item may exceed the chunk size.

    Reading stops at the first item beyond the budget.
    """
    chunks = read_chunks(items, chunk_size, budget)
    returned = [item for chunk in chunks for item in chunk]
    assert returned == items[: len(returned)]
    assert sum(map(len, returned)) <= budget
    assert len(returned) == len(items) or sum(map(len, items[: len(returned) + 1])) > budget
    assert all(
        chunk and (len(chunk) == 1 or sum(map(len, chunk)) <= chunk_size) for chunk in chunks
    )


def test_chunks_are_filled_greedily() -> None:
    assert read_chunks(["aa", "bb", "c", "dddddd", "e"], chunk_size=5, budget=100) == [
        ["aa", "bb", "c"],
        ["dddddd"],
        ["e"],
    ]
    assert read_chunks([], chunk_size=5, budget=100) == []
