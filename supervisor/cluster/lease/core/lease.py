"""The state machine with which one elector takes part in leader election.

This implements PaxosLease (Trencseni, Gazso and Reinhardt, arXiv 1209.4187) for a declared set of
voting members, called the electorate. As in Paxos, each elector has two roles. As a proposer, it
requests the lease in a numbered round: it first collects promises from a majority (prepare), and
then asks them to accept the lease (propose). As an acceptor, it votes on such requests.

Electors do not exchange messages. Each publishes a snapshot of its state as a ring fact (a
gossiped record that only it writes), and reads the possibly stale snapshots of the others. A
snapshot holds the elector's round and phase as a proposer, and what it has promised and accepted as
an acceptor. The newest snapshot always holds the complete state, so lost or delayed updates do no
harm.

- An acceptor promises a round only if it is greater than every round it promised before, and writes
  the promise to disk before publishing it. A majority therefore promises a round to only one
  proposer. The round in which a lease is acquired becomes its fencing token, which is never reused,
  even after all electors restart. A renewal keeps the token.
- A promise includes the lease that the acceptor has accepted and not yet released. The proposer
  proceeds only if a majority has promised its round and none of them has accepted another member's
  lease.
- The proposer starts its timer before its request, and an acceptor starts its timer when it
  accepts. Each uses its own monotonic clock. If the clock rates differ by less than LEASE_DRIFT,
  the lease expires on the holder before it expires on any acceptor. A suspended process learns of
  the expiry because it calls `get_held_token` before acting. However, a virtual machine's clock may
  stop while the hypervisor pauses it, so such a holder can consider its lease valid for up to one
  more lease duration.
- The holder stops relying on its lease DEMOTION_FRACTION earlier than that. In the time between,
  its service must stop acting as the leader, or it is killed (see ../enforcement.py).
- An acceptor may accept a round that it did not promise, provided that it has promised no later
  round, because a majority has promised that round.
- A restarted acceptor has forgotten what it accepted, so it does not vote until every lease must
  have expired. For this reason, all electors use the duration stored in the electorate, regardless
  of their version and preset, and later electorates keep that duration.
- An electorate changes by one member at a time, and only after a majority has adopted the previous
  electorate. Majorities of successive electorates therefore overlap. An acceptor keeps what it has
  promised and accepted when it adopts a new electorate. recovery.py describes the one exception.
- Of two electors, the one that last held the lease is the *tiebreaker*, whose own vote is a quorum.
  It stops being that, on disk, before it accepts the other's lease, so there is at most one. Only
  the tiebreaker may change such an electorate, because no other host can know that it still votes.
- The snapshots also carry the leader's note (see note.py).

The algorithm guarantees that each token has at most one holder. It does not guarantee that only one
process believes it holds the lease, so any resource that the leader writes to must check the token.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from enum import StrEnum
from math import inf
from random import Random
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from steadlib.limits import LEASE_S
from supervisor.cluster.lease.core.note import Note, find_newest
from supervisor.gossip.messages import MemberId

# The tolerated difference between two hosts' clock rates. Quartz drifts by 0.0001, and heavily
# loaded virtual machines drift more.
LEASE_DRIFT: Final = 0.05
# The time that a service has to give up its role after a failed renewal, as a fraction of the lease
# duration.
DEMOTION_FRACTION: Final = 1 / 10
# How long a member comes last in elections after it has failed as the leader.
FAILURE_MEMORY_S: Final = 300.0
# The timeout for a round, as a fraction of the lease duration. On a wide area network, 5 s is four
# gossip rounds.
ROUND_TIMEOUT_FRACTION: Final = 1 / 4
# The head start for each better-suited elector, as a fraction of the lease duration. It allows for
# one round.
RANK_DELAY_FRACTION: Final = 1 / 10
# The maximum jitter, as a fraction of the lease duration. It keeps two proposers from colliding
# again.
JITTER_FRACTION: Final = 1 / 10
# The fraction of the lease duration for which a leader's service may be down before another host
# takes over. A restart takes less time.
INELIGIBLE_GRACE_FRACTION: Final = 1 / 2
# How many rounds another elector may be ahead, which is enough for years. A larger jump could
# exhaust the round numbers.
ROUND_JUMP_MAX: Final = 1 << 32
NO_MEMBER: MemberId = b""


class Phase(StrEnum):
    """The phase of a proposer."""

    IDLE = "idle"
    PREPARE = "prepare"
    PROPOSE = "propose"
    HOLD = "hold"
    RELEASE = "release"  # The lease with this token has been released.


class Snapshot(Struct, frozen=True, kw_only=True):
    """The published state of an elector.

    `accepted` is 0 if the elector has accepted no lease. `suits` is the result of the service's
    suitability hook, and an elector with a higher value requests the lease first. `electorate` is
    the revision of the electorate in use.
    """

    electorate: int = 0
    phase: Phase = Phase.IDLE
    round: int = 0
    token: int = 0  # The token of the lease being requested, held or released.
    promised: int = 0  # The highest round that this elector has promised.
    promised_to: MemberId = NO_MEMBER
    accepted: int = 0  # The round of the lease that this elector has accepted.
    holder: MemberId = NO_MEMBER  # The member that holds the accepted lease.
    holder_token: int = 0
    suits: int = 0
    is_empty: bool = False  # Whether the host has none of the service's data (see founding.py).
    is_last_resort: bool = False  # Whether it leads only if no other elector does.
    # The token that it has released while its service worked, until a later leader has served.
    handed_over: int = 0
    tiebreak: int = 0  # The revision of the electorate in which it is the tiebreaker, or 0.
    note: Note | None = None  # None if the elector's version of Stead keeps no notes.


class Electorate(Struct, frozen=True):
    """The declared voting members, whether alive or not, and the lease duration.

    Attributes:
        size: The number of members to which the leader restores it, or 0 if that is not recorded.
        first_token: The lowest token since the last recovery of a lost majority, or 0.
        is_recovering: Whether no leader has served since that recovery.
    """

    revision: int
    members: tuple[MemberId, ...]
    lease_s: float = LEASE_S
    size: int = 0
    first_token: int = 0
    is_recovering: bool = False

    @property
    def full_size(self) -> int:
        """The intended number of members. An unrecorded even number includes one successor."""
        count = len(self.members)
        return self.size or (count if count % 2 else count - 1)

    @property
    def majority(self) -> int:
        return len(self.members) // 2 + 1

    @property
    def holder_duration_s(self) -> float:
        """The duration that a holder can rely on, measured by its own clock."""
        return self.lease_s * (1 - LEASE_DRIFT - DEMOTION_FRACTION)

    @property
    def acceptor_duration_s(self) -> float:
        """The duration after which an accepted lease has expired by every clock."""
        return self.lease_s * (1 + LEASE_DRIFT)


def next_lease_s(previous: Electorate | None, preset_s: float) -> float:
    """Return the lease duration for a new electorate, keeping any previous duration.

    With a shorter duration, a restarted elector could vote before a lease that it had accepted
    expires.
    """
    return preset_s if previous is None else previous.lease_s


class LeaseOrders(Struct, frozen=True, kw_only=True):
    """Operator instructions for a lease.

    `pinned` is the only member that may lead. `preferred_successor` gets a head start in the next
    election. The holder of the token `step_down_token`, or of an older one, must step down.
    """

    pinned: MemberId = NO_MEMBER
    preferred_successor: MemberId = NO_MEMBER
    step_down_token: int = 0


class PausedLease(Struct, frozen=True, kw_only=True):
    """The attributes of a `Lease` with which another process on the same clock can continue."""

    electorate: Electorate
    state: Snapshot
    abstain_until: float
    accepted_until: float
    last_accepted_round: int
    held_until: float
    round_started_at: float
    next_request_at: float
    cooldown_until: float


class Lease:
    """One elector's state for one lease. Times are seconds on the local monotonic clock.

    Call `update` after every change, at `renew_at`, and every second. Afterwards, write
    the state's `promised`, `tiebreak` and `note` to disk, then publish `state`, and only then act
    on the result of `get_held_token`.
    """

    def __init__(
        self,
        me: MemberId,
        electorate: Electorate,
        *,
        promised: int,
        now: float,
        rng: Random,
        fresh: bool = False,
        tiebreak: int = 0,
        note: Note | None = None,
    ) -> None:
        """Restore an elector from what it has written to disk: `promised`, `tiebreak` and `note`.

        `fresh` means that the elector has never voted, so it cannot have forgotten a lease.
        """
        self.me = me
        self.electorate = electorate
        self.random_source = rng  # The source of jitter.
        self.state = Snapshot(
            electorate=electorate.revision,
            promised=promised,
            tiebreak=tiebreak,
            note=note or Note(),
        )
        # After a restart, do not vote until any lease accepted before it must have expired.
        self.abstain_until = now if fresh else now + electorate.acceptor_duration_s
        self.accepted_until = 0.0  # When the lease accepted as an acceptor expires.
        self.last_accepted_round = 0  # The highest round accepted so far.
        self.held_until = 0.0  # When this member's own lease expires, or 0 if it has none.
        self.round_started_at = 0.0  # The start of the current round.
        self.next_request_at = self.abstain_until
        self.cooldown_until = 0.0  # The end of the pause that follows releasing a lease.
        # Why this host cannot lead, and since when.
        self.ineligible_reason = ""
        self.ineligible_since = 0.0
        self.failed_at = -inf  # When this member last lost the lease through a fault of its own.
        self.served_token = 0  # The highest token with which a leader is known to have served.
        self.at_risk: frozenset[MemberId] = frozenset()  # The electors that may soon be terminated.
        # The reason for the current state, for users.
        self.status_reason = "this host has just started"

    def pause(self) -> PausedLease:
        """Return the state for `resume`. This object must not be updated afterwards."""
        return PausedLease(**{name: getattr(self, name) for name in PausedLease.__struct_fields__})

    def resume(self, paused: PausedLease) -> None:
        for name in PausedLease.__struct_fields__:
            setattr(self, name, getattr(paused, name))

    # Queries

    def get_held_token(self, now: float) -> int | None:
        """Return the token of the lease that this member holds, or None.

        The lease can expire at any time, so call this again after every wait.
        """
        return self.state.token if self._is_holding and now < self.held_until else None

    def get_recorded_note(self, now: float, snapshots: Mapping[MemberId, Snapshot]) -> Note | None:
        """Return this leader's newest note if it is recorded, and otherwise None."""
        token, note = self.get_held_token(now), self.note
        if token != note.token:
            return None
        votes = {**snapshots, self.me: self.state}
        copies = sum(
            vote.note == note and vote.holder_token == token and self._has_same_electorate(vote)
            for member, vote in votes.items()
            if member in self.electorate.members
        )
        return note if copies >= self._quorum else None

    @property
    def note(self) -> Note:
        return self.state.note or Note()

    @property
    def _quorum(self) -> int:
        """The number of votes that this member needs."""
        return count_needed_votes(self.electorate, self.state)

    @property
    def _is_holding(self) -> bool:
        return (
            self.held_until > 0.0 and self.state.token > 0 and self.state.phase is not Phase.RELEASE
        )

    @property
    def renew_at(self) -> float:
        return self.held_until - self.electorate.holder_duration_s / 2

    @property
    def demotion_deadline(self) -> float:
        """The time at which the held lease may have expired for the other electors."""
        return self.held_until + self._fraction_to_s(DEMOTION_FRACTION)

    def _fraction_to_s(self, fraction: float) -> float:
        """Convert a fraction of the lease duration to seconds."""
        return self.electorate.lease_s * fraction

    @property
    def _is_requesting(self) -> bool:
        return self.state.phase in (Phase.PREPARE, Phase.PROPOSE)

    # Updates

    def adopt_electorate(self, electorate: Electorate, now: float) -> None:
        """Switch to a newer electorate, abandoning any round in progress."""
        if electorate.revision <= self.electorate.revision:
            return
        self.electorate = electorate
        self.state = replace(self.state, electorate=electorate.revision)
        if self._is_holding and self.state.token < electorate.first_token:
            self._lose_lease("the group has recovered without this host", now)
        if self._is_requesting:
            self._abandon_round("the electorate has changed", now)

    def note_failure(self, now: float) -> None:
        """Make this member come last in the next elections."""
        self.failed_at = now

    def note_serving_leader(self, token: int) -> None:
        """Record that the service of this or another member has served with a token."""
        self.served_token = max(self.served_token, token)

    def write_note(self, text: str, now: float, written_at: int) -> None:
        """Replace the note, unless this member does not lead."""
        if self.get_held_token(now) == self.note.token:
            self.state = replace(self.state, note=self.note.rewrite(text, written_at))

    def renew(self, now: float, snapshots: Mapping[MemberId, Snapshot]) -> None:
        """Begin to renew a held lease ahead of time."""
        if self.get_held_token(now) and not self._is_requesting:
            votes = {**self._drop_implausible_snapshots(snapshots), self.me: self.state}
            self._start_round(now, votes, self.state.token)

    def update(
        self,
        now: float,
        snapshots: Mapping[MemberId, Snapshot],
        orders: LeaseOrders,
        *,
        suitability: int,
        alive: frozenset[MemberId],
        ineligible_reason: str = "",
        release_now: bool = False,
        at_risk: frozenset[MemberId] = frozenset(),
        is_empty: bool = False,
        is_last_resort: bool = False,
    ) -> None:
        """Advance the state machine using the other electors' snapshots.

        `alive` holds the members that the ring considers alive. `ineligible_reason` is the reason
        why this host cannot lead, and `release_now` means that this will not change soon. The
        electors in `at_risk` lead only if no other elector can, and so does this one with
        `is_last_resort`.
        """
        snapshots = self._drop_implausible_snapshots(snapshots)
        self._record_ineligibility(now, ineligible_reason, release_now=release_now)
        self.at_risk = at_risk
        if self._is_holding and now >= self.held_until:
            if not find_missing_for_quorum(self.electorate, alive):
                self.note_failure(now)
            self._lose_lease("the lease has expired", now)
        self.state = replace(
            self.state,
            suits=suitability,
            is_empty=is_empty,
            is_last_resort=is_last_resort or now < self.failed_at + FAILURE_MEMORY_S,
            note=find_newest([self.note, *(snapshot.note for snapshot in snapshots.values())]),
        )
        if is_empty or self.served_token > self.state.handed_over:
            self.state = replace(self.state, handed_over=0)  # It has nothing more to pass on.
        self._expire_accepted_lease(now, snapshots)
        if self.me not in self.electorate.members:
            self.status_reason = "this host is not an elector"
            return
        if now < self.abstain_until:
            self.status_reason = (
                "this host has restarted and does not vote until earlier leases have expired"
            )
            return
        if self._is_holding and (reason := self._find_release_reason(orders, now)):
            self.release(reason, now)
        self._vote(now, snapshots, alive)
        self._advance_proposer(now, snapshots, orders, alive)
        # Run both roles again, so that this member votes on the request that it has just made and
        # counts that vote.
        self._vote(now, snapshots, alive)
        self._advance_proposer(now, snapshots, orders, alive)

    def _drop_implausible_snapshots(
        self, snapshots: Mapping[MemberId, Snapshot]
    ) -> dict[MemberId, Snapshot]:
        """Omit the snapshots that are more than ROUND_JUMP_MAX rounds ahead of this elector."""
        max_round = self.state.promised + ROUND_JUMP_MAX
        return {
            member: snapshot
            for member, snapshot in snapshots.items()
            if max(snapshot.round, snapshot.promised, snapshot.accepted, snapshot.token)
            <= max_round
            and (snapshot.note is None or snapshot.note.token <= max_round)
        }

    def _record_ineligibility(self, now: float, reason: str, *, release_now: bool) -> None:
        """Record why this host cannot lead, and when its grace period as the leader began."""
        if reason and not self.ineligible_reason:
            self.ineligible_since = now
        if release_now:
            # Backdate the grace period so that it has already ended.
            self.ineligible_since = min(
                self.ineligible_since, now - self._fraction_to_s(INELIGIBLE_GRACE_FRACTION)
            )
        self.ineligible_reason = reason

    def _lose_lease(self, reason: str, now: float) -> None:
        self.held_until = 0.0
        self.state = replace(self.state, phase=Phase.IDLE, token=0)
        self.status_reason = reason
        self.next_request_at = now + self.random_source.uniform(
            0, self._fraction_to_s(JITTER_FRACTION)
        )

    def release(self, reason: str, now: float) -> None:
        """Give up the held lease, and leave it to the others for up to one lease duration."""
        self.held_until = 0.0
        self.state = replace(self.state, phase=Phase.RELEASE)
        has_just_failed = now < self.failed_at + self.electorate.lease_s
        if self.served_token == self.state.token and not has_just_failed:
            self.state = replace(self.state, handed_over=self.state.token)
        self.status_reason = f"lease released: {reason}"
        self.cooldown_until = self.next_request_at = now + self.electorate.lease_s

    def _find_release_reason(self, orders: LeaseOrders, now: float) -> str:
        """Return the reason to release the lease, or an empty string to keep it."""
        if orders.pinned not in (NO_MEMBER, self.me):
            return "another member is pinned"
        if orders.step_down_token and orders.step_down_token >= self.state.token:
            return "stead lease step-down"
        grace_ends_at = self.ineligible_since + self._fraction_to_s(INELIGIBLE_GRACE_FRACTION)
        return self.ineligible_reason if now >= grace_ends_at else ""

    # The acceptor role

    def _expire_accepted_lease(self, now: float, snapshots: Mapping[MemberId, Snapshot]) -> None:
        """Forget an accepted lease that has expired or that its holder has released."""
        own_snapshot = self.state
        if not own_snapshot.accepted:
            return
        is_released = is_lease_released(own_snapshot, {**snapshots, self.me: own_snapshot})
        if is_released and own_snapshot.holder != self.me:
            # The lease is free, so stop waiting.
            self.next_request_at = min(self.next_request_at, now)
        if is_released or now >= self.accepted_until:
            self.state = replace(own_snapshot, accepted=0, holder=NO_MEMBER, holder_token=0)

    def _vote(
        self, now: float, snapshots: Mapping[MemberId, Snapshot], alive: frozenset[MemberId]
    ) -> None:
        """Promise or accept the rounds that the electors are requesting."""
        for member in self.electorate.members:
            snapshot = self.state if member == self.me else snapshots.get(member)
            if snapshot is None or snapshot.electorate != self.electorate.revision:
                continue
            if snapshot.phase is Phase.PREPARE and snapshot.round > self.state.promised:
                self.state = replace(self.state, promised=snapshot.round, promised_to=member)
            elif is_proposed(member, snapshot, alive) and self._may_accept(member, snapshot.round):
                self._accept(member, snapshot, now)

    def _may_accept(self, member: MemberId, round_number: int) -> bool:
        """Return whether a round can be accepted without breaking a promise.

        This acceptor need not have promised the round itself, because a majority is sufficient.
        """
        return round_number > self.state.promised or (
            round_number == self.state.promised and member == self.state.promised_to
        )

    def _accept(self, member: MemberId, proposal: Snapshot, now: float) -> None:
        """Accept once for each round, so that an old snapshot does not extend the lease."""
        if self.state.accepted != proposal.round and self.last_accepted_round < proposal.round:
            self.last_accepted_round = proposal.round
            self.cooldown_until = 0.0  # This member has a successor, which it may have to succeed.
            self.accepted_until = now + self.electorate.acceptor_duration_s
            self.state = replace(
                self.state,
                promised=proposal.round,
                promised_to=member,
                accepted=proposal.round,
                holder=member,
                holder_token=proposal.token,
                tiebreak=self.state.tiebreak if member == self.me else 0,
            )
            if proposal.note is None:  # That leader will not keep the note true.
                self.state = replace(self.state, note=max(self.note, Note(proposal.token)))

    # The proposer role

    def _advance_proposer(
        self,
        now: float,
        snapshots: Mapping[MemberId, Snapshot],
        orders: LeaseOrders,
        alive: frozenset[MemberId],
    ) -> None:
        """Take the next step in acquiring or renewing the lease."""
        votes = {
            member: snapshots[member] for member in self.electorate.members if member in snapshots
        }
        votes[self.me] = self.state
        match self.state.phase:
            case Phase.PREPARE:
                self._on_promises(now, votes)
            case Phase.PROPOSE:
                self._on_acceptances(now, votes)
            case _ if self._is_holding:
                if now >= self.renew_at:
                    self._start_round(now, votes, self.state.token)
            case _ if now >= self.next_request_at and now >= self.cooldown_until:
                self._request_if_free(now, votes, orders, alive)
            case _:
                pass
        round_deadline = self.round_started_at + self._fraction_to_s(ROUND_TIMEOUT_FRACTION)
        if self._is_requesting and now >= round_deadline:
            self._abandon_round("a majority did not respond in time", now)

    def _request_if_free(
        self,
        now: float,
        votes: Mapping[MemberId, Snapshot],
        orders: LeaseOrders,
        alive: frozenset[MemberId],
    ) -> None:
        """Request the lease unless another member holds it or a better one goes first."""
        round_timeout_s = self._fraction_to_s(ROUND_TIMEOUT_FRACTION)
        if orders.pinned not in (NO_MEMBER, self.me):
            self.status_reason = "another member is pinned"
            self.next_request_at = now + round_timeout_s
            return
        if self.ineligible_reason:
            self.status_reason = f"this host cannot lead: {self.ineligible_reason}"
            return
        # Ignore dead members, because they cannot release a lease.
        accepted_votes = [
            vote for member, vote in votes.items() if vote.accepted and member in alive
        ]
        holders = [
            vote.holder
            for vote in accepted_votes
            if vote.holder != self.me and not is_lease_released(vote, votes)
        ]
        if holders:
            most_accepted_holder = max(set(holders), key=holders.count)
            pause_s = self.random_source.uniform(1.0, round_timeout_s)
            if most_accepted_holder in alive:
                self.status_reason = f"member {most_accepted_holder.hex()[:8]} holds the lease"
                self.next_request_at = now + pause_s
            else:
                self.status_reason = "the last leader's lease has not expired yet"
                # A lost holder does not renew its lease, so a pause would only prolong the outage.
                self.next_request_at = now
            return
        if len(alive & set(self.electorate.members)) < self._quorum:
            self.status_reason = "no quorum"
            self.next_request_at = now + self.random_source.uniform(1.0, round_timeout_s)
            return
        rank = self._compute_rank(votes, orders, alive)
        if now < self.next_request_at + rank * self._fraction_to_s(RANK_DELAY_FRACTION):
            self.status_reason = (
                f"waiting for {rank} higher-ranked members to request the lease first"
            )
            return
        self._start_round(now, votes, token=0)

    def _compute_rank(
        self, votes: Mapping[MemberId, Snapshot], orders: LeaseOrders, alive: frozenset[MemberId]
    ) -> int:
        """Return how many live members may request the lease before this one.

        A member that is already requesting comes first, because two rounds can block each other.
        The member that has just released the lease does not count. A pinned member has rank 0.
        """
        if orders.pinned == self.me:
            return 0

        last_token = max(vote.token for vote in votes.values())

        def priority(member: MemberId) -> tuple[bool, bool, bool, bool, bool, int, MemberId]:
            vote = self.state if member == self.me else votes.get(member)
            return (
                vote is not None and vote.phase in (Phase.PREPARE, Phase.PROPOSE),
                self.note.permits(member) or member == orders.preferred_successor,
                member not in self.at_risk,
                member == orders.preferred_successor,
                vote is None or not vote.is_last_resort,
                vote.suits if vote is not None else 0,
                member,
            )

        def is_rival(member: MemberId) -> bool:
            vote = votes.get(member)
            return (
                member in alive
                and member != self.me
                and (vote is None or vote.phase is not Phase.RELEASE or vote.token < last_token)
            )

        own_priority = priority(self.me)
        rivals = [member for member in self.electorate.members if is_rival(member)]
        return sum(priority(rival) > own_priority for rival in rivals)

    def _start_round(self, now: float, votes: Mapping[MemberId, Snapshot], token: int) -> None:
        """Start a round with a higher number than any known round.

        If `token` is 0, the round number becomes the token.
        """
        highest_round = max((max(vote.promised, vote.round) for vote in votes.values()), default=0)
        highest_round = max(highest_round, self.electorate.first_token - 1)
        self.round_started_at = now
        self.state = replace(self.state, phase=Phase.PREPARE, round=highest_round + 1, token=token)
        self.status_reason = f"this host is requesting the lease in round {highest_round + 1}"

    def _on_promises(self, now: float, votes: Mapping[MemberId, Snapshot]) -> None:
        """Move from PREPARE to PROPOSE once a majority has promised this round."""
        own_snapshot = self.state
        promises = [
            vote
            for vote in votes.values()
            if vote.promised == own_snapshot.round
            and vote.promised_to == self.me
            and self._has_same_electorate(vote)
        ]
        if any(vote.accepted and vote.holder != self.me for vote in promises):
            self._abandon_round("another member holds the lease", now)
        elif len(promises) >= self._quorum:
            # The timer must start before the accept request is published.
            self.round_started_at = now
            self.state = replace(
                own_snapshot, phase=Phase.PROPOSE, token=own_snapshot.token or own_snapshot.round
            )
            if not own_snapshot.token:
                note = self.note.inherit(self.state.token, first_token=self.electorate.first_token)
                self.state = replace(self.state, note=note)
        elif any(vote.promised > own_snapshot.round for vote in votes.values()):
            self._abandon_round("another member requested the lease in a later round", now)

    def _on_acceptances(self, now: float, votes: Mapping[MemberId, Snapshot]) -> None:
        """Move from PROPOSE to HOLD once a majority has accepted this round."""
        own_snapshot = self.state
        acceptances = [
            vote
            for vote in votes.values()
            if vote.accepted == own_snapshot.round
            and vote.holder == self.me
            and self._has_same_electorate(vote)
        ]
        expires_at = self.round_started_at + self.electorate.holder_duration_s
        if len(acceptances) >= self._quorum and now < expires_at:
            self.held_until = expires_at
            self.state = replace(own_snapshot, phase=Phase.HOLD)
            if len(self.electorate.members) == len(acceptances) == 2 and keeps_notes(acceptances):
                self.state = replace(self.state, tiebreak=self.electorate.revision)
            self.status_reason = f"this host holds token {own_snapshot.token}"

    def _has_same_electorate(self, snapshot: Snapshot) -> bool:
        return snapshot.electorate == self.electorate.revision

    def _abandon_round(self, reason: str, now: float) -> None:
        """Abandon the current round. A lease already held stays valid until it expires."""
        is_held = self.held_until > now
        self.state = replace(
            self.state,
            phase=Phase.HOLD if is_held else Phase.IDLE,
            token=self.state.token if is_held else 0,
        )
        self.status_reason = reason
        self.next_request_at = now + self.random_source.uniform(
            0.5, 0.5 + self._fraction_to_s(JITTER_FRACTION)
        )


def keeps_notes(snapshots: Iterable[Snapshot]) -> bool:
    """Return whether none of these electors runs a version that lacks notes and tiebreakers."""
    return all(snapshot.note is not None for snapshot in snapshots)


def count_needed_votes(electorate: Electorate, proposer: Snapshot) -> int:
    return 1 if proposer.tiebreak == electorate.revision != 0 else electorate.majority


def find_tiebreaker(
    electorate: Electorate, snapshots: Mapping[MemberId, Snapshot]
) -> MemberId | None:
    """Return the tiebreaker of two electors. An outdated snapshot can name a former one."""
    claims = [
        (snapshot.promised, member)
        for member, snapshot in snapshots.items()
        if count_needed_votes(electorate, snapshot) < electorate.majority
    ]
    return max(claims)[1] if claims else None


def is_proposed(member: MemberId, snapshot: Snapshot, alive: frozenset[MemberId]) -> bool:
    """Return whether a member is asking acceptors to accept its round.

    A holder keeps asking for the sake of electors that missed the proposal. Otherwise, if only a
    few electors had voted, restarting one would hide the leader until the next renewal. A round
    that the holder has not accepted itself was never proposed.
    """
    accepts_late_votes = (
        snapshot.phase is Phase.HOLD
        and snapshot.accepted == snapshot.round
        and snapshot.holder == member
        and member in alive
    )
    return snapshot.phase is Phase.PROPOSE or accepts_late_votes


def is_lease_released(vote: Snapshot, snapshots: Mapping[MemberId, Snapshot]) -> bool:
    """Return whether the lease that an elector accepted has been released by its holder."""
    holder = snapshots.get(vote.holder)
    return (
        holder is not None and holder.phase is Phase.RELEASE and holder.token == vote.holder_token
    )


def find_lagging_electors(
    electorate: Electorate, snapshots: Mapping[MemberId, Snapshot]
) -> list[MemberId]:
    """Return the electors that have not adopted this revision of the electorate.

    Return an empty list once a majority has adopted it. Until then, the electorate must not change
    again. An elector must also have the newest note, so that every majority keeps a copy.
    """
    newest = find_newest(snapshot.note for snapshot in snapshots.values())

    def has_adopted(snapshot: Snapshot | None) -> bool:
        if snapshot is None or snapshot.electorate != electorate.revision:
            return False
        return snapshot.note in (None, newest)

    lagging = [member for member in electorate.members if not has_adopted(snapshots.get(member))]
    if find_tiebreaker(electorate, snapshots) not in (None, *lagging):
        return []
    return lagging if len(electorate.members) - len(lagging) < electorate.majority else []


def find_missing_for_quorum(electorate: Electorate, alive: frozenset[MemberId]) -> list[MemberId]:
    """Return the missing electors if there is no quorum, and otherwise an empty list."""
    missing = [member for member in electorate.members if member not in alive]
    return missing if len(electorate.members) - len(missing) < electorate.majority else []
