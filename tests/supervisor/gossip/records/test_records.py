"""Tests for `Records`, the replicated store that must converge for any order of merges.

A fact is a record that a member writes about itself, and a document is a record that any member can
write. A record without a body is a tombstone. A member's floor record invalidates all its facts
with a lower version.
"""

from __future__ import annotations

import random
from collections.abc import Iterable
from types import SimpleNamespace

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from steadlib import limits
from steadlib.errors import ConflictError, FormatError, LimitError
from supervisor.gossip.keys.identity import MemberKey, sign_record
from supervisor.gossip.messages import Record, RecordVersion
from supervisor.gossip.record_types import RECORD_TYPES, classify_key, departed_key, fact_prefix
from supervisor.gossip.records.records import (
    RING_RECORD_OVERHEAD,
    QuotaUsage,
    RecordEntry,
    Records,
    Refusal,
    StoredVersion,
    content_hash,
    quota_size,
)
from tests.support.errors import raises_error
from tests.support.explanations import raises_explained

RING = b"the ring"
KEYS = [MemberKey(bytes([number]) * 32) for number in range(3)]
CONFIG = "group/redis.default/config"
FILE = "group/redis.default/file/users.acl"
PREFIX_LENGTH = 40  # The length of "member/<ID>/", with which each fact's key starts.
BUCKET_COUNT = 64  # Stores are compared one hash bucket at a time.


def fact(
    author: MemberKey, name: str, version: tuple[int, int], body: bytes | None = b"x"
) -> Record:
    """Return a signed fact.

    Its version is (generation, counter), and generations count restarts.
    """
    return sign_record(
        author,
        ring=RING,
        record_key=fact_prefix(author.id) + name,
        version=RecordVersion(*version),
        body=body,
    )


def document(author: MemberKey, key: str, revision: int, body: bytes | None = b"x") -> Record:
    return sign_record(
        author, ring=RING, record_key=key, version=RecordVersion(revision, 0), body=body
    )


def build_pool() -> list[Record]:
    """Return signed facts, tombstones, floors and more document versions than the store keeps."""
    records = [
        fact(author, name, (generation, counter), body)
        for author in KEYS[:2]
        for name in ("service/redis", "service/web")
        for generation in (1, 2)
        for counter in (1, 2, 3)
        for body in (b"a", None)
    ]
    records += [
        fact(author, "floor", (generation, 2), b"") for author in KEYS[:2] for generation in (1, 2)
    ]
    records += [
        document(author, CONFIG, revision, b"%d" % revision)
        for author in KEYS[:2]
        for revision in range(1, 15)
    ]
    records += [document(KEYS[0], CONFIG, revision, None) for revision in (3, 9)]
    records += [
        document(author, FILE, revision, body)
        for author in KEYS
        for revision in (1, 2)
        for body in (b"acl", None)
    ]
    records += [document(KEYS[2], departed_key(KEYS[0].id), 1, b"gone")]
    return records


POOL = build_pool()
RECORD_LISTS = st.lists(st.sampled_from(POOL), max_size=40)


class ReferenceStore:
    """A slow reference model that keeps all records and computes the result on demand."""

    def __init__(self) -> None:
        self.seen: set[Record] = set()

    def merge(self, record: Record) -> None:
        self.seen.add(record)

    def get_histories(self) -> dict[str, list[Record]]:
        histories = {}
        for key in {record.key for record in self.seen}:
            key_info = classify_key(key)
            assert key_info is not None
            floors = [
                item.version
                for item in self.seen
                if key_info.record_type.is_fact and item.key == f"{key[:PREFIX_LENGTH]}floor"
            ]
            valid = [item for item in self.seen if item.key == key]
            if floors and not key.endswith("/floor"):
                valid = [item for item in valid if item.version >= max(floors)]
            valid.sort(key=lambda item: (item.version, content_hash(item)), reverse=True)
            withdrawn = [index for index, item in enumerate(valid) if item.body is None]
            keep_count = min(
                [key_info.record_type.versions_kept, *(index + 1 for index in withdrawn)]
            )
            if valid:
                histories[key] = valid[:keep_count]
        return histories


def merge_all(*streams: Iterable[Record]) -> Records:
    records = Records(RING)
    for stream in streams:
        for record in stream:
            records.merge(record)
    assert not records.refusal_counts
    return records


def get_histories(records: Records) -> dict[str, list[Record]]:
    return {record.key: records.history(record.key) for record in records.iter_all()}


def rebuild(records: Records) -> Records:
    return merge_all(records.iter_all())


@given(RECORD_LISTS)
@example(POOL)
@example(
    [
        fact(KEYS[0], "a", (1, 1)),
        fact(KEYS[0], "floor", (1, 2), b""),
        fact(KEYS[0], "a", (1, 1)),
        fact(KEYS[0], "a", (1, 2)),
    ]
)
def test_store_matches_the_reference_model(received: list[Record]) -> None:
    reference, records = ReferenceStore(), Records(RING)
    for record in received:
        reference.merge(record)
        records.merge(record)
        assert get_histories(records) == reference.get_histories()
    assert not records.refusal_counts


@given(RECORD_LISTS, st.data())
def test_neither_order_nor_repetition_matters(received: list[Record], data: st.DataObject) -> None:
    """Any order and duplication of the same records gives equal stores and equal digests."""
    other = data.draw(
        st.permutations(
            received
            + (data.draw(st.lists(st.sampled_from(received), max_size=10)) if received else [])
        )
    )
    one, two = merge_all(received), merge_all(other)
    assert get_histories(one) == get_histories(two)
    assert (one.digest, one.bucket_sums()) == (two.digest, two.bucket_sums())


@given(RECORD_LISTS, RECORD_LISTS, RECORD_LISTS)
def test_merging_is_commutative_associative_and_idempotent(
    a: list[Record], b: list[Record], c: list[Record]
) -> None:
    """The test merges whole stores, as two members do in a sync."""
    left = merge_all(merge_all(a, merge_all(b).iter_all()).iter_all(), merge_all(c).iter_all())
    right = merge_all(a, merge_all(b, merge_all(c).iter_all()).iter_all())
    assert get_histories(left) == get_histories(right)
    assert left.digest == right.digest
    assert (
        merge_all(merge_all(a).iter_all(), merge_all(b).iter_all()).digest
        == merge_all(merge_all(b).iter_all(), merge_all(a).iter_all()).digest
    )
    assert merge_all(merge_all(a).iter_all(), merge_all(a).iter_all()).digest == merge_all(a).digest


@given(RECORD_LISTS)
def test_versions_never_go_back(received: list[Record]) -> None:
    """A record is only replaced by a higher version. A fact below a floor never returns."""
    records, best, floors = (
        Records(RING),
        dict[str, tuple[RecordVersion, bytes]](),
        dict[str, RecordVersion](),
    )
    for record in received:
        is_new = records.merge(record)
        current = records.get(record.key)
        if current is not None:
            assert (current.version, content_hash(current)) >= best.get(
                record.key, (RecordVersion(0, 0), b"")
            )
            best[record.key] = (current.version, content_hash(current))
            assert current.version >= floors.get(
                record.key[:PREFIX_LENGTH], RecordVersion(0, 0)
            ) or current.key.endswith("/floor")
        if record.key.endswith("/floor"):
            floors[record.key[:PREFIX_LENGTH]] = max(
                record.version, floors.get(record.key[:PREFIX_LENGTH], RecordVersion(0, 0))
            )
        if is_new:
            assert record in records.history(record.key)


@given(RECORD_LISTS, st.sets(st.sampled_from(KEYS[:2])))
def test_digests_and_quota_usage_match_a_rebuilt_store(
    received: list[Record], dropped: set[MemberKey]
) -> None:
    records = merge_all(received)
    for key in dropped:
        records.drop_member(key.id)
        assert not records.facts_of(key.id, include_withdrawn=True)
        assert records.get(departed_key(key.id)) is None
    fresh = rebuild(records)
    assert (fresh.digest, fresh.bucket_sums()) == (records.digest, records.bucket_sums())
    assert fresh._document_usage == records._document_usage
    assert fresh._facts_size == records._facts_size
    assert {member: bound.fact_usage for member, bound in fresh._member_records.items()} == {
        m: bound.fact_usage for m, bound in records._member_records.items()
    }
    assert [sorted(fresh.entries(bucket)) for bucket in range(BUCKET_COUNT)] == [
        sorted(records.entries(bucket)) for bucket in range(BUCKET_COUNT)
    ]


@given(RECORD_LISTS, RECORD_LISTS)
def test_exchanging_bucket_differences_makes_two_stores_equal(
    first_records: list[Record], second_records: list[Record]
) -> None:
    one, two = merge_all(first_records), merge_all(second_records)
    together = merge_all(first_records, second_records)
    for bucket in range(BUCKET_COUNT):
        sending, lacking = two.diff_bucket(bucket, one.entries(bucket))
        wanted = [one.find(entry.key_hash, entry.digest) for entry in lacking]
        assert None not in wanted
        for record in [item for item in wanted if item is not None]:
            two.merge(record)
        for record in sending:
            one.merge(record)
    assert get_histories(one) == get_histories(two) == get_histories(together)
    assert one.digest == two.digest


def test_equal_stores_have_no_bucket_differences() -> None:
    records = merge_all(POOL)
    assert all(
        records.diff_bucket(bucket, records.entries(bucket)) == ([], [])
        for bucket in range(BUCKET_COUNT)
    )


def test_entry_with_an_unknown_key_is_requested() -> None:
    """`diff_bucket` returns the records to send and the entries to request."""
    entry = RecordEntry(b"k" * 16, RecordVersion(1, 0), b"d" * 16)
    assert Records(RING).diff_bucket(entry.key_hash[0] % BUCKET_COUNT, [entry]) == ([], [entry])
    assert merge_all(POOL).find(entry.key_hash, entry.digest) is None


# --- invalid records


def tamper(record: Record, **change: object) -> Record:
    return record._replace(**change)


VALID_FACT = fact(KEYS[0], "service/redis", (1, 1))


@pytest.mark.parametrize(
    ("record", "reason"),
    [
        (tamper(VALID_FACT, body=b"y"), Refusal.SIGNATURE),
        (tamper(VALID_FACT, signature=b""), Refusal.SIGNATURE),
        (tamper(VALID_FACT, version=RecordVersion(1, 2)), Refusal.SIGNATURE),
        (
            sign_record(
                KEYS[0],
                ring=b"another!",
                record_key=VALID_FACT.key,
                version=VALID_FACT.version,
                body=VALID_FACT.body,
            ),
            Refusal.SIGNATURE,
        ),
        (
            sign_record(
                KEYS[1],
                ring=RING,
                record_key=VALID_FACT.key,
                version=VALID_FACT.version,
                body=VALID_FACT.body,
            ),
            Refusal.AUTHOR,
        ),
        (fact(KEYS[0], "service/redis", (0, 1)), Refusal.VERSION),
        (fact(KEYS[0], "service/redis", (1, -1)), Refusal.VERSION),
        (fact(KEYS[0], "service/redis", (limits.RING_GENERATION_MAX + 1, 0)), Refusal.VERSION),
        (tamper(VALID_FACT, version=RecordVersion(1, 1 << 80)), Refusal.VERSION),
        (
            sign_record(
                KEYS[0], ring=RING, record_key=CONFIG, version=RecordVersion(1, 1), body=b""
            ),
            Refusal.VERSION,
        ),
        (document(KEYS[0], CONFIG, 0), Refusal.VERSION),
        (document(KEYS[0], CONFIG, limits.RING_GENERATION_MAX), Refusal.STEP),
        (fact(KEYS[0], "service/redis", (1, 1), bytes(limits.RING_FACT_MAX + 1)), Refusal.SIZE),
        (document(KEYS[0], CONFIG, 1, bytes(limits.RING_CONFIG_MAX + 1)), Refusal.SIZE),
        (document(KEYS[0], FILE, 1, bytes(limits.RING_FILE_MAX + 1)), Refusal.SIZE),
        (fact(KEYS[0], "floor", (1, 1), b"x"), Refusal.SIZE),
        (document(KEYS[0], "group/redis.default/file/../../etc/passwd", 1), Refusal.KEY),
        (document(KEYS[0], "group/redis.default/file/.ssh", 1), Refusal.KEY),
        (document(KEYS[0], "group/redis.default/file/a\n", 1), Refusal.KEY),
        (document(KEYS[0], "group/redis/config", 1), Refusal.KEY),
        (document(KEYS[0], "ring/departed/me", 1), Refusal.KEY),
        (document(KEYS[0], "x" * 100_000, 1), Refusal.KEY),
        (document(KEYS[0], "", 1), Refusal.KEY),
        (fact(KEYS[0], "", (1, 1)), Refusal.KEY),
        (tamper(VALID_FACT, key=None), Refusal.SHAPE),
        (tamper(VALID_FACT, key="group/\ud800.x/config"), Refusal.SHAPE),
        (tamper(VALID_FACT, version=(1, 1)), Refusal.SHAPE),
        (tamper(VALID_FACT, version=RecordVersion(True, 1)), Refusal.SHAPE),
        (tamper(VALID_FACT, author="a"), Refusal.SHAPE),
        (tamper(VALID_FACT, author=[]), Refusal.SHAPE),
        (tamper(VALID_FACT, body="text"), Refusal.SHAPE),
        (tamper(VALID_FACT, signature=None), Refusal.SHAPE),
    ],
)
def test_invalid_record_is_refused_with_a_reason(record: Record, reason: Refusal) -> None:
    """The refusal is counted, no exception is raised, and the store is unchanged."""
    records = Records(RING)
    assert not records.merge(record)
    assert records.refusal_counts == {reason: 1}
    assert (len(records), records.digest) == (0, bytes(16))


def test_records_about_unknown_members_are_refused() -> None:
    """Such records would never expire."""
    known = {KEYS[0].id}
    records = Records(RING, is_known_member=known.__contains__)
    assert records.merge(VALID_FACT)
    for record in (
        fact(KEYS[1], "service/redis", (1, 1)),
        document(KEYS[0], departed_key(KEYS[1].id), 1, b"gone"),
    ):
        assert not records.merge(record)
    assert records.refusal_counts == {Refusal.UNKNOWN: 2}
    known.clear()
    records.drop_member(KEYS[0].id)
    assert not records.merge(VALID_FACT)
    assert len(records) == 0


def test_a_deleted_document_is_listed_so_that_hosts_can_wait_for_the_deletion() -> None:
    key = "group/web.default/secret/password"
    records = merge_all([document(KEYS[0], key, 1), document(KEYS[0], key, 2, None)])
    assert (records.keys("group/"), records.document_keys("group/")) == ([], [key])


def test_a_document_outlives_its_author() -> None:
    records = merge_all([document(KEYS[0], CONFIG, 1), VALID_FACT])
    records.drop_member(KEYS[0].id)
    assert records.get(CONFIG) is not None
    assert records.get(VALID_FACT.key) is None


def test_a_fact_of_an_earlier_start_never_replaces_one_of_a_later_start() -> None:
    """The generation takes precedence over the counter."""
    records = merge_all(
        [
            fact(KEYS[0], "service/redis", (2, 0), b"new"),
            fact(KEYS[0], "service/redis", (1, 1 << 40), b"old"),
        ]
    )
    assert [item.body for item in records.facts_of(KEYS[0].id)] == [b"new"]


def test_withdrawn_fact_is_not_revived_by_stale_gossip() -> None:
    records = merge_all([fact(KEYS[0], "service/redis", (1, 2), None), VALID_FACT])
    assert records.facts_of(KEYS[0].id) == []
    assert records.keys("member/") == []
    below_floor = merge_all(
        [
            fact(KEYS[0], "service/redis", (1, 2), None),
            fact(KEYS[0], "floor", (1, 3), b""),
            VALID_FACT,
        ]
    )
    assert below_floor.facts_of(KEYS[0].id) == []
    assert [item.key for item in below_floor.facts_of(KEYS[0].id, include_withdrawn=True)] == [
        fact_prefix(KEYS[0].id) + "floor"
    ]


def test_deleting_a_document_drops_its_history() -> None:
    """Otherwise there would be no way to free space in a full ring."""
    records = merge_all([document(KEYS[0], CONFIG, revision) for revision in range(1, 6)])
    assert [item.version.major for item in records.history(CONFIG)] == [5, 4, 3, 2, 1]
    records.merge(document(KEYS[0], CONFIG, 6, None))
    assert [item.version.major for item in records.history(CONFIG)] == [6]
    records.merge(document(KEYS[0], CONFIG, 7))
    assert [item.version.major for item in records.history(CONFIG)] == [7, 6]


def test_concurrent_revisions_are_both_kept_with_a_deterministic_winner() -> None:
    """Replicas must not diverge, and the losing version must remain available for inspection."""
    one, two = document(KEYS[0], CONFIG, 1, b"one"), document(KEYS[1], CONFIG, 1, b"two")
    winner = max(one, two, key=content_hash)
    assert merge_all([one, two]).get(CONFIG) == merge_all([two, one]).get(CONFIG) == winner
    assert len(merge_all([one, two]).history(CONFIG)) == 2


def test_a_huge_revision_cannot_wedge_a_document() -> None:
    """A record with the maximum revision would freeze a group's configuration forever."""
    records = merge_all([document(KEYS[0], CONFIG, 7)])
    # A revision may exceed the current one by at most RING_REVISION_STEP.
    for revision in (limits.RING_GENERATION_MAX, 8 + limits.RING_REVISION_STEP):
        assert not records.merge(document(KEYS[1], CONFIG, revision))
    assert records.refusal_counts == {Refusal.STEP: 2}
    assert records.merge(document(KEYS[1], CONFIG, 7 + limits.RING_REVISION_STEP))


def test_empty_store_accepts_a_high_revision() -> None:
    assert merge_all([document(KEYS[0], CONFIG, 1 << 50)]).get(CONFIG) is not None


def test_keys_are_sorted_and_exclude_tombstones() -> None:
    one, two = document(KEYS[0], CONFIG, 1), document(KEYS[0], FILE, 1)
    tombstone, departure = (
        document(KEYS[0], "group/web.default/config", 1, None),
        document(KEYS[0], departed_key(KEYS[0].id), 1, b""),
    )
    records = merge_all([two, one, tombstone, departure, VALID_FACT])
    assert records.keys("group/") == [CONFIG, FILE]
    assert records.keys("ring/") == [departure.key]
    assert records.keys(fact_prefix(KEYS[0].id) + "service/") == [VALID_FACT.key]
    assert records.keys(fact_prefix(KEYS[1].id)) == []
    assert records.keys("") == sorted([CONFIG, FILE, VALID_FACT.key, departure.key])


# --- caps


def test_no_member_may_have_more_facts_than_the_cap(monkeypatch: pytest.MonkeyPatch) -> None:
    """Replacements and withdrawals are still accepted, so that the author can get below the cap."""
    monkeypatch.setattr(
        "supervisor.gossip.records.records.MEMBER_QUOTA",
        QuotaUsage(live_keys=2, total_keys=3, size=4000),
    )
    records = Records(RING)
    assert all(records.merge(fact(KEYS[0], name, (1, 1))) for name in "ab")
    assert not records.merge(fact(KEYS[0], "c", (1, 1)))
    assert records.merge(fact(KEYS[1], "c", (1, 1))), "another member has its own cap"
    assert records.merge(fact(KEYS[0], "a", (1, 2), b"other"))
    assert records.merge(fact(KEYS[0], "a", (1, 3), None))
    assert records.merge(fact(KEYS[0], "c", (1, 4)))
    assert not records.merge(fact(KEYS[0], "d", (1, 5), None)), "tombstones count as keys"
    assert not records.merge(fact(KEYS[0], "c", (1, 5), bytes(4000)))
    assert records.refusal_counts == {Refusal.FULL: 3}
    assert records.merge(fact(KEYS[0], "floor", (1, 4), b"")) is False, "the floor is a key too"
    monkeypatch.setattr(
        "supervisor.gossip.records.records.MEMBER_QUOTA",
        QuotaUsage(live_keys=3, total_keys=4, size=4000),
    )
    assert records.merge(fact(KEYS[0], "floor", (1, 4), b""))
    assert [
        item.key[PREFIX_LENGTH:] for item in records.facts_of(KEYS[0].id, include_withdrawn=True)
    ] == ["c", "floor"]


def test_all_facts_together_have_a_cap(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("supervisor.gossip.records.records.RING_FACTS_BYTES", 1000)
    records = Records(RING)
    assert records.merge(VALID_FACT)
    assert not records.merge(fact(KEYS[1], "a", (1, 1), bytes(700)))
    assert records.merge(fact(KEYS[0], "service/redis", (1, 2), None))
    assert records.refusal_counts == {Refusal.FULL: 1}


def test_deleting_a_document_frees_quota(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        "supervisor.gossip.records.records.DOCUMENT_QUOTA",
        QuotaUsage(live_keys=1, total_keys=2, size=100_000),
    )
    records = merge_all([document(KEYS[0], CONFIG, 1)])
    with pytest.raises(LimitError):
        records.draft_document(FILE, b"", expect=None, author=KEYS[0])
    assert not records.merge(document(KEYS[0], FILE, 1))
    assert records.merge(document(KEYS[0], departed_key(KEYS[1].id), 1, b"")), (
        "a record about a member does not count toward the document quota"
    )
    assert records.merge(records.draft_document(CONFIG, None, expect=1, author=KEYS[0]))
    assert records.merge(records.draft_document(FILE, b"", expect=0, author=KEYS[0]))


# --- drafts


def test_a_draft_is_the_next_revision_and_stores_nothing() -> None:
    """`expect` is the required current revision: 0 for a new document, or None for any."""
    records = Records(RING)
    first = records.draft_document(CONFIG, b"a = 1", expect=0, author=KEYS[0])
    assert first.version == RecordVersion(1, 0)
    assert len(records) == 0
    assert records.merge(first)
    assert records.draft_document(
        CONFIG, b"a = 2", expect=1, author=KEYS[1]
    ).version == RecordVersion(2, 0)
    assert records.draft_document(
        CONFIG, b"a = 2", expect=None, author=KEYS[1]
    ).version == RecordVersion(2, 0)


def test_a_draft_against_another_revision_is_a_conflict() -> None:
    """Compare-and-set: of two concurrent changes of a document one fails, so none is lost."""
    records = merge_all([document(KEYS[0], CONFIG, 4)])
    for expect in (0, 3, 5):
        with raises_error("conflict", current=4, stale=True) as error:
            records.draft_document(CONFIG, b"", expect=expect, author=KEYS[0])
        assert error.value.data == {"current": 4, "stale": True}
    with raises_error("conflict", current=0, stale=True):
        records.draft_document(FILE, b"", expect=1, author=KEYS[0])


def test_revisions_continue_after_a_deletion() -> None:
    records = merge_all([document(KEYS[0], CONFIG, 4, None)])
    assert records.draft_document(CONFIG, b"", expect=4, author=KEYS[0]).version == RecordVersion(
        5, 0
    )


@pytest.mark.parametrize(
    "key",
    [
        "",
        "nonsense",
        VALID_FACT.key,
        "group/redis.default/secrets",
        fact_prefix(KEYS[0].id) + "floor",
    ],
)
def test_draft_with_an_invalid_document_key_is_refused(key: str) -> None:
    with pytest.raises(FormatError):
        Records(RING).draft_document(key, b"", expect=None, author=KEYS[0])


def test_a_draft_past_a_limit_is_refused() -> None:
    records = merge_all([document(KEYS[0], CONFIG, limits.RING_GENERATION_MAX // 2)])
    with pytest.raises(LimitError, match=f"the limit is {limits.RING_CONFIG_MAX}"):
        records.draft_document(
            CONFIG, bytes(limits.RING_CONFIG_MAX + 1), expect=None, author=KEYS[0]
        )
    current = limits.RING_GENERATION_MAX
    records = Records(RING)
    records._slots[CONFIG] = merge_all([document(KEYS[0], CONFIG, 1)])._slots[CONFIG]
    last = document(KEYS[0], CONFIG, current)
    # Simulate billions of earlier writes.
    records._slots[CONFIG].versions = (StoredVersion(last.version, content_hash(last), last),)
    with pytest.raises(LimitError, match="reached the maximum revision"):
        records.draft_document(CONFIG, b"", expect=None, author=KEYS[0])


def test_explicit_revision_must_be_higher_and_within_the_step_limit() -> None:
    """As in Habitat, the user may choose the revision number."""
    records = merge_all([document(KEYS[0], CONFIG, 5)])
    assert records.draft_document(
        CONFIG, b"", expect=5, author=KEYS[0], revision=9
    ).version == RecordVersion(9, 0)
    for revision, error in (
        (5, ConflictError),
        (5 + limits.RING_REVISION_STEP + 1, LimitError),
        (limits.RING_GENERATION_MAX + 1, LimitError),
    ):
        with pytest.raises(error):
            records.draft_document(CONFIG, b"", expect=5, author=KEYS[0], revision=revision)


def test_removal_of_an_unknown_member_is_refused() -> None:
    with pytest.raises(ConflictError, match="does not know"):
        Records(RING, is_known_member=lambda _: False).draft_document(
            departed_key(KEYS[1].id), b"", expect=None, author=KEYS[0]
        )


def test_shuffled_replay_of_everything_changes_nothing() -> None:
    records, rng = merge_all(POOL), random.Random(1)
    before = get_histories(records), records.digest
    for _ in range(3):
        replayed = POOL[:]
        rng.shuffle(replayed)
        assert not any(records.merge(record) for record in replayed)
    assert (get_histories(records), records.digest) == before


def test_number_of_kept_versions_matches_released_stead_versions() -> None:
    """Members compare all stored versions, so hosts with different limits would resync forever."""
    assert {kind.name: kind.versions_kept for kind in RECORD_TYPES if kind.versions_kept != 1} == {
        "config": 11,
        "change": 21,
    }


def test_document_of_an_unknown_type_is_stored_but_cannot_be_drafted() -> None:
    """Otherwise an older member would never converge with upgraded members."""
    unknown = document(KEYS[0], "group/redis.default/budget", 3, b"what it says is for others")
    records = merge_all([unknown])
    assert (records.get(unknown.key), records.refusal_counts) == (unknown, {})
    with pytest.raises(FormatError):
        records.draft_document(unknown.key, b"", expect=None, author=KEYS[0])


def test_an_unknown_key_has_no_history() -> None:
    assert Records(bytes(8)).history("ring/freeze") == []


def test_the_content_hash_never_changes() -> None:
    """Hosts with different versions of Stead must break ties in the same way."""
    record = sign_record(
        MemberKey(bytes(32)),
        ring=bytes(8),
        record_key="ring/freeze",
        version=RecordVersion(1, 2),
        body=b"body",
    )
    assert content_hash(record).hex() == "715f82007a9df41180ea1eb2f1950185"


def test_a_document_can_be_written_after_a_version_was_discarded() -> None:
    store, key = Records(bytes(8)), "group/web.default/config"
    first, second, third = (
        sign_record(
            MemberKey(bytes(32)),
            ring=store.ring,
            record_key=key,
            version=RecordVersion(revision, 0),
            body=b"body",
        )
        for revision in (1, 2, 3)
    )
    store.merge(first)
    store.merge(second)
    store.discard(second)
    store.merge(third)
    assert store.history(key) == [third, first]


def test_a_malformed_member_prefix_matches_no_key() -> None:
    assert Records(bytes(8)).keys(f"member/{'z' * 32}/") == []


@pytest.mark.parametrize(
    ("changes", "code", "fields"),
    [
        ({"key": "nonsense"}, "format", {}),
        ({"key": departed_key(KEYS[1].id)}, "conflict", {}),
        ({"key": FILE}, "limit", {}),
        ({"expect": 4}, "conflict", {"current": 5, "stale": True}),
        ({"revision": 5}, "conflict", {"current": 5}),
        ({"revision": 6 + limits.RING_REVISION_STEP}, "limit", {}),
        ({"revision": limits.RING_GENERATION_MAX + 1}, "limit", {}),
        ({"body": bytes(limits.RING_CONFIG_MAX + 1)}, "limit", {"has_advice": False}),
    ],
)
def test_a_refused_draft_names_its_document(monkeypatch, changes, code, fields) -> None:
    monkeypatch.setattr(
        "supervisor.gossip.records.records.DOCUMENT_QUOTA", QuotaUsage(1, 1, 1 << 20)
    )
    records = merge_all([document(KEYS[0], CONFIG, 5)])
    records.is_known_member = lambda member: member != KEYS[1].id
    draft = {"key": CONFIG, "body": b"", "expect": None, "author": KEYS[0]} | changes
    with raises_explained(code, draft["key"], **fields):
        records.draft_document(**draft)


def test_records_at_their_limits_are_accepted() -> None:
    records = merge_all(
        [document(KEYS[0], CONFIG, 5), fact(KEYS[0], "a", (limits.RING_GENERATION_MAX,) * 2)]
    )
    draft = records.draft_document(
        CONFIG,
        bytes(limits.RING_CONFIG_MAX),
        expect=5,
        author=KEYS[0],
        revision=5 + limits.RING_REVISION_STEP,
    )
    assert not records.merge(draft.with_proof(bytes(limits.RING_PROOF_MAX + 1)))
    assert not records.merge(VALID_FACT.with_proof(b"x"))
    assert records.merge(draft.with_proof(bytes(limits.RING_PROOF_MAX)))
    assert records.refusal_counts == {Refusal.SIZE: 2}


def test_the_quota_counts_keys_bodies_and_proofs(monkeypatch) -> None:
    size = RING_RECORD_OVERHEAD + len(VALID_FACT.key) + 1
    assert quota_size(VALID_FACT.with_proof(b"12")) == size + 2
    monkeypatch.setattr("supervisor.gossip.records.records.RING_FACTS_BYTES", size)
    records = merge_all([VALID_FACT, fact(KEYS[0], "service/redis", (1, 2))])
    assert not records.merge(fact(KEYS[0], "service/redis", (1, 3), b"xy"))
    assert records.facts_size == size


def test_a_fact_is_stale_only_if_it_predates_an_outage() -> None:
    records = Records(RING)
    assert not records.is_stale(VALID_FACT, KEYS[0].id)
    records.get_joined_generation = {KEYS[0].id: 2}.get
    assert records.is_stale(VALID_FACT, KEYS[0].id)
    assert not records.is_stale(fact(KEYS[0], "a", (2, 0)), KEYS[0].id)


def test_only_a_version_that_was_current_is_displaced() -> None:
    first, second, third = (document(KEYS[0], CONFIG, revision) for revision in (1, 2, 3))
    records = merge_all([second, first, third])
    assert list(map(records.is_superseded, (second, third, VALID_FACT))) == [True, False, False]
    assert records.take_displaced() == [second]
    records.add_displaced(first)
    assert records.take_displaced() == [first]


def test_a_guard_judges_documents_but_not_facts() -> None:
    first, second, third = (document(KEYS[0], CONFIG, revision) for revision in (1, 2, 3))
    records = merge_all([second])
    assert records.may_run(b"any key", "web.default")
    records.set_guard(
        SimpleNamespace(
            is_locked=True,
            admit=lambda record: record == first,
            list_outranked=lambda versions: [second] if versions == [second, first] else [],
        )
    )
    assert list(map(records.merge, (VALID_FACT, first, third))) == [True, True, False]
    assert (records.history(CONFIG), records.refusal_counts) == ([first], {Refusal.UNAPPROVED: 1})
    records.discard(first)
    assert (records.take_discarded(), records.take_discarded()) == ([second, first], [])
    assert records.digest == merge_all([VALID_FACT]).digest


def test_a_sync_transfers_only_the_version_that_both_sides_keep() -> None:
    old, new = (merge_all([document(KEYS[0], FILE, revision)]) for revision in (1, 2))
    (bucket,) = filter(new.entries, range(BUCKET_COUNT))
    assert new.diff_bucket(bucket, old.entries(bucket)) == ([new.get(FILE)], [])
    assert new.diff_bucket(bucket, []) == ([new.get(FILE)], [])
    assert old.diff_bucket(bucket, new.entries(bucket)) == ([], new.entries(bucket))


def test_the_current_version_of_an_unknown_document_is_requested_first() -> None:
    entries = [RecordEntry(bytes(16), RecordVersion(revision, 0), bytes(16)) for revision in (1, 2)]
    assert Records(RING).diff_bucket(0, entries) == ([], entries[::-1])
