"""Tests for searching file content for build paths, which make a package non-relocatable."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from builder.outputs.examined_files import BuildPaths, PathSearch, contains

PATHS = [b"/r/pkgs/", b"/r/svc/", b"/r/build/out"]


@given(
    st.lists(st.sampled_from([*PATHS, b"/r/", b"pkgs", b"/", b"x"])).map(b"".join),
    st.integers(1, 30),
)
def test_chunked_search_matches_whole_buffer_search(data: bytes, size: int) -> None:
    """Paths that span chunks are found, and bytes outside a chunk's bounds are ignored."""
    search = PathSearch(BuildPaths(PATHS))
    for offset in range(0, len(data), size):
        chunk = data[offset : offset + size]
        # Surround the chunk with decoy paths, and pass the chunk's start and end offsets.
        search.add(
            bytearray(PATHS[1] + chunk + PATHS[0]), len(PATHS[1]), len(PATHS[1]) + len(chunk)
        )
    assert search.matches == {number for number, path in enumerate(PATHS) if path in data}


@given(st.binary(max_size=40).map(lambda data: bytes(byte % 3 for byte in data)), st.data())
def test_libc_search_matches_bytes_find(data: bytes, drawer: st.DataObject) -> None:
    """The inputs include NUL bytes, empty ranges and matches at the range boundaries.

    They use only the bytes 0 to 2, so that matches are frequent.
    """
    text = bytes(drawer.draw(st.lists(st.integers(0, 2), min_size=1, max_size=4)))
    start, end = (drawer.draw(st.integers(0, len(data) + 1)) for _ in range(2))
    assert contains(bytearray(data), text, start, end) == (data.find(text, start, end) >= 0)
