"""Tests for encoding versions as byte strings that a database index can sort."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from depot.server.database import version_sort_key
from hart.version import compare_versions

# A small alphabet makes near-equal versions likely. It includes characters that are easy to encode
# incorrectly.
VERSIONS = st.text(st.sampled_from("0019.-ab~v\x00\x01ÿ€\U0001f600\ud800"), max_size=8) | st.text(
    max_size=12
)


def compare_bytes(a: bytes, b: bytes) -> int:
    """Return -1, 0 or 1 if `a` sorts before, equal to or after `b`."""
    return (a > b) - (a < b)


@given(VERSIONS, VERSIONS)
def test_byte_order_matches_version_order(a: str, b: str) -> None:
    """The index must agree with `hart.version`, for every text."""
    assert compare_bytes(
        version_sort_key.encode_version(a), version_sort_key.encode_version(b)
    ) == compare_versions(a, b)


@given(VERSIONS, st.integers(0, 10**14 - 1), VERSIONS, st.integers(0, 10**14 - 1))
def test_a_sort_key_orders_by_version_then_release_then_text(
    a: str, first: int, b: str, second: int
) -> None:
    """Equivalent versions, such as 1 and 1.0, are ordered by release first."""
    release_a, release_b = f"{first:014}", f"{second:014}"
    key_order = compare_bytes(
        version_sort_key.sort_key(a, release_a), version_sort_key.sort_key(b, release_b)
    )
    text_order = compare_bytes(
        a.encode("utf-8", "surrogatepass"), b.encode("utf-8", "surrogatepass")
    )
    # The first comparison that is not a tie (0) decides.
    assert key_order == (
        compare_versions(a, b)
        or compare_bytes(release_a.encode(), release_b.encode())
        or text_order
    )


@given(VERSIONS, VERSIONS)
def test_key_range_of_a_version_contains_exactly_its_keys(a: str, b: str) -> None:
    """The catalog searches this range for the latest release of a version."""
    key = version_sort_key.sort_key(b, "20260101000000")
    is_in_range = (
        version_sort_key.encode_version(a) < key < version_sort_key.encode_version_upper_bound(a)
    )
    assert is_in_range is (compare_versions(a, b) == 0)
