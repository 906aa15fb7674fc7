"""Tests for comparing the file lists of conda-forge packages."""

import pytest

from builder.conda.core.overlaps import Findings, compare_file_lists


@pytest.mark.parametrize(
    ("first", "second", "is_code"),
    [
        ("lib/libsqlite3.so.0", "lib/libsqlite3.so.0", True),
        ("bin/tool", "python-scripts/tool", True),
        ("lib/python3.12/site-packages/jwt/api.py", "site-packages/jwt/api.py", True),
        ("site-packages/tests/__init__.py", "site-packages/tests/__init__.py", False),
        ("share/man/man1/tool.1", "share/man/man1/tool.1", False),
        ("bin/kill", "bin/kill", False),
    ],
)
def test_only_different_files_at_one_path_overlap(first, second, is_code):
    (overlap,) = compare_file_lists({"b": {first: b"1"}, "a": {second: b"2"}}).overlaps
    assert (overlap.names, bool(overlap.code_paths)) == (("a", "b"), is_code)
    assert compare_file_lists({"b": {first: b"1"}, "a": {second: b"1"}}) == Findings()


@pytest.mark.parametrize(("suffix", "is_code"), [(".5", False), (".4", True), ("", True)])
def test_two_abis_of_a_library_may_share_the_development_link(suffix, is_code):
    old = dict.fromkeys(("lib/libf.so", "lib/libf.so.4"), b"1")
    new = dict.fromkeys(("lib/libf.so", f"lib/libf.so{suffix}"), b"2")
    (overlap,) = compare_file_lists({"old": old, "new": new}).overlaps
    assert bool(overlap.code_paths) == is_code
