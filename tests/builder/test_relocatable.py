"""Searching content for the place it was built at."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from builder.relocatable import BuildPaths, PathSearch

PATHS = [b"/r/pkgs/", b"/r/svc/", b"/r/build/out"]


@given(st.lists(st.sampled_from([*PATHS, b"/r/", b"pkgs", b"/", b"x"])).map(b"".join), st.integers(1, 30))
def test_a_search_in_parts_finds_what_one_in_the_whole_finds(data: bytes, size: int) -> None:
    """Wherever a path lies around their borders, and nothing of what lies beside a part."""
    search = PathSearch(BuildPaths(PATHS))
    for at in range(0, len(data), size):
        part = data[at : at + size]
        search.add(bytearray(PATHS[1] + part + PATHS[0]), len(PATHS[1]), len(PATHS[1]) + len(part))
    assert search.found == {number for number, path in enumerate(PATHS) if path in data}
