"""Tests for ordering versions and package identifiers (idents) compatibly with Chef Habitat."""

from __future__ import annotations

import functools
import re
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hart.ident import Ident
from hart.version import compare_versions, ident_key, version_key

# A small alphabet makes similar versions likely, which exercises every tie-breaking rule.
VERSIONS = st.one_of(
    st.text("0129.-abv~", max_size=8),
    st.from_regex(r"v?[0-9]{1,3}(\.[0-9]{1,2}){0,3}(-?(beta|rc)[0-9]{0,2})?", fullmatch=True),
    st.text(max_size=12),
)


def reference_compare(a: str, b: str) -> int:
    """Compare two versions by applying the documented rules directly, without sort keys."""

    def split_version(version: str) -> tuple[list[int], str] | None:
        start = next((index for index, char in enumerate(version) if char in "0123456789"), None)
        if start is None:
            return None
        numbers, rest = [], version[start:]
        while True:
            digits = re.match("[0-9]+", rest)
            assert digits is not None
            numbers.append(int(digits[0]))
            rest = rest[digits.end() :]
            if not (rest.startswith(".") and rest[1:2] and rest[1] in "0123456789"):
                return numbers, rest[1:] if len(rest) > 1 and rest[0] == "-" else rest
            rest = rest[1:]

    left, right = split_version(a), split_version(b)
    if left is None or right is None:
        if left is None and right is None:
            return (a > b) - (a < b)
        return -1 if left is None else 1
    for index in range(max(len(left[0]), len(right[0]))):
        x = left[0][index] if index < len(left[0]) else 0
        y = right[0][index] if index < len(right[0]) else 0
        if x != y:
            return -1 if x < y else 1
    if left[1] == right[1]:
        return 0
    if not left[1] or not right[1]:
        return 1 if not left[1] else -1
    return -1 if left[1] < right[1] else 1


@pytest.mark.parametrize(
    ("older", "newer"),
    [
        ("R16B02-5", "R16B03-1"),
        ("R16B", "R16B02-5"),
        ("R9Z-9", "R11B-5"),
        ("7u80", "7u9"),
        ("1.2.3-beta12", "1.2.3-beta2"),
        ("1.2.3-beta2", "1.2.3"),
        ("1.1.1w", "1.1.1"),
        ("v1.2.3-master", "1.2.3"),
        ("2021-10-26", "2021-9-26"),
        ("17.1.0-dev.cloud", "19.1.0.dev-cloud"),
        ("1.2.9", "1.2.10"),
        ("0.9", "0.10"),
    ],
)
def test_order_matches_habitat(older: str, newer: str) -> None:
    """Habitat compares the leading dotted numbers, and then the remaining suffix as text.

    Hence "u80" sorts before "u9". A version with a suffix is older than one without.
    """
    assert compare_versions(older, newer) == -1
    assert compare_versions(newer, older) == 1


@pytest.mark.parametrize(
    ("older", "newer"),
    [
        ("19.1.0.", "19.1.0"),
        ("19.1.0.", "19.1.0.dev-cloud"),
        ("master", "0.1"),
        ("develop", "master"),
        ("1..9", "1"),
        ("18446744073709551616", "18446744073709551617"),
        ("9", "1" + "0" * 5000),
    ],
)
def test_order_is_defined_where_habitat_fails(older: str, newer: str) -> None:
    """Habitat fails or is inconsistent with empty parts, no digits or numbers beyond 64 bits."""
    assert compare_versions(older, newer) == -1
    assert compare_versions(newer, older) == 1


@pytest.mark.parametrize(
    ("a", "b"),
    [("1.0", "1"), ("v1", "1"), ("1-a", "1a"), ("01.02", "1.2"), (".5", "5"), ("1.0.0-rc", "1-rc")],
)
def test_equivalent_spellings_compare_equal(a: str, b: str) -> None:
    """Missing numbers count as 0. A non-numeric prefix and one dash before a suffix are ignored."""
    assert compare_versions(a, b) == 0
    assert version_key(a) == version_key(b)


@pytest.mark.parametrize(
    ("published", "latest"),
    [
        (["R11B-5", "R16B", "R16B02-5", "R16B03-1", "R9B03-1", "R9Z-9"], "R16B03-1"),
        (["19.209-37", "19.227-15", "19.227-19"], "19.227-19"),
        (["7u79", "7u80"], "7u80"),
        (["1.0.2h", "1.0.2r"], "1.0.2r"),
        (["0.0~r131", "1.7.3"], "1.7.3"),
        (["17.1.0-dev.cloud", "19.1.0.", "19.1.0.dev-cloud"], "19.1.0.dev-cloud"),
    ],
)
def test_latest_version_matches_habitats_depot(published: list[str], latest: str) -> None:
    """The cases come from the test suite of Habitat's package server."""
    assert max(published, key=version_key) == latest


@given(VERSIONS, VERSIONS)
def test_order_matches_the_reference_implementation(a: str, b: str) -> None:
    assert compare_versions(a, b) == reference_compare(a, b)


@given(VERSIONS, VERSIONS)
def test_order_is_total_and_antisymmetric(a: str, b: str) -> None:
    assert compare_versions(a, b) == -compare_versions(b, a)
    assert (compare_versions(a, b) == 0) == (version_key(a) == version_key(b))
    if version_key(a) == version_key(b):
        assert hash(version_key(a)) == hash(version_key(b))


@given(VERSIONS, VERSIONS, VERSIONS)
def test_order_is_transitive(a: str, b: str, c: str) -> None:
    first, second, third = sorted([a, b, c], key=functools.cmp_to_key(compare_versions))
    assert compare_versions(first, second) <= 0
    assert compare_versions(second, third) <= 0
    assert compare_versions(first, third) <= 0


@given(
    st.permutations(
        [
            ("1.0", "20200101000000"),
            ("1", "20200101000000"),
            ("1", "20190101000000"),
            ("1.0-rc", "20210101000000"),
        ]
    )
)
def test_ident_sorting_is_independent_of_input_order(shuffled: list[tuple[str, str]]) -> None:
    """Equal versions are ordered by release, equal releases by the version's text."""
    idents = sorted(
        (Ident("core", "redis", version, release) for version, release in shuffled), key=ident_key
    )
    assert [(ident.version, ident.release) for ident in idents] == [
        ("1.0-rc", "20210101000000"),
        ("1", "20190101000000"),
        ("1", "20200101000000"),
        ("1.0", "20200101000000"),
    ]


def test_a_missing_part_sorts_lowest() -> None:
    """A partial ident sorts before its completions. Origins and names sort alphabetically."""
    texts = [
        "acme/web",
        "core/redis",
        "core/redis/master",
        "core/redis/1.0",
        "core/redis/1.0/20200101000000",
        "core/redis/2",
        "core/web",
    ]
    keys = [ident_key(Ident.parse(text)) for text in texts]
    assert all(a < b for a, b in pairwise(keys))
