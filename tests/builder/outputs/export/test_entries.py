"""Tests for writing reproducible tar archives from a list of entries."""

from __future__ import annotations

import io
import tarfile

import pytest

from builder.outputs.export.entries import Entry, normalize_entries, write_tar
from steadlib.errors import ConflictError


def make_tar(entries: list[Entry]) -> bytes:
    buffer = io.BytesIO()
    write_tar(normalize_entries(entries, mtime=7), buffer)
    return buffer.getvalue()


def test_the_order_of_entries_does_not_change_the_archive() -> None:
    entries = [
        Entry(name="a/b", data=b"1", mode=0o644),
        Entry(name="a-c", link="a/b"),
        Entry(name="d", uid=42, mtime=3),
    ]
    assert make_tar(entries) == make_tar(entries[::-1])


def test_missing_parent_directories_are_inserted_before_their_contents() -> None:
    with tarfile.open(
        fileobj=io.BytesIO(make_tar([Entry(name="a/b/c", data=b"x"), Entry(name="a.d", data=b"")]))
    ) as archive:
        members = {member.name: member for member in archive}
    assert [*members] == ["a", "a/b", "a/b/c", "a.d"]
    assert members["a"].isdir()
    assert members["a"].mtime == 7  # The default that make_tar passes.


def test_identical_entries_are_merged_and_conflicting_entries_are_rejected() -> None:
    same = Entry(name="a", data=b"1")
    assert len(normalize_entries([same, same], mtime=0)) == 1
    with pytest.raises(ConflictError, match="two conflicting sources"):
        normalize_entries([same, Entry(name="a", data=b"2")], mtime=0)
