"""The local table of ring members, and the precedence rule for updates to it.

A member's generation increases when its supervisor restarts, and its incarnation increases when it
refutes a claim that it is suspect or dead.
A member's standing is the tuple (generation, incarnation, health). The greater standing wins, so
members that receive the same updates in any order end up with the same table. This is SWIM's rule
with a leading generation number, which makes a restart supersede all earlier state. A departure is
final for its generation. When a member is removed, its ID and generation are remembered, so that an
outdated peer cannot reintroduce it.

The table maintains these indexes for the hot path:

- The sorted IDs of live members, which form the shared probe order.
- Arrays of live and dead members, for picking a random member in constant time.
- A digest for push/pull sync.

See member_state.py for the consequences of a change, keys/identity.py for signatures and
suspicion.py for timeouts.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections.abc import Iterator
from typing import Final, NamedTuple

from steadlib.limits import RING_MEMBERS_MAX
from supervisor.gossip.change_log import ChangeLog
from supervisor.gossip.membership.suspicion import Suspicion
from supervisor.gossip.messages import Address, Announcement, MemberHealth, MemberId
from supervisor.gossip.records.digest import SetDigest, bucket_of, hash16
from supervisor.gossip.wire.replay import Window

# The maximum number of removed members that are barred from returning. This is twice the size of a
# full ring.
BARRED_MEMBERS_MAX: Final = 20_000


class MemberStanding(NamedTuple):
    """The versioned state of a member, either stored locally or received from a peer."""

    generation: int
    incarnation: int
    health: MemberHealth


def supersedes(received: MemberStanding, stored: MemberStanding) -> bool:
    """Return whether the received standing takes precedence over the stored one."""
    if stored.health is MemberHealth.DEPARTED:
        return received.generation > stored.generation
    if received.health is MemberHealth.DEPARTED:
        return received.generation >= stored.generation
    return received > stored


def get_settled_health(health: MemberHealth) -> MemberHealth:
    """Return the health value that push/pull sync compares.

    A suspect counts as alive because suspicion is temporary.
    """
    return MemberHealth.ALIVE if health is MemberHealth.SUSPECT else health


class RingMember:
    """An entry in the member table.

    Only `Members` modifies an entry, except that engine/core/node.py sets `last_packet_at` and
    `replay_window`, suspicion_timer.py sets `suspicion`, and member_state.py sets `suspicion` and
    `forget_at`.
    """

    __slots__ = (
        "announcement",
        "claimed_incarnation",
        "forget_at",
        "generation",
        "health",
        "health_changed_at",
        "id",
        "joined_generation",
        "last_packet_at",
        "list_index",
        "paused_until",
        "replay_window",
        "suspicion",
    )

    def __init__(
        self, member_id: MemberId, announcement: Announcement, health: MemberHealth, now: float
    ) -> None:
        self.id = member_id
        self.announcement = announcement
        self.generation = announcement.generation
        # The generation in which the member joined or recovered. Facts from earlier generations may
        # be outdated.
        self.joined_generation = announcement.generation
        # The incarnation in the latest claim, which may be ahead of the stored announcement.
        self.claimed_incarnation = -1  # -1 means that there is no claim in this generation.
        self.health = health
        self.health_changed_at = now  # The time of the last health change.
        # When the peer from which this host learned of an absent member forgets that member.
        self.forget_at = math.inf
        self.last_packet_at = -1.0  # The arrival time of the member's last packet, or -1 if none.
        # The index in `Members.live_peers` or `Members.dead`, or -1 if in neither.
        self.list_index = -1
        self.paused_until = -math.inf  # Set by planned_pause.py.
        self.suspicion: Suspicion | None = None
        self.replay_window: Window | None = None  # The replay window for the current generation.

    @property
    def incarnation(self) -> int:
        return self.announcement.incarnation

    @property
    def address(self) -> Address:
        announcement = self.announcement
        return (announcement.host, announcement.port)

    @property
    def display_name(self) -> str:
        """The member's name and abbreviated ID, for use in messages."""
        return f"{self.announcement.name} ({self.id.hex()[:8]})"

    @property
    def standing(self) -> MemberStanding:
        return MemberStanding(
            self.generation,
            max(self.announcement.incarnation, self.claimed_incarnation),
            self.health,
        )

    def __repr__(self) -> str:
        return f"<{self.display_name} {self.health.name} {self.generation}.{self.incarnation}>"


class Members:
    """The member table. It includes the local member, which is alive until it departs."""

    __slots__ = (
        "_barred",
        "_by_public_key",
        "_set_digest",
        "by_id",
        "changes",
        "dead",
        "live_ids",
        "live_peers",
        "me",
        "own_index",
        "probe_order",
        "retained",
    )

    def __init__(self, me: MemberId, announcement: Announcement, now: float) -> None:
        self.by_id: dict[MemberId, RingMember] = {}
        self._by_public_key: dict[bytes, RingMember] = {}
        # The highest barred generation for each member ID, oldest entry first.
        self._barred: dict[MemberId, int] = {}
        self._set_digest = SetDigest()
        # The sorted IDs of alive and suspect members, including the local member.
        self.live_ids: list[MemberId] = []
        self.probe_order: list[RingMember] = []  # The member for each ID in `live_ids`.
        self.own_index = 0  # The local member's index in `live_ids`.
        # The IDs of members that were added or removed, or whose `health`, `generation` or
        # `joined_generation` changed.
        self.changes = ChangeLog[MemberId]()
        # The alive and suspect members other than the local member, unordered.
        self.live_peers: list[RingMember] = []
        self.dead: list[RingMember] = []  # The dead members, not including departed ones.
        # The absent members that outlast their retention time. A crowded table evicts dead ones.
        self.retained: set[MemberId] = set()
        self.me = RingMember(me, announcement, MemberHealth.ALIVE, now)
        self._insert(self.me)

    # --- Queries

    def get(self, member_id: MemberId) -> RingMember | None:
        return self.by_id.get(member_id)

    def get_by_public_key(self, public: bytes) -> RingMember | None:
        """Look up a member by public key, which avoids computing its ID."""
        return self._by_public_key.get(public)

    def list_live_members(self) -> list[RingMember]:
        """Return the alive and suspect members, including the local member, sorted by ID."""
        return self.probe_order[:]

    @property
    def live_count(self) -> int:
        """The number of alive and suspect members, including the local member."""
        return len(self.live_ids)

    def __iter__(self) -> Iterator[RingMember]:
        return iter(self.by_id.values())

    def __len__(self) -> int:
        return len(self.by_id)

    def get_barred_generation(self, member_id: MemberId) -> int:
        """Return the highest barred generation of this member ID, or 0 if it is not barred."""
        return self._barred.get(member_id, 0)

    def rank(self, member_id: MemberId) -> int:
        """Return the position of the ID in the sorted list of live members."""
        return bisect_left(self.live_ids, member_id)

    # --- Push/pull sync

    @property
    def digest(self) -> bytes:
        """A 16-byte digest that is the same for members whose tables agree."""
        return self._set_digest.digest

    def bucket_sums(self) -> list[bytes]:
        return self._set_digest.bucket_sums()

    def list_bucket_entries(self, bucket: int) -> list[tuple[MemberId, int, int, int]]:
        """Return (ID, generation, incarnation, settled health) for each member in a bucket."""
        return [
            (
                member.id,
                member.generation,
                member.announcement.incarnation,
                get_settled_health(member.health),
            )
            for member in self.by_id.values()
            if bucket_of(member.id) == bucket
        ]

    # --- Updates

    def admit(
        self, member_id: MemberId, announcement: Announcement, health: MemberHealth, now: float
    ) -> RingMember | None:
        """Add and return a member. Return None if its generation is barred or the table is full."""
        assert member_id not in self.by_id
        if announcement.generation <= self._barred.get(member_id, 0):
            return None
        if len(self.by_id) >= RING_MEMBERS_MAX:
            return None
        member = RingMember(member_id, announcement, health, now)
        self._insert(member)
        return member

    def replace_announcement(
        self, member: RingMember, announcement: Announcement, health: MemberHealth, now: float
    ) -> None:
        """Replace a member's announcement and health."""
        previous = member.announcement
        assert (announcement.generation, announcement.incarnation, announcement.session) >= (
            previous.generation,
            previous.incarnation,
            previous.session,
        )
        # The member's hash covers the fields that change here, so remove it first and add it again.
        self._set_digest.remove(bucket_of(member.id), _hash_member(member))
        member.announcement = announcement
        member.forget_at = math.inf
        if announcement.generation != member.generation:
            self.changes.record(member.id)
            member.generation = announcement.generation
            member.claimed_incarnation = -1
            member.last_packet_at = -1.0
            member.replay_window = None
        self._set_digest.add(bucket_of(member.id), _hash_member(member))
        self._apply_health(member, health, now)

    def set_health(
        self, member: RingMember, health: MemberHealth, incarnation: int, now: float
    ) -> None:
        """Change a member's health within its current generation."""
        if incarnation > member.claimed_incarnation:
            member.claimed_incarnation = incarnation
        self._apply_health(member, health, now)

    def retain(self, member_ids: set[MemberId]) -> None:
        """Replace the set of absent members that outlast their retention time."""
        self.retained = member_ids

    def forget(self, member: RingMember) -> None:
        """Remove a member and bar its generation from returning."""
        assert member is not self.me
        self._remove_from_indexes(member)
        self._set_digest.remove(bucket_of(member.id), _hash_member(member))
        self.changes.record(member.id)
        del self.by_id[member.id]
        del self._by_public_key[member.announcement.public_key]
        self.bar(member.id, member.generation)

    def bar(self, member_id: MemberId, generation: int) -> None:
        """Refuse to admit this member ID in any generation up to `generation`."""
        barred = max(generation, self._barred.pop(member_id, 0))
        if len(self._barred) >= BARRED_MEMBERS_MAX:
            del self._barred[next(iter(self._barred))]
        self._barred[member_id] = barred

    def _insert(self, member: RingMember) -> None:
        self.changes.record(member.id)
        self.by_id[member.id] = member
        self._by_public_key[member.announcement.public_key] = member
        self._set_digest.add(bucket_of(member.id), _hash_member(member))
        self._add_to_indexes(member)

    def _apply_health(self, member: RingMember, health: MemberHealth, now: float) -> None:
        if health is member.health:
            return
        self.changes.record(member.id)
        # Alive and suspect members share their indexes and their hash.
        needs_reindex = get_settled_health(health) is not get_settled_health(member.health)
        if needs_reindex:
            self._remove_from_indexes(member)
            self._set_digest.remove(bucket_of(member.id), _hash_member(member))
        member.health = health
        member.health_changed_at = now
        if needs_reindex:
            self._set_digest.add(bucket_of(member.id), _hash_member(member))
            self._add_to_indexes(member)
            if health is MemberHealth.ALIVE:
                member.joined_generation = member.generation

    def _add_to_indexes(self, member: RingMember) -> None:
        """Add a member to the indexes that correspond to its health."""
        if member.health <= MemberHealth.SUSPECT:
            index = bisect_left(self.live_ids, member.id)
            self.live_ids.insert(index, member.id)
            self.probe_order.insert(index, member)
            self.own_index = bisect_left(self.live_ids, self.me.id)
            if member is not self.me:
                member.list_index = len(self.live_peers)
                self.live_peers.append(member)
        elif member.health is MemberHealth.DEAD:
            member.list_index = len(self.dead)
            self.dead.append(member)

    def _remove_from_indexes(self, member: RingMember) -> None:
        if member.health <= MemberHealth.SUSPECT:
            index = bisect_left(self.live_ids, member.id)
            del self.live_ids[index], self.probe_order[index]
            self.own_index = bisect_left(self.live_ids, self.me.id)
        if member.list_index >= 0:
            # Remove the member in constant time by moving the last element into its position.
            members = self.live_peers if member.health <= MemberHealth.SUSPECT else self.dead
            last = members.pop()
            if last is not member:
                members[member.list_index] = last
                last.list_index = member.list_index
            member.list_index = -1


def _hash_member(member: RingMember) -> bytes:
    generation = member.generation.to_bytes(8, "big")
    incarnation = member.announcement.incarnation.to_bytes(8, "big")
    numbers = generation + incarnation
    return hash16(member.id, numbers, bytes([get_settled_health(member.health)]))
