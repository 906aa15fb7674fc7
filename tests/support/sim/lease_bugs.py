"""Deliberate bugs in the lease code, one at a time. The simulator must find each."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from random import Random
from typing import Any

from msgspec.structs import replace

from supervisor.cluster.lease.core import lease
from supervisor.cluster.lease.core.lease import LEASE_DRIFT, Lease, Phase, Snapshot
from supervisor.gossip.messages import MemberId
from supervisor.gossip.presets import LAN, LOCAL
from tests.support.sim import lease_seeds


@dataclass(frozen=True, slots=True, kw_only=True)
class Bug:
    """Replaces attribute `name` of `where` by `lies`. `seeds` are some of those that find it."""

    title: str
    where: Any
    name: str
    lies: Any
    seeds: range = range(0)
    story: Callable[[], None] | None = None  # for bugs that random faults find too rarely


def forgets_promises(
    before: Callable[..., None],
) -> Callable[..., None]:
    def init(self: Lease, me: MemberId, electorate: lease.Electorate, **more: Any) -> None:
        before(self, me, electorate, **{**more, "promised": 0})

    return init


def speaks_at_once(before: Callable[..., None]) -> Callable[..., None]:
    def init(self: Lease, me: MemberId, electorate: lease.Electorate, **more: Any) -> None:
        before(self, me, electorate, **{**more, "fresh": True})

    return init


def accepts_whatever(self: Lease, member: MemberId, round_: int) -> bool:
    return True


def ignores_the_holder(self: Lease, now: float, votes: Mapping[MemberId, Snapshot]) -> None:
    mine = self.state
    given = [
        said
        for said in votes.values()
        if said.promised == mine.round and said.promised_to == self.me
    ]
    if len(given) >= self.electorate.majority:
        self.round_started_at = now
        self.state = replace(mine, phase=Phase.PROPOSE, token=mine.token or mine.round)


def never_looks_at_its_clock(self: Lease, now: float) -> int | None:
    return self.state.token if self._is_holding else None


IDS = tuple(bytes([number]) * 16 for number in range(3))


def look(
    leases: Mapping[MemberId, Lease],
    one: MemberId,
    now: float,
    hears: tuple[MemberId, ...],
    unfit: str = "",
) -> None:
    snapshots = {other: leases[other].state for other in hears if other != one}
    leases[one].update(
        now,
        snapshots,
        lease.LeaseOrders(),
        suitability=0,
        alive=frozenset(hears),
        ineligible_reason=unfit,
    )


def after_a_grant(electorate: lease.Electorate) -> dict[MemberId, Lease]:
    """Three electors at time 0. The first has just gained the lease."""
    leases = {
        one: Lease(one, electorate, promised=0, now=0.0, rng=Random(1), fresh=True) for one in IDS
    }
    for one in IDS:
        leases[one].next_request_at = -60.0 if one == IDS[0] else 1e9
    for _ in range(4):
        for one in IDS:
            look(leases, one, 0.0, IDS)
    assert leases[IDS[0]].get_held_token(0.0) is not None
    return leases


def a_slow_holder_among_fast_acceptors() -> None:
    """The holder is isolated directly after its grant. It must stop before a majority has released
    the lease.
    """
    rates = dict(
        zip(
            IDS,
            (1 - 0.98 * LEASE_DRIFT, 1 + 0.98 * LEASE_DRIFT, 1 + 0.98 * LEASE_DRIFT),
            strict=True,
        )
    )
    for preset in (LAN, LOCAL):
        leases = after_a_grant(lease.Electorate(1, IDS, preset.lease_s))
        for step in range(3000):
            real = step / 100
            for other in IDS[1:]:
                look(leases, other, real * rates[other], IDS[1:])
            if all(not leases[other].state.accepted for other in IDS[1:]):
                if leases[IDS[0]].get_held_token(real * rates[IDS[0]]) is not None:
                    raise lease_seeds.Failed(
                        0, "one holder", "others may gain a lease that is still held", []
                    )
                break


def a_restart_after_a_change_on_a_host_with_another_preset() -> None:
    """The electorate changes after a grant, the holder is isolated, and the others restart. They
    must not elect meanwhile.
    """
    before = lease.Electorate(1, IDS, LAN.lease_s)
    leases = after_a_grant(before)
    later = lease.Electorate(2, IDS, lease.next_lease_s(before, LOCAL.lease_s))
    for other in IDS[1:]:
        leases[other] = Lease(
            other, later, promised=leases[other].state.promised, now=0.0, rng=Random(1)
        )
    for step in range(600):
        for other in IDS[1:]:
            look(leases, other, step / 10, IDS[1:])
        if (
            len(
                holders := [one for one in IDS if leases[one].get_held_token(step / 10) is not None]
            )
            > 1
        ):
            raise lease_seeds.Failed(
                0, "one holder", f"{len(holders)} hold it after {step / 10} s", []
            )
    assert holders, "the others elect after the silence"


def an_old_proposal_after_a_newer_promise() -> None:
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
        raise lease_seeds.Failed(0, "one holder", "the promise of a round was broken", [])


def a_service_that_stays_down() -> None:
    """Its host must give the lease back."""
    leases = after_a_grant(lease.Electorate(1, IDS))
    for now in range(1, 40):
        for one in IDS:
            look(leases, one, float(now), IDS, unfit="its service is down" if one == IDS[0] else "")
    if leases[IDS[0]].get_held_token(39.0) is not None:
        raise lease_seeds.Failed(0, "who leads can lead", "a host without the service leads", [])


def counts_what_is_not_on_disk(self: lease_seeds.Elector) -> bool:
    """The disk rejects a vote that is counted anyway: the next process does not know it."""
    if self.ring.world.now >= self.full_until:
        return True

    self.ring.world.after(0.0, forget, self, self.disk)
    return True


def forget(elector: lease_seeds.Elector, disk: int) -> None:
    elector.disk = disk


BUGS = [
    Bug(
        title="a vote counts though the disk refused it",
        where=lease_seeds.Elector,
        name="saves",
        lies=counts_what_is_not_on_disk,
        seeds=range(31, 41),
    ),
    Bug(
        title="promises kept in memory only",
        seeds=range(1, 9),
        where=Lease,
        name="__init__",
        lies=forgets_promises(Lease.__init__),
    ),
    Bug(
        title="no silence after a restart",
        story=a_restart_after_a_change_on_a_host_with_another_preset,
        where=Lease,
        name="__init__",
        lies=speaks_at_once(Lease.__init__),
    ),
    Bug(
        title="what was promised to others is accepted",
        story=an_old_proposal_after_a_newer_promise,
        where=Lease,
        name="_may_accept",
        lies=accepts_whatever,
    ),
    Bug(
        title="no margin for drift",
        story=a_slow_holder_among_fast_acceptors,
        where=lease,
        name="LEASE_DRIFT",
        lies=0.0,
    ),
    Bug(
        title="a lease that others hold is not looked at",
        seeds=range(37, 48, 5),
        where=Lease,
        name="_on_promises",
        lies=ignores_the_holder,
    ),
    Bug(
        title="a stopped process does not look at its clock",
        seeds=range(7, 10),
        where=Lease,
        name="get_held_token",
        lies=never_looks_at_its_clock,
    ),
    Bug(
        title="who cannot lead keeps the lease",
        story=a_service_that_stays_down,
        where=lease,
        name="INELIGIBLE_GRACE_FRACTION",
        lies=1e9,
    ),
    Bug(
        title="a later electorate has leases of another duration",
        story=a_restart_after_a_change_on_a_host_with_another_preset,
        where=lease,
        name="next_lease_s",
        lies=lambda before, preset_s: preset_s,
    ),
    Bug(
        title="half is a majority",
        seeds=range(1, 9),
        where=lease.Electorate,
        name="majority",
        lies=property(lambda self: max(1, len(self.members) // 2)),
    ),
]


@contextmanager
def planted(bug: Bug) -> Iterator[None]:
    before = (
        getattr(bug.where, bug.name)
        if not isinstance(bug.where, type)
        else bug.where.__dict__[bug.name]
    )
    setattr(bug.where, bug.name, bug.lies)
    try:
        yield
    finally:
        setattr(bug.where, bug.name, before)


def found(bug: Bug, seeds: range | None = None) -> int | None:
    """The first seed that finds the bug."""
    with planted(bug):
        if bug.story is not None:
            try:
                bug.story()
            except lease_seeds.Failed:
                return 0
        for seed in bug.seeds if seeds is None else seeds:
            try:
                lease_seeds.run_seed(seed)
            except lease_seeds.Failed:
                return seed
    return None
