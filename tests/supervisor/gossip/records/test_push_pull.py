"""Tests for push/pull sync, in which two members reconcile their state over a stream.

The members compare digests (`Sync`), then per-bucket sums (`Sums`), then the entries of differing
buckets (`Ask`), and finally send what the other lacks (`Give`). The opener starts the exchange. A
`Turn` is the result of processing one frame.
"""

from __future__ import annotations

import random
from dataclasses import dataclass, field
from functools import cache
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from steadlib.limits import RING_FETCH_KEYS, RING_FILE_MAX, RING_FRAME_MAX
from steadlib.wire import decode, encode
from supervisor.gossip.keys.identity import MemberKey, announce, member_id, sign_record
from supervisor.gossip.membership.members import Members
from supervisor.gossip.messages import (
    Announcement,
    MemberClaim,
    MemberHealth,
    MemberId,
    Record,
    RecordVersion,
)
from supervisor.gossip.record_types import departed_key, fact_prefix
from supervisor.gossip.records import push_pull, stream_messages
from supervisor.gossip.records.digest import bucket_of
from supervisor.gossip.records.push_pull import (
    RING_SYNC_FRAMES,
    AbortReason,
    ChunkReader,
    SyncConversation,
    SyncState,
    Turn,
    compare_members,
)
from supervisor.gossip.records.records import Records
from supervisor.gossip.records.stream_messages import (
    Ask,
    BucketPart,
    Frame,
    Give,
    Go,
    Ping,
    Pong,
    Same,
    Sums,
    serialize,
)

RING = b"the ring"
KEYS = [MemberKey(bytes([number]) * 32) for number in range(1, 13)]
ID = b"i" * 16


def make_announcement(key: MemberKey, generation: int = 1, incarnation: int = 0) -> Announcement:
    return announce(
        key,
        ring=RING,
        generation=generation,
        incarnation=incarnation,
        session=b"session.",
        host="192.0.2.1",
        port=9638,
        name="web-1",
    )


ANNOUNCEMENTS = [
    make_announcement(key, generation, incarnation)
    for key in KEYS[2:]
    for generation in (1, 2)
    for incarnation in (0, 1)
]


def make_record(
    author: MemberKey, key: str, version: tuple[int, int], body: bytes | None = b"body"
) -> Record:
    return sign_record(
        author, ring=RING, record_key=key, version=RecordVersion(*version), body=body
    )


RECORDS = [
    make_record(key, fact_prefix(key.id) + name, version, body)
    for key in KEYS[:6]
    for name in ("service/redis", "service/web")
    for version in ((1, 1), (1, 2))
    for body in (b"a", None)
]
RECORDS += [
    make_record(KEYS[0], "group/redis.default/config", (revision, 0), b"%d" % revision)
    for revision in range(1, 15)
]
RECORDS += [
    make_record(KEYS[1], f"group/web.default/file/{name}", (1, 0), bytes(RING_FILE_MAX))
    for name in "abcde"
]


@dataclass
class Side:
    """One end of a sync: a real member table and record store that accept newer data."""

    key: MemberKey
    dead: set[MemberId] = field(default_factory=set)
    turns: list[Turn] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.members = Members(self.key.id, make_announcement(self.key), 0.0)
        self.records = Records(
            RING, is_known_member=lambda member: self.members.get(member) is not None
        )

    def apply_announcement(self, announcement: Announcement) -> None:
        member = self.members.get(member_id(announcement.public_key))
        if member is None:
            self.members.admit(
                member_id(announcement.public_key), announcement, MemberHealth.ALIVE, 0.0
            )
        # Compare (generation, incarnation).
        elif announcement[1:3] > member.announcement[1:3]:
            self.members.replace_announcement(member, announcement, MemberHealth.ALIVE, 0.0)

    def apply_claim(self, claim: MemberClaim) -> None:
        member = self.members.get(claim.subject)
        if member is not None and (claim.generation, claim.incarnation) >= (
            member.generation,
            member.incarnation,
        ):
            self.members.set_health(member, MemberHealth(claim.health), claim.incarnation, 0.0)

    def apply_turn(self, turn: Turn) -> Turn:
        self.turns.append(turn)
        for announcement in turn.announcements:
            self.apply_announcement(announcement)
        for claim in turn.claims:
            self.apply_claim(claim)
        for record in turn.records:
            self.records.merge(record)
        return turn

    def view(self) -> dict[MemberId, tuple[int, int, MemberHealth]]:
        return {
            member.id: (member.generation, member.incarnation, member.health)
            for member in self.members
        }


@dataclass
class WireStats:
    """Frame counts and sizes for one sync."""

    frames: int = 0
    size: int = 0
    largest: int = 0

    def transmit(self, value: object) -> Any:
        data = encode(value)
        self.frames += 1
        self.size += len(data)
        self.largest = max(self.largest, len(data))
        return decode(data, thing="frame", limit=RING_FRAME_MAX)


def run_sync(one: Side, two: Side, **purpose: Any) -> WireStats:
    """Run a sync to completion with serialized frames, and return its statistics."""
    stats = WireStats()
    opener, other = (
        SyncConversation(one.members, one.records, opener=True, **purpose),
        SyncConversation(two.members, two.records, opener=False),
    )
    pending = [(two, other, frame) for frame in opener.begin()]
    while pending:
        side, sync, value = pending.pop(0)
        turn = side.apply_turn(sync.receive_frame(stats.transmit(value)))
        assert not turn.abort_reason
        recipient = (one, opener) if side is two else (two, other)
        pending += [(*recipient, frame) for frame in turn.write]
    assert opener.state is other.state is SyncState.OVER
    assert one.turns[-1].done
    assert two.turns[-1].done
    return stats


def make_side(
    key: MemberKey, announcements: list[Announcement], records: list[Record], dead: list[MemberKey]
) -> Side:
    """Return a side that knows these members and records, and considers `dead` to be dead."""
    side = Side(key)
    for announcement in announcements:
        side.apply_announcement(announcement)
    for dead_key in dead:
        if (member := side.members.get(dead_key.id)) is not None and member is not side.members.me:
            side.members.set_health(member, MemberHealth.DEAD, member.incarnation, 0.0)
    for record in records:
        side.records.merge(record)
    side.records.refusal_counts.clear()
    return side


SIDES = st.tuples(
    st.lists(st.sampled_from(ANNOUNCEMENTS), max_size=20),
    st.lists(st.sampled_from(RECORDS), max_size=30),
    st.lists(st.sampled_from(KEYS[2:]), max_size=4),
)


@given(SIDES, SIDES)
def test_after_a_sync_both_hold_the_union(first_state: Any, second_state: Any) -> None:
    """A second sync then finds no differences."""
    one, two = make_side(KEYS[0], *first_state), make_side(KEYS[1], *second_state)
    all_records = [*one.records.iter_all(), *two.records.iter_all()]
    expected = {
        member: max(versions)
        for member in {*one.view(), *two.view()}
        if (versions := [s.view()[member] for s in (one, two) if member in s.view()])
    }
    run_sync(one, two)
    assert one.view() == two.view() == expected
    union = Records(RING)
    for record in all_records:
        union.merge(record)
    assert one.records.digest == two.records.digest == union.digest
    assert not one.records.refusal_counts
    assert not two.records.refusal_counts
    stats = run_sync(one, two)
    assert stats.frames == 2
    assert one.turns[-1] == Turn(done=True)
    assert two.turns[-1].write == ([2],)  # A serialized `Same` frame.


def test_equal_states_cost_two_small_frames() -> None:
    """With about 90 bytes of encryption overhead per frame, the total stays below 300 bytes."""
    one, two = (
        make_side(KEYS[0], ANNOUNCEMENTS, RECORDS, []),
        make_side(KEYS[1], ANNOUNCEMENTS, RECORDS, []),
    )
    run_sync(one, two)
    assert run_sync(one, two).size < 60


@pytest.mark.slow
def test_large_state_is_split_into_frames_within_the_size_limit() -> None:
    """Members and facts flow in one direction, and files in the other."""
    one, two = Side(KEYS[0]), Side(KEYS[1])
    rng = random.Random(1)
    for number in range(9000):
        public = rng.randbytes(32)
        announcement = Announcement(
            public, 1, 0, b"session.", "192.0.2.1", 1 + number, "é" * 253, False, bytes(64)
        )
        one.members.admit(
            member_id(public),
            announcement,
            MemberHealth.DEAD if number % 3 == 0 else MemberHealth.ALIVE,
            0.0,
        )
    for number in range(250):
        one.records.merge(
            make_record(
                KEYS[0], f"{fact_prefix(KEYS[0].id)}service/{number}", (1, number), bytes(1500)
            )
        )
    for record in RECORDS[-5:]:
        two.records.merge(record)
    stats = run_sync(one, two)
    assert one.view() == two.view()
    # The table also holds the two sides themselves. The records are 250 facts and five files.
    assert len(two.members) == 9002
    assert one.records.digest == two.records.digest
    assert len(one.records) == 255
    assert stats.largest < RING_FRAME_MAX - 2000
    assert stats.frames > 20


def test_data_beyond_the_byte_limit_arrives_in_later_syncs(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(push_pull, "RING_SYNC_BYTES", 300_000)
    one, two = Side(KEYS[0]), Side(KEYS[1])
    for record in RECORDS[-5:]:
        one.records.merge(record)
    counts = [len(two.records)]
    while one.records.digest != two.records.digest:
        assert run_sync(one, two).size < 400_000
        counts.append(len(two.records))
    # The last five records are files of 128 KiB, so two fit in each sync.
    assert counts == [0, 2, 4, 5]


def test_large_bucket_is_split_across_frames(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The bucket is compared after its last part, because a partial bucket would look
    incomplete.
    """
    one, two = (
        make_side(KEYS[0], ANNOUNCEMENTS, RECORDS[:40], []),
        make_side(KEYS[1], ANNOUNCEMENTS, RECORDS[14:-5], []),
    )
    frames_before = run_sync(
        make_side(KEYS[0], ANNOUNCEMENTS, RECORDS[:40], []),
        make_side(KEYS[1], ANNOUNCEMENTS, RECORDS[14:-5], []),
    ).frames
    both = set(one.records.iter_all()) & set(two.records.iter_all())
    monkeypatch.setattr(stream_messages, "FRAME_CAPACITY", 2 * stream_messages.RECORD_ENTRY.size)
    stats = run_sync(one, two)
    assert one.records.digest == two.records.digest
    assert stats.frames > 2 * frames_before
    sent = [item for turn in (*one.turns, *two.turns) for item in turn.records]
    assert len(sent) == len(set(sent))
    assert both
    assert not both & set(sent)


def test_announcements_come_before_the_facts_that_need_them() -> None:
    """A fact about an unknown member is rejected, so the order matters in both directions."""
    one = make_side(
        KEYS[0],
        [make_announcement(KEYS[2])],
        [make_record(KEYS[2], fact_prefix(KEYS[2].id) + "a", (1, 1))],
        [],
    )
    two = make_side(
        KEYS[1],
        [make_announcement(KEYS[3])],
        [make_record(KEYS[3], fact_prefix(KEYS[3].id) + "a", (1, 1))],
        [],
    )
    run_sync(one, two)
    assert len(one.records) == len(two.records) == 2


def test_deaths_and_departures_are_synced() -> None:
    """A death is sent as a claim by the sender.

    A departure is sent as its document, even if the record digests are equal.
    """
    departure = make_record(KEYS[0], departed_key(KEYS[3].id), (1, 0))
    one = make_side(
        KEYS[0],
        [make_announcement(KEYS[2], generation=2, incarnation=7), make_announcement(KEYS[3])],
        [departure],
        [KEYS[2]],
    )
    departed = one.members.get(KEYS[3].id)
    assert departed is not None
    one.members.set_health(departed, MemberHealth.DEPARTED, 0, 0.0)
    two = make_side(
        KEYS[1],
        [make_announcement(KEYS[2], generation=2, incarnation=7), make_announcement(KEYS[3])],
        [departure],
        [],
    )
    run_sync(one, two)
    claims = [claim for turn in two.turns for claim in turn.claims]
    assert claims == [
        MemberClaim(MemberHealth.DEAD, KEYS[2].id, generation=2, incarnation=7, accuser=KEYS[0].id)
    ]
    assert [record for turn in two.turns for record in turn.records] == [departure]


@pytest.mark.parametrize(
    ("ours", "theirs", "lacking", "wanted"),
    [
        ([], [], 0, 0),
        ([(ID, 1, 0, 0)], [], 1, 0),
        ([], [(ID, 1, 0, 0)], 0, 1),
        ([(ID, 1, 0, 0)], [(ID, 1, 0, 0)], 0, 0),
        ([(ID, 2, 0, 0)], [(ID, 1, 9, 2)], 1, 0),
        ([(ID, 1, 0, 2)], [(ID, 1, 1, 0)], 0, 1),
        ([(ID, 1, 0, 2)], [(ID, 1, 0, 0)], 1, 0),
        # It departed, and we lack its later announcement.
        ([(ID, 1, 0, 3)], [(ID, 1, 5, 0)], 1, 1),
        ([(ID, 1, 0, 3)], [(ID, 2, 0, 0)], 0, 1),  # The member has rejoined.
    ],
)
def test_member_comparison_sends_newer_entries_and_requests_missing_ones(
    ours: Any, theirs: Any, lacking: int, wanted: int
) -> None:
    """An entry is (ID, generation, incarnation, health), with 0 alive, 2 dead and 3 departed.

    `lacking` counts the entries to send, and `wanted` the entries to request.
    """
    assert compare_members(ours, theirs) == ([ID] * lacking, [ID] * wanted)


# --- fetch and ping


def test_fetch_returns_the_current_version_of_each_key() -> None:
    """Older versions are left to a sync, and unknown keys are skipped."""
    two = make_side(KEYS[1], [], RECORDS, [])
    one = Side(KEYS[0])
    run_sync(
        one,
        two,
        want=[
            "group/redis.default/config",
            "group/none.default/config",
            *(f"group/web.default/file/{name}" for name in "abcde"),
        ],
    )
    assert [
        record.version.major for record in one.records.history("group/redis.default/config")
    ] == [14]
    assert len(one.records.keys("group/web.default/file/")) == 5
    assert len(one.records) == 6


def test_a_fetch_asks_for_as_many_keys_as_fit() -> None:
    opener = SyncConversation(
        Side(KEYS[0]).members,
        Records(RING),
        opener=True,
        want=[f"{number:0512}" for number in range(RING_FETCH_KEYS + 1)],
    )
    (frame,) = opener.begin()
    assert len(encode(frame)) < RING_FRAME_MAX
    assert isinstance(stream_messages.parse_frame(frame), stream_messages.Fetch)


def test_ping_response_carries_the_id_of_the_responder() -> None:
    """This reveals a different member on a reused address."""
    one, two = Side(KEYS[0]), Side(KEYS[1])
    run_sync(one, two, ping=KEYS[5].id)
    assert one.turns[-1].ping_responder == KEYS[1].id
    assert one.turns[-1].done


# --- invalid input

BUCKET = bucket_of(ID)
MEMBERS = stream_messages.pack_member_entries([(ID, 1, 0, 0)])
BODIES = stream_messages.pack_record_entries([])
EMPTY_GIVE = Give((), (), (), b"", b"", has_more=False)


@cache  # Conversations do not modify a side, so it can be shared.
def get_side(opener: bool) -> Side:
    return (
        make_side(KEYS[0], ANNOUNCEMENTS, RECORDS, []) if opener else make_side(KEYS[1], [], [], [])
    )


def make_conversation(opener: bool, state: SyncState) -> SyncConversation:
    """Return a conversation that has been advanced to the given state."""
    side = get_side(opener=opener)
    sync = SyncConversation(
        side.members, side.records, opener=opener, ping=ID if state is SyncState.PONG else None
    )
    if opener:
        sync.begin()
    frames_to: dict[tuple[bool, SyncState], list[Frame]] = {
        (True, SyncState.GO_ASK): [Sums(bytes(1024), bytes(1024))],
        (True, SyncState.GIVE): [Sums(bytes(1024), bytes(1024))],
        (True, SyncState.GO_GIVE): [Sums(bytes(1024), bytes(1024)), request_everything()],
        (False, SyncState.ASK): [stream_messages.Sync(bytes(16), bytes(16))],
        (False, SyncState.GO_GIVE): [
            stream_messages.Sync(bytes(16), bytes(16)),
            Ask((BucketPart(False, BUCKET, MEMBERS * 16_000, True),), has_more=False),
        ],
        (False, SyncState.GIVE): [
            stream_messages.Sync(bytes(16), bytes(16)),
            Ask((), has_more=False),
        ],
    }
    for frame in frames_to.get((opener, state), []):
        sync.receive_frame(serialize(frame))
    return sync


def request_everything() -> Give:
    """Return a frame that requests all members and records."""
    side = get_side(opener=True)
    wanted = [
        stream_messages.RECORD_REQUEST.pack(entry.key_hash, entry.digest)
        for bucket in range(64)
        for entry in side.records.entries(bucket)
    ]
    return Give((), (), (), b"".join(side.view()), b"".join(wanted), False)


# Each pair says whether the side is the opener, and which frame it is waiting for.
STATES = [
    (True, SyncState.SUMS),
    (True, SyncState.GIVE),
    (True, SyncState.GO_GIVE),
    (True, SyncState.PONG),
    (True, SyncState.OVER),
    (False, SyncState.OPENING),
    (False, SyncState.ASK),
    (False, SyncState.GIVE),
    (False, SyncState.OVER),
]
ALL_FRAMES: list[Frame] = [
    stream_messages.Sync(bytes(16), bytes(16)),
    Same(),
    Sums(bytes(1024), b""),
    Ask((), has_more=False),
    EMPTY_GIVE,
    Go(),
    stream_messages.Fetch(()),
    Ping(ID),
    Pong(ID),
]


@pytest.mark.parametrize(("opener", "state"), STATES)
@pytest.mark.parametrize("frame", ALL_FRAMES, ids=lambda frame: type(frame).__name__)
def test_unexpected_frame_aborts_the_conversation(
    opener: bool, state: SyncState, frame: Frame
) -> None:
    """Every frame in every state either has a handler or aborts the conversation."""
    sync = make_conversation(opener, state)
    if state is SyncState.OVER:
        sync.state = SyncState.OVER
    assert sync.state is state
    turn = sync.receive_frame(serialize(frame))
    if (opener, state, type(frame)) in push_pull.FRAME_HANDLERS:
        assert not turn.abort_reason
        assert turn.write or turn.done
    else:
        assert turn == Turn(done=True, abort_reason=AbortReason.TURN)
        assert sync.state is SyncState.OVER


@pytest.mark.parametrize(
    "value",
    [
        None,
        [],
        {},
        7,
        [0],
        [10],
        [True, b"", b""],
        [1],
        [1, b"", b""],
        [1, bytes(16), bytes(16), 0],
        [1, "text", bytes(16)],
        [2, 0],
        [3, bytes(1023), b""],
        [4, [], 0],
        [4, [[False, 64, b"", True]], False],
        [4, [[False, -1, b"", True]], False],
        [4, [[False, 0, bytes(32), True]], False],
        [4, [[True, 0, bytes(41), True]], False],
        [4, [[False, 0, b"", True]] * 129, False],
        [4, [[False, 0]], False],
        [5, [], [], [], b"", b""],
        [5, [[]], [], [], b"", b"", False],
        [5, [], [[0, ID, 1, 0, ID]], [], b"", b"", False],
        [5, [], [[3, ID, 1, 0, ID]], [], b"", b"", False],
        [5, [], [[[], ID, 1, 0, ID]], [], b"", b"", False],
        [5, [], [], [["k", [1, 0], b"", b"", None]], b"", b"", False],
        [5, [], [], [["k", [1, 1 << 63], bytes(32), bytes(64), None]], b"", b"", False],
        [5, [], [], [], b"1", b"", False],
        [5, [], [], [], b"", bytes(31), False],
        [6, None],
        [7, ["k"] * (RING_FETCH_KEYS + 1)],
        [7, ["k" * 513]],
        [7, [b"k"]],
        [8, b"short"],
        [9, ID, ID],
    ],
)
def test_malformed_frame_aborts_the_conversation(value: object) -> None:
    """A frame is a list that starts with its type, from 1 to 9 in the order of `ALL_FRAMES`.

    Each case has an unknown type, a wrong number of fields, or one invalid field.
    """
    for opener, state in STATES:
        assert make_conversation(opener, state).receive_frame(value) == Turn(
            done=True, abort_reason=AbortReason.SHAPE
        )


@pytest.mark.parametrize(
    ("asks", "fault"),
    [
        (
            [
                Ask(
                    (
                        BucketPart(False, BUCKET, MEMBERS, is_last=True),
                        BucketPart(False, BUCKET, MEMBERS, is_last=True),
                    ),
                    has_more=False,
                )
            ],
            AbortReason.BUCKET,
        ),
        (
            [
                Ask((BucketPart(False, BUCKET, MEMBERS, is_last=True),), has_more=True),
                Ask((BucketPart(False, BUCKET, MEMBERS, is_last=True),), has_more=True),
            ],
            AbortReason.BUCKET,
        ),
        (
            [Ask((BucketPart(False, BUCKET + 1, MEMBERS, is_last=True),), has_more=False)],
            AbortReason.BUCKET,
        ),
        (
            [
                Ask(
                    (
                        BucketPart(
                            True, 1, stream_messages.RECORD_ENTRY.pack(bytes(16), 1, 0, ID), True
                        ),
                    ),
                    has_more=False,
                )
            ],
            AbortReason.BUCKET,
        ),
        (
            [
                Ask(
                    (
                        BucketPart(False, BUCKET, MEMBERS, is_last=False),
                        BucketPart(False, BUCKET + 1, b"", True),
                    ),
                    has_more=False,
                )
            ],
            AbortReason.BUCKET,
        ),
        (
            [Ask((BucketPart(False, BUCKET, MEMBERS, is_last=False),), has_more=False)],
            AbortReason.BUCKET,
        ),
        (
            [Ask((BucketPart(False, BUCKET, MEMBERS * 6000, False),), has_more=True)] * 3,
            AbortReason.SIZE,
        ),
        ([Ask((), has_more=True)] * RING_SYNC_FRAMES, AbortReason.SIZE),
    ],
)
def test_invalid_bucket_parts_abort_the_conversation(asks: list[Ask], fault: AbortReason) -> None:
    """The cases are duplicate, misplaced, unterminated and endless buckets.

    The first field of a `BucketPart` is true for records and false for members.
    """
    sync = make_conversation(opener=False, state=SyncState.ASK)
    turn = Turn()
    for ask in asks:
        assert not turn.done
        turn = sync.receive_frame(serialize(ask))
    assert turn == Turn(done=True, abort_reason=fault)


def test_endless_sender_is_cut_off_at_the_byte_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(push_pull, "RING_SYNC_BYTES", 1_000_000)
    sync = make_conversation(opener=True, state=SyncState.GIVE)
    give_frame = serialize(Give((), (), (RECORDS[-1],), b"", b"", has_more=True))
    turns = 0
    while not (turn := sync.receive_frame(give_frame)).done:
        turns += 1
    # Seven files of 128 KiB fit within the limit, and the eighth exceeds it.
    assert (turn.abort_reason, turns) == (AbortReason.SIZE, 7)


def test_duplicate_requests_get_a_single_response() -> None:
    """A stream must not amplify traffic."""
    one = make_side(KEYS[0], ANNOUNCEMENTS, RECORDS, [])
    sync = SyncConversation(one.members, one.records, opener=True)
    sync.begin()
    sync.receive_frame(serialize(Sums(bytes(1024), bytes(1024))))
    entry = next(entry for bucket in range(64) for entry in one.records.entries(bucket))
    # Request one member and one record 1,000 times each, plus an unknown one of each kind.
    want = Give(
        (),
        (),
        (),
        KEYS[0].id * 1000 + bytes(16),
        stream_messages.RECORD_REQUEST.pack(entry.key_hash, entry.digest) * 1000 + bytes(32),
        False,
    )
    turn = sync.receive_frame(serialize(want))
    give_frame = stream_messages.parse_frame(turn.write[0])
    assert isinstance(give_frame, Give)
    assert len(give_frame.announcements) == 1
    assert len(give_frame.records) == 1
    assert turn.done is True


def test_requests_in_the_final_phase_abort_the_conversation() -> None:
    sync = make_conversation(opener=False, state=SyncState.GIVE)
    assert (
        sync.receive_frame(serialize(EMPTY_GIVE._replace(member_requests=ID))).abort_reason
        == AbortReason.TURN
    )


VALUES = st.recursive(
    st.none()
    | st.booleans()
    | st.integers(-(2**63), 2**64 - 1)
    | st.binary(max_size=70)
    | st.text(max_size=5)
    | st.sampled_from([bytes(16), bytes(32)]),
    lambda inner: (
        st.lists(inner, max_size=9) | st.dictionaries(st.text(max_size=2), inner, max_size=2)
    ),
    max_leaves=20,
)


@given(
    st.sampled_from(STATES),
    st.lists(
        st.builds(
            lambda frame_type, rest: [frame_type, *rest],
            st.integers(0, 10),
            st.lists(VALUES, max_size=6),
        ),
        max_size=5,
    ),
)
@pytest.mark.slow
def test_arbitrary_values_never_raise(
    initial_state: tuple[bool, SyncState], values: list[Any]
) -> None:
    """Any msgpack value leads to a response or an abort. A finished conversation stays finished."""
    sync, ended = make_conversation(*initial_state), False
    for value in values:
        turn = sync.receive_frame(value)
        assert not (ended and not turn.abort_reason)
        ended = ended or turn.done


@pytest.mark.slow
@given(st.data())
def test_conversation_with_one_mutated_value_terminates_without_raising(
    data: st.DataObject,
) -> None:
    one, two = (
        make_side(KEYS[0], ANNOUNCEMENTS[:10], RECORDS[:20], [KEYS[3]]),
        make_side(KEYS[1], ANNOUNCEMENTS[10:], RECORDS[20:], []),
    )
    opener, other = (
        SyncConversation(one.members, one.records, opener=True),
        SyncConversation(two.members, two.records, opener=False),
    )
    mutation_index = data.draw(st.integers(0, 6))
    pending: list[tuple[Side, SyncConversation, Any]] = [
        (two, other, frame) for frame in opener.begin()
    ]
    for count in range(40):
        if not pending:
            break
        side, sync, value = pending.pop(0)
        if count == mutation_index:
            value = decode(encode(value), thing="frame")
            container: Any = value
            while isinstance(container, list) and container:
                index = data.draw(st.integers(0, len(container) - 1))
                if not isinstance(container[index], list) or data.draw(st.booleans()):
                    container[index] = data.draw(VALUES)
                    break
                container = container[index]
        turn = side.apply_turn(sync.receive_frame(value))
        recipient = (one, opener) if side is two else (two, other)
        pending += [(*recipient, frame) for frame in turn.write]
    assert not pending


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
