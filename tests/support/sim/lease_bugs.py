"""Deliberate bugs (mutations) in the leader election, which lease_seeds.py must detect.

A leader holds a time-limited lease that a majority of electors grants in Paxos-style rounds. Bugs
that random faults rarely trigger have a scripted scenario instead of seeds.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from random import Random
from typing import Any

from msgspec.structs import replace

from supervisor.cluster.lease.core import lease
from supervisor.cluster.lease.core.lease import LEASE_DRIFT, Lease, Phase, Snapshot
from supervisor.cluster.lease.core.note import Note
from supervisor.gossip.messages import MemberId
from supervisor.gossip.presets import LAN, LOCAL
from tests.support.sim import lease_seeds


@dataclass(frozen=True, slots=True, kw_only=True)
class Bug:
    """A replacement for the attribute `name` of `target`. One of `seeds` must detect it."""

    title: str
    target: Any
    name: str
    replacement: Any
    seeds: range = range(0)
    scenario: Callable[[], None] | None = None  # For bugs that random faults find too rarely.


def forget_promises(
    original: Callable[..., None],
) -> Callable[..., None]:
    def init(self: Lease, me: MemberId, electorate: lease.Electorate, **options: Any) -> None:
        original(self, me, electorate, **{**options, "promised": 0})

    return init


def skip_startup_wait(original: Callable[..., None]) -> Callable[..., None]:
    def init(self: Lease, me: MemberId, electorate: lease.Electorate, **options: Any) -> None:
        original(self, me, electorate, **{**options, "fresh": True})

    return init


def accept_any_proposal(self: Lease, member: MemberId, round_: int) -> bool:
    return True


def ignore_current_holder(self: Lease, now: float, votes: Mapping[MemberId, Snapshot]) -> None:
    state = self.state
    promises = [
        vote
        for vote in votes.values()
        if vote.promised == state.round and vote.promised_to == self.me
    ]
    if len(promises) >= self._quorum:
        self.round_started_at = now
        self.state = replace(state, phase=Phase.PROPOSE, token=state.token or state.round)


def record_notes_at_once(self: Lease, now: float, _: Mapping[MemberId, Snapshot]) -> Note | None:
    return self.note if self.get_held_token(now) else None


def stay_the_tiebreaker(original: Callable[..., None]) -> Callable[..., None]:
    def accept(self: Lease, member: MemberId, proposal: Snapshot, now: float) -> None:
        tiebreak = self.state.tiebreak
        original(self, member, proposal, now)
        self.state = replace(self.state, tiebreak=tiebreak)

    return accept


def ignore_expiry(self: Lease, now: float) -> int | None:
    return self.state.token if self._is_holding else None


IDS = tuple(bytes([number]) * 16 for number in range(3))


def update_elector(
    leases: Mapping[MemberId, Lease],
    member_id: MemberId,
    now: float,
    reachable: tuple[MemberId, ...],
    ineligible_reason: str = "",
) -> None:
    """Update one elector with the current state of the reachable electors."""
    snapshots = {other: leases[other].state for other in reachable if other != member_id}
    leases[member_id].update(
        now,
        snapshots,
        lease.LeaseOrders(),
        suitability=0,
        alive=frozenset(reachable),
        ineligible_reason=ineligible_reason,
    )


def elect_first_member(electorate: lease.Electorate) -> dict[MemberId, Lease]:
    """Return three electors at time 0, the first of which has just acquired the lease."""
    leases = {
        member_id: Lease(member_id, electorate, promised=0, now=0.0, rng=Random(1), fresh=True)
        for member_id in IDS
    }
    for member_id in IDS:
        leases[member_id].next_request_at = -60.0 if member_id == IDS[0] else 1e9
    for _ in range(4):
        for member_id in IDS:
            update_elector(leases, member_id, 0.0, IDS)
    assert leases[IDS[0]].get_held_token(0.0) is not None
    return leases


def check_clock_drift() -> None:
    """Check that an isolated holder with a slow clock stops before the others expire its lease."""
    rates = dict(
        zip(
            IDS,
            (1 - 0.98 * LEASE_DRIFT, 1 + 0.98 * LEASE_DRIFT, 1 + 0.98 * LEASE_DRIFT),
            strict=True,
        )
    )
    for preset in (LAN, LOCAL):
        leases = elect_first_member(lease.Electorate(1, IDS, preset.lease_s))
        for step in range(3000):
            true_time = step / 100
            for other in IDS[1:]:
                update_elector(leases, other, true_time * rates[other], IDS[1:])
            if all(not leases[other].state.accepted for other in IDS[1:]):
                if true_time * rates[IDS[0]] < leases[IDS[0]].demotion_deadline:
                    raise lease_seeds.SeedError(
                        0, "one holder", "others may gain a lease that is still held", []
                    )
                break


def check_restart_after_electorate_change() -> None:
    """Check that restarted electors grant no lease while an isolated holder still has one.

    Before the restart, the electorate is changed on a host that prefers shorter leases.
    """
    old_electorate = lease.Electorate(1, IDS, LAN.lease_s)
    leases = elect_first_member(old_electorate)
    new_electorate = lease.Electorate(2, IDS, lease.next_lease_s(old_electorate, LOCAL.lease_s))
    for other in IDS[1:]:
        leases[other] = Lease(
            other, new_electorate, promised=leases[other].state.promised, now=0.0, rng=Random(1)
        )
    for step in range(600):
        for other in IDS[1:]:
            update_elector(leases, other, step / 10, IDS[1:])
        if (
            len(
                holders := [
                    member_id
                    for member_id in IDS
                    if leases[member_id].get_held_token(step / 10) is not None
                ]
            )
            > 1
        ):
            raise lease_seeds.SeedError(
                0, "one holder", f"{len(holders)} hold it after {step / 10} s", []
            )
    assert holders, "the restarted electors never elected a leader"


def check_stale_proposal() -> None:
    """An elector that has promised round 5 to one member must not accept round 3 of another."""
    elector = Lease(
        IDS[0], lease.Electorate(1, IDS), promised=0, now=0.0, rng=Random(1), fresh=True
    )
    elector.next_request_at = 1e9
    for member, phase, round_ in ((IDS[1], Phase.PREPARE, 5), (IDS[2], Phase.PROPOSE, 3)):
        snapshot = Snapshot(electorate=1, phase=phase, round=round_, token=round_)
        elector.update(
            0.0, {member: snapshot}, lease.LeaseOrders(), suitability=0, alive=frozenset(IDS)
        )
    if elector.state.accepted:
        raise lease_seeds.SeedError(0, "one holder", "the promise of a round was broken", [])


def check_ineligible_holder() -> None:
    """Check that a host releases the lease if its service stays down."""
    leases = elect_first_member(lease.Electorate(1, IDS))
    for now in range(1, 40):
        for member_id in IDS:
            update_elector(
                leases,
                member_id,
                float(now),
                IDS,
                ineligible_reason="its service is down" if member_id == IDS[0] else "",
            )
    if leases[IDS[0]].get_held_token(39.0) is not None:
        raise lease_seeds.SeedError(
            0, "the leader is eligible", "a host without the service leads", []
        )


def ignore_write_failure(self: lease_seeds.Elector) -> bool:
    """Report a failed write as successful, so that the vote is forgotten after a restart."""
    if self.ring.world.now >= self.full_until:
        return True

    self.ring.world.after(0.0, revert_disk, self, self.disk)
    return True


def revert_disk(elector: lease_seeds.Elector, disk: int) -> None:
    elector.disk = disk


BUGS = [
    Bug(
        title="a note counts before a quorum has it",
        target=Lease,
        name="get_recorded_note",
        replacement=record_notes_at_once,
        seeds=range(13, 30),
    ),
    Bug(
        title="a tiebreaker stays one under the other's lease",
        target=Lease,
        name="_accept",
        replacement=stay_the_tiebreaker(Lease._accept),
        seeds=range(60),
    ),
    Bug(
        title="a vote counts though the disk refused it",
        target=lease_seeds.Elector,
        name="can_write",
        replacement=ignore_write_failure,
        seeds=range(31, 41),
    ),
    Bug(
        title="promises kept in memory only",
        seeds=range(1, 9),
        target=Lease,
        name="__init__",
        replacement=forget_promises(Lease.__init__),
    ),
    Bug(
        title="electors vote immediately after a restart",
        scenario=check_restart_after_electorate_change,
        target=Lease,
        name="__init__",
        replacement=skip_startup_wait(Lease.__init__),
    ),
    Bug(
        title="a proposal is accepted despite a newer promise",
        scenario=check_stale_proposal,
        target=Lease,
        name="_may_accept",
        replacement=accept_any_proposal,
    ),
    Bug(
        title="no margin for drift",
        scenario=check_clock_drift,
        target=lease,
        name="LEASE_DRIFT",
        replacement=0.0,
    ),
    Bug(
        title="another member's lease is ignored",
        seeds=range(37, 48, 5),
        target=Lease,
        name="_on_promises",
        replacement=ignore_current_holder,
    ),
    Bug(
        title="a paused holder does not notice that its lease expired",
        seeds=range(30),
        target=Lease,
        name="get_held_token",
        replacement=ignore_expiry,
    ),
    Bug(
        title="an ineligible holder keeps the lease",
        scenario=check_ineligible_holder,
        target=lease,
        name="INELIGIBLE_GRACE_FRACTION",
        replacement=1e9,
    ),
    Bug(
        title="a later electorate has leases of another duration",
        scenario=check_restart_after_electorate_change,
        target=lease,
        name="next_lease_s",
        replacement=lambda original, preset_s: preset_s,
    ),
    Bug(
        title="half is a majority",
        seeds=range(1, 9),
        target=lease.Electorate,
        name="majority",
        replacement=property(lambda self: max(1, len(self.members) // 2)),
    ),
]


@contextmanager
def plant_bug(bug: Bug) -> Iterator[None]:
    original = (
        getattr(bug.target, bug.name)
        if not isinstance(bug.target, type)
        else bug.target.__dict__[bug.name]
    )
    setattr(bug.target, bug.name, bug.replacement)
    try:
        yield
    finally:
        setattr(bug.target, bug.name, original)


def detect_bug(bug: Bug, seeds: range | None = None) -> int | None:
    """Return the first seed that detects the bug, 0 if its scenario does, or None."""
    with plant_bug(bug):
        if bug.scenario is not None:
            try:
                bug.scenario()
            except lease_seeds.SeedError:
                return 0
        for seed in bug.seeds if seeds is None else seeds:
            try:
                lease_seeds.run_seed(seed)
            except lease_seeds.SeedError:
                return seed
    return None
