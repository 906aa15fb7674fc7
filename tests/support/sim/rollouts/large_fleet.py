"""A group of a thousand members that carries out a rollout in virtual time, with the hosts and
checkers of change_world.py.

There each host has its own copy of every report, so a run takes the square of the members. Here the
hosts of one site share a copy. News reaches each site with a delay of its own, is lost and sent
again, or waits for the end of a partition. Every host still decides and fails by itself. Documents
are encoded, signed and read as in a ring.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass
from random import Random
from typing import Any, Final

from supervisor.cluster.rollout.core import document
from supervisor.cluster.rollout.core.document import Rollout
from supervisor.cluster.rollout.core.progress import View
from supervisor.cluster.rollout.core.proposal import RolloutCandidate
from supervisor.cluster.rollout.core.steps import MemberReport, RolloutStep
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.gossip.keys.identity import MemberKey
from supervisor.gossip.messages import MemberHealth
from supervisor.gossip.records.records import Records
from supervisor.model.spec.update_policy import AbsentPolicy, Amount, Policy
from tests.support.sim.gossip.checkers import Broken
from tests.support.sim.rollouts.checkers import Safety, unfinished
from tests.support.sim.rollouts.world import (
    DEAD_S,
    GROUP,
    LOOK_S,
    SYNC_S,
    Fleet,
    Host,
    Nature,
    release,
)

SITES: Final = 4
IDLE_S: Final = 1.0  # between two decisions of a host without an active step
END_S: Final = 1800.0
STORIES: Final = ("good", "faults", "bad release", "late failure")


class Site:
    """What its hosts know of the group."""

    def __init__(self, fleet: LargeFleet, number: int) -> None:
        self.fleet, self.number = fleet, number
        self.change: Rollout | None = None
        self._reports: dict[bytes, MemberReport] = {}
        self._serial: dict[bytes, int] = {}
        self.lost_at: dict[bytes, float] = {}
        self._health: dict[bytes, MemberHealth] = {}
        self._changed: set[bytes] = set()
        self._view = View()

    def receive(self, what: Any) -> None:
        match what:
            case ("change", change) if (
                self.change is None or change.revision_id > self.change.revision_id
            ):
                self.change = change
            case ("report", owner, number, report) if number > self._serial.get(owner, 0):
                self._serial[owner], self._reports[owner] = number, report
                self._changed.add(owner)

    def detect_failures(self) -> None:
        now, silent = self.fleet.world.now, dict[bytes, float]()
        for host in self.fleet.members:
            if not host.up or host.paused or self.fleet.parted(host.site, self):
                silent[host.id] = self.lost_at.get(host.id, now)
            health = (
                MemberHealth.DEAD
                if now - silent.get(host.id, now) >= DEAD_S
                else MemberHealth.ALIVE
            )
            if self._health.get(host.id) is not health:
                self._health[host.id] = health
                self._changed.add(host.id)
        self.lost_at = silent
        self._renew()

    def view(self) -> View:
        if self._changed:
            self._renew()
        return self._view

    def _renew(self) -> None:
        now = self.fleet.world.now
        unheard = {
            member: now - since
            for member, since in self.lost_at.items()
            if self._health[member] is MemberHealth.DEAD
        }
        made = View(reports={**self._reports}, health={**self._health}, unreachable_s=unheard)
        self._view, self._changed = (
            made
            if self.change is None
            else made.with_cache_from(self._view, self.change, self._changed),
            set(),
        )


class SiteHost(Host):
    """A host that knows what its site knows."""

    def __init__(self, fleet: LargeFleet, name: str, site: Site, runs: RolloutTarget) -> None:
        super().__init__(fleet, name, runs=runs)
        self.site, self.zone = site, f"site-{site.number}"
        self.checked: object = None

    def view(self) -> View:
        return self.site.view()

    def look(self) -> None:
        if self.up and not self.paused and self.site.change is not None:
            self.learn(self.site.change)
        super().look()

    def candidates(self) -> list[RolloutCandidate]:
        health = self.view().health
        hosts = self.site.fleet.members
        return [
            RolloutCandidate(
                id=each.id,
                name=each.name,
                zone=each.zone,
                health=health[each.id],
                running_state=each.service.runs,
            )
            for each in hosts
        ]

    def write(self, change: Rollout) -> None:
        revision = self.change.revision_id.revision + 1 if self.change is not None else 1
        key = MemberKey(self.id * 2)
        record = Records(bytes(8)).draft_document(
            document.key_of(GROUP), change.body(), expect=None, author=key, revision=revision
        )
        made = document.read(record, GROUP)
        self.site.fleet.largest = max(self.site.fleet.largest, len(record.body or b""))
        self.fleet.written(made, self)
        self.learn(made)
        self.fleet.broadcast(self, ("change", made))


class LargeFleet(Fleet):
    """`most_away`: the most members that the rollout had made unavailable at once. `largest`: bytes
    of a document.
    """

    def __init__(self, seed: int, members: int, *, policy: Policy) -> None:
        self.sites = [Site(self, number) for number in range(SITES)]
        self.members: list[SiteHost] = []
        self.cut_off: Site | None = None
        self.most_away = self.largest = 0
        self._away: set[Host] = set()
        super().__init__(seed, members, policy=policy, start=RolloutTarget(release(0), 0))
        self._detect_failures()

    def add(self, name: str, runs: RolloutTarget) -> Host:
        number = len(self.members)
        name = f"ip-10-0-{number >> 8}-{number & 255}.eu-central-1.compute.internal"
        host = self.hosts[name] = SiteHost(self, name, self.sites[number % SITES], runs)
        self.members.append(host)
        self.world.after(self.world.chance.random() * IDLE_S, self._look, host)
        return host

    def _look(self, host: Host) -> None:
        host.look()
        self.world.after(
            (LOOK_S if host.active else IDLE_S) * self.world.chance.uniform(0.8, 1.2),
            self._look,
            host,
        )

    def _detect_failures(self) -> None:
        for site in self.sites:
            site.detect_failures()
        self.world.after(1.0, self._detect_failures)

    def parted(self, one: Site, other: Site) -> bool:
        return (one is self.cut_off) is not (other is self.cut_off)

    def broadcast(self, source: Host, what: Any) -> None:
        assert isinstance(source, SiteHost)
        for site in self.sites:
            self.world.after(
                self.world.chance.expovariate(1 / self.delay_s),
                self._reach,
                source.site,
                site,
                what,
            )

    def _reach(self, source: Site, site: Site, what: Any) -> None:
        if self.parted(source, site) or self.world.chance.random() < self.loss:
            self.world.after(self.world.chance.uniform(0, SYNC_S), self._reach, source, site, what)
        else:
            site.receive(what)

    def check(self, host: Host) -> None:
        """The checkers look at all hosts: call them only when this one has another step or
        state.
        """
        assert isinstance(host, SiteHost)
        if host.checked != (
            now := (host.mine.report.revision_id, host.mine.report.step, host.service.runs)
        ):
            host.checked = now
            super().check(host)
            self._away = {each for each in (*self._away, host) if each.away}
            self.most_away = max(self.most_away, len(self._away))


@dataclass(frozen=True, slots=True, kw_only=True)
class LargeRun:
    """`steps`: how many members ended with each one; `largest`: bytes of a document."""

    result: str
    took_s: float
    may_be_away: int
    most_away: int
    steps: dict[str, int]
    revisions: int
    largest: int


def roll_out(story: str, members: int, percent: int, seed: int = 1) -> LargeRun:
    """One rollout with `--max-unavailable PERCENT%`, until all living members serve its result.
    Raises Broken.

    good: no fault. faults: a tenth of the news is lost, supervisors are killed or paused, a site is
    cut off, and one host in a hundred is lost for good. bad release: with the same faults it
    crashes everywhere. late failure: with them, a member fails when half are done.
    """
    absent = AbsentPolicy(after_s=60.0)
    policy = Policy(
        max_unavailable=Amount(percent, percent=True),
        min_healthy_s=3.0,
        deadline_s=20.0,
        absent=absent,
    )
    fleet, k = (
        LargeFleet(seed, members, policy=policy),
        policy.max_unavailable.count_for_group(members),
    )
    fleet.checkers.append(Safety(fleet, most_away=k))
    fleet.natures[release(1), None] = Nature(fails="crash" if story == "bad release" else "")
    fleet.run(2)
    lost = _begin_faults(fleet, Random(seed)) if story != "good" else []
    began, fails = fleet.world.now, story == "late failure"
    fleet.members[0].requests.propose(RolloutTarget(release(1)))
    while fleet.newest is not None and fleet.newest.open and fleet.world.now < began + END_S:
        fleet.run(0.5)
        done = (
            [
                host
                for host in fleet.members
                if host.mine.report.step is RolloutStep.DONE and host.up
            ]
            if fails
            else []
        )
        if len(done) >= members // 2:
            done[0].service.lacks_until, fails = fleet.world.now + 5.0, False
    took_s, ended = fleet.world.now - began, fleet.newest
    for host in lost:
        host.departed = True
    fleet.run(3)
    if missing := unfinished(fleet):
        raise Broken("every change ends", "; ".join(missing[:12]))
    assert ended is not None
    steps = dict(Counter(each.step for each in (*ended.outcomes, *ended.skipped)))
    return LargeRun(
        result=str(ended.result),
        took_s=took_s,
        may_be_away=k,
        most_away=fleet.most_away,
        steps=steps,
        revisions=ended.revision_id.revision,
        largest=fleet.largest,
    )


def _begin_faults(fleet: LargeFleet, dice: Random) -> list[SiteHost]:
    """Returns the hosts that will be lost for good."""
    world, others = fleet.world, fleet.members[1:]
    dice.shuffle(others)
    fleet.loss, fleet.delay_s, share = 0.1, 0.2, max(1, len(others) // 100)
    for host in fleet.members:
        host.rate = dice.uniform(0.95, 1.05)
    for host in others[:share]:
        world.after(dice.uniform(0, 3), host.crash)
    for host in others[share : 6 * share]:
        world.after(at := dice.uniform(0, 120), host.crash)
        world.after(at + dice.choice([0.5, 3, 15]), host.start)
    for host in others[6 * share : 8 * share]:
        world.after(at := dice.uniform(0, 120), setattr, host, "paused", True)
        world.after(at + dice.uniform(1, 15), setattr, host, "paused", False)
    world.after(at := dice.uniform(75, 90), setattr, fleet, "cut_off", dice.choice(fleet.sites))
    world.after(at + 15, setattr, fleet, "cut_off", None)
    return others[:share]
