"""Tests for `SetDigest`, an incremental, bucketed hash that members use to compare their state."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from supervisor.gossip.records.digest import BUCKETS, SetDigest, bucket_of, hash16

ENTRIES = st.lists(st.binary(min_size=1, max_size=8), unique=True, max_size=30)


def make_digest(entries: list[bytes]) -> SetDigest:
    digest = SetDigest()
    for entry in entries:
        digest.add(bucket_of(hash16(entry)), hash16(entry))
    return digest


@given(ENTRIES, st.data())
def test_digest_is_independent_of_insertion_and_removal_order(
    entries: list[bytes], data: st.DataObject
) -> None:
    readded = data.draw(st.lists(st.sampled_from(entries), unique=True)) if entries else []
    other = make_digest(data.draw(st.permutations(entries)))
    for entry in readded:
        other.remove(bucket_of(hash16(entry)), hash16(entry))
    for entry in reversed(readded):
        other.add(bucket_of(hash16(entry)), hash16(entry))
    one = make_digest(entries)
    assert one.digest == other.digest
    assert one.bucket_sums() == other.bucket_sums()


@given(ENTRIES, ENTRIES)
def test_only_buckets_with_different_entries_have_different_sums(
    one: list[bytes], other: list[bytes]
) -> None:
    first, second = make_digest(one), make_digest(other)
    differing = {bucket_of(hash16(entry)) for entry in set(one) ^ set(other)}
    assert (first.digest == second.digest) == (set(one) == set(other))
    sums = zip(first.bucket_sums(), second.bucket_sums(), strict=True)
    assert {bucket for bucket, (left, right) in enumerate(sums) if left != right} == differing


def test_empty_set_has_a_zero_digest() -> None:
    assert SetDigest().digest == bytes(16)
    assert SetDigest().bucket_sums() == [bytes(16)] * BUCKETS


def test_hash_depends_on_the_boundaries_between_parts() -> None:
    assert len({hash16(b"ab", b"c"), hash16(b"a", b"bc"), hash16(b"abc"), hash16(b"abc", b"")}) == 4
