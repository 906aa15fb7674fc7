"""Tests for the gossip member table and the precedence of membership updates.

A member's standing is (generation, incarnation, health). The generation increases with each
restart, and the incarnation increases when the member refutes a suspicion.
"""

import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from supervisor.gossip.membership.members import Members, MemberStanding, RingMember, supersedes
from supervisor.gossip.messages import MemberHealth
from tests.support.ring.node_cluster import key_of, make_announcement

ALIVE, SUSPECT, DEAD, DEPARTED = MemberHealth


@pytest.mark.parametrize(
    ("received", "current", "replaces"),
    [
        ((1, 0, ALIVE), (1, 0, ALIVE), False),
        ((1, 0, SUSPECT), (1, 0, ALIVE), True),
        ((1, 0, ALIVE), (1, 0, SUSPECT), False),
        ((1, 0, DEAD), (1, 0, SUSPECT), True),
        ((1, 0, SUSPECT), (1, 0, DEAD), False),
        ((1, 1, ALIVE), (1, 0, DEAD), True),  # The member refutes the claim.
        ((1, 0, DEAD), (1, 1, ALIVE), False),  # A claim from before the refutation is stale.
        ((2, 0, ALIVE), (1, 99, DEAD), True),  # A restart supersedes earlier generations.
        ((1, 99, DEAD), (2, 0, ALIVE), False),
        # a departure ends its generation, whatever the incarnation
        ((1, 0, DEPARTED), (1, 9, ALIVE), True),
        ((1, 9, ALIVE), (1, 0, DEPARTED), False),
        ((1, 9, DEAD), (1, 0, DEPARTED), False),
        ((2, 0, ALIVE), (1, 0, DEPARTED), True),
        ((1, 0, DEPARTED), (2, 0, ALIVE), False),
    ],
)
def test_higher_standing_supersedes_lower_standing(
    received: tuple[int, int, MemberHealth],
    current: tuple[int, int, MemberHealth],
    *,
    replaces: bool,
) -> None:
    assert supersedes(MemberStanding(*received), MemberStanding(*current)) is replaces


standings = st.builds(
    MemberStanding, st.integers(1, 3), st.integers(0, 3), st.sampled_from(MemberHealth)
)


@given(st.lists(standings, min_size=1, max_size=8), st.randoms(use_true_random=False))
def test_final_standing_is_independent_of_update_order(
    updates: list[MemberStanding], rng: random.Random
) -> None:
    """The incarnation of a departed member is irrelevant."""

    def apply_updates(sequence: list[MemberStanding]) -> tuple[int, ...]:
        current = sequence[0]
        for update in sequence[1:]:
            if supersedes(update, current):
                current = update
        return (current.generation, current.health) if current.health is DEPARTED else current

    shuffled = updates[:]
    rng.shuffle(shuffled)
    assert apply_updates(updates) == apply_updates(shuffled)


def make_table() -> Members:
    return Members(key_of("me").id, make_announcement("me"), 0.0)


def add_member(
    members: Members, name: str, health: MemberHealth = ALIVE, **fields: int
) -> RingMember:
    member = members.admit(key_of(name).id, make_announcement(name, **fields), health, 0.0)  # type: ignore[arg-type]
    assert member is not None
    return member


def test_live_members_have_the_same_order_on_every_host() -> None:
    """The shared probe schedule requires all hosts to agree on each member's index."""
    one, other = make_table(), Members(key_of("b").id, make_announcement("b"), 0.0)
    for name in ("b", "c", "d"):
        add_member(one, name)
    for name in ("d", "me", "c"):
        add_member(other, name)
    assert one.live_ids == other.live_ids == sorted(one.live_ids)
    assert [member.id for member in one.list_live_members()] == one.live_ids
    assert one.live_ids[one.own_index] == key_of("me").id
    assert other.live_ids[other.own_index] == key_of("b").id


def test_live_and_dead_lists_follow_health_changes() -> None:
    """Suspects count as live. Dead members are listed for retries, and departed members are not."""
    members = make_table()
    b, c, d = (add_member(members, name) for name in "bcd")
    members.set_health(b, SUSPECT, incarnation=0, now=1.0)
    assert set(members.live_peers) == {b, c, d}
    # The count includes the local member.
    assert members.live_count == 4
    members.set_health(b, DEAD, incarnation=0, now=2.0)
    assert set(members.live_peers) == {c, d}
    assert members.dead == [b]
    assert b.health_changed_at == 2.0
    members.set_health(c, DEPARTED, incarnation=0, now=3.0)
    assert members.live_peers == [d]
    assert members.dead == [b]
    assert members.live_count == 2
    members.replace_announcement(b, make_announcement("b", incarnation=1), ALIVE, 4.0)
    assert set(members.live_peers) == {b, d}
    assert members.dead == []
    assert all(members.live_peers[member.list_index] is member for member in members.live_peers)


def test_equal_tables_have_equal_digests_regardless_of_suspicions() -> None:
    """Otherwise every open suspicion would trigger a full push/pull comparison."""
    one, other = make_table(), make_table()
    for name in ("b", "c"):
        add_member(one, name)
    for name in ("c", "b"):
        add_member(other, name)
    assert one.digest == other.digest
    assert one.bucket_sums() == other.bucket_sums()
    members = one
    member = one.get(key_of("b").id)
    assert member is not None
    members.set_health(member, SUSPECT, incarnation=0, now=1.0)
    assert one.digest == other.digest
    members.set_health(member, DEAD, incarnation=0, now=1.0)
    assert one.digest != other.digest
    members.replace_announcement(member, make_announcement("b", incarnation=1), ALIVE, 2.0)
    other_member = other.get(key_of("b").id)
    assert other_member is not None
    other.replace_announcement(other_member, make_announcement("b", incarnation=1), ALIVE, 2.0)
    assert one.digest == other.digest
    # The digest spreads the members over 64 buckets.
    entry_count = sum(len(one.list_bucket_entries(bucket)) for bucket in range(64))
    assert entry_count == len(one) == 3


def test_forgotten_member_is_readmitted_only_with_a_new_generation() -> None:
    """Stale gossip must not resurrect the member, but a restart may."""
    members = make_table()
    members.forget(add_member(members, "b", generation=3))
    assert members.get(key_of("b").id) is None
    assert members.get_by_public_key(key_of("b").public_key) is None
    assert (
        members.admit(
            key_of("b").id, make_announcement("b", generation=3, incarnation=9), ALIVE, 0.0
        )
        is None
    )
    assert (
        members.admit(key_of("b").id, make_announcement("b", generation=4), ALIVE, 0.0) is not None
    )


def test_list_of_barred_members_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    """A barred member is refused up to a generation. The oldest entries are evicted and yield 0."""
    monkeypatch.setattr("supervisor.gossip.membership.members.BARRED_MEMBERS_MAX", 3)
    members = make_table()
    for number in range(5):
        members.bar(bytes([number]) * 16, generation=7)
    assert [members.get_barred_generation(bytes([number]) * 16) for number in range(5)] == [
        0,
        0,
        7,
        7,
        7,
    ]
    # A bar is never lowered.
    members.bar(bytes([4]) * 16, generation=5)
    assert members.get_barred_generation(bytes([4]) * 16) == 7


def test_full_table_rejects_new_members(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("supervisor.gossip.membership.members.RING_MEMBERS_MAX", 2)
    members = make_table()
    add_member(members, "b")
    assert members.admit(key_of("c").id, make_announcement("c"), ALIVE, 0.0) is None


def test_claim_may_have_a_higher_incarnation_than_the_known_announcement() -> None:
    members = make_table()
    b = add_member(members, "b")
    members.set_health(b, SUSPECT, incarnation=4, now=1.0)
    assert b.standing == MemberStanding(1, 4, SUSPECT)
    assert b.incarnation == 0
    members.replace_announcement(b, make_announcement("b", generation=2), ALIVE, 2.0)
    assert b.standing == MemberStanding(2, 0, ALIVE)
