"""A variant of the rollout simulator (rollouts/world.py) that scales to a thousand members.

In the ordinary simulator, each host has its own copy of every status report, so the run time is
quadratic. Here, the hosts of a site share one copy. A message reaches each site with its own delay,
and is resent if it is lost or blocked by a partition. Each host still decides and fails
independently. Rollout documents are encoded, signed and parsed as in production.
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
from tests.support.sim.gossip.checkers import InvariantError
from tests.support.sim.rollouts.checkers import SafetyChecker, list_convergence_problems
from tests.support.sim.rollouts.world import (
    DEAD_S,
    GROUP,
    SYNC_S,
    TICK_S,
    Behavior,
    Fleet,
    Host,
    release,
)

SITES: Final = 4
IDLE_S: Final = 1.0  # The interval between decisions of a host that is not being updated.
TIMEOUT_S: Final = 1800.0
SCENARIOS: Final = ("good", "faults", "bad release", "late failure")


class Site:
    """The view of the group that the hosts of one site share."""

    def __init__(self, fleet: LargeFleet, number: int) -> None:
        self.fleet, self.number = fleet, number
        self.rollout: Rollout | None = None
        self._reports: dict[bytes, MemberReport] = {}
        self._serial: dict[bytes, int] = {}
        self.lost_at: dict[bytes, float] = {}
        self._health: dict[bytes, MemberHealth] = {}
        self._changed: set[bytes] = set()
        self._view = View()

    def receive(self, message: Any) -> None:
        match message:
            case ("change", rollout) if (
                self.rollout is None or rollout.revision_id > self.rollout.revision_id
            ):
                self.rollout = rollout
            case ("report", owner, number, report) if number > self._serial.get(owner, 0):
                self._serial[owner], self._reports[owner] = number, report
                self._changed.add(owner)

    def detect_failures(self) -> None:
        now, silent = self.fleet.world.now, dict[bytes, float]()
        for host in self.fleet.members:
            if not host.up or host.paused or self.fleet.are_partitioned(host.site, self):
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
        self._rebuild_view()

    def view(self) -> View:
        if self._changed:
            self._rebuild_view()
        return self._view

    def _rebuild_view(self) -> None:
        now = self.fleet.world.now
        unreachable_s = {
            member: now - since
            for member, since in self.lost_at.items()
            if self._health[member] is MemberHealth.DEAD
        }
        view = View(reports={**self._reports}, health={**self._health}, unreachable_s=unreachable_s)
        self._view, self._changed = (
            view
            if self.rollout is None
            else view.with_cache_from(self._view, self.rollout, self._changed),
            set(),
        )


class SiteHost(Host):
    """A host that uses its site's view instead of its own."""

    def __init__(self, fleet: LargeFleet, name: str, site: Site, runs: RolloutTarget) -> None:
        super().__init__(fleet, name, runs=runs)
        self.site, self.zone = site, f"site-{site.number}"
        self.last_checked_state: object = None

    def view(self) -> View:
        return self.site.view()

    def tick(self) -> None:
        if self.up and not self.paused and self.site.rollout is not None:
            self.learn(self.site.rollout)
        super().tick()

    def candidates(self) -> list[RolloutCandidate]:
        health = self.view().health
        hosts = self.site.fleet.members
        return [
            RolloutCandidate(
                id=host.id,
                name=host.name,
                zone=host.zone,
                health=health[host.id],
                running_state=host.service.running_state,
            )
            for host in hosts
        ]

    def write(self, rollout: Rollout) -> None:
        revision = self.rollout.revision_id.revision + 1 if self.rollout is not None else 1
        key = MemberKey(self.id * 2)
        record = Records(bytes(8)).draft_document(
            document.key_of(GROUP), rollout.body(), expect=None, author=key, revision=revision
        )
        stored = document.read(record, GROUP)
        self.site.fleet.largest = max(self.site.fleet.largest, len(record.body or b""))
        self.fleet.record_write(stored, self)
        self.learn(stored)
        self.fleet.broadcast(self, ("change", stored))


class LargeFleet(Fleet):
    """A fleet whose hosts are spread over several sites.

    It records the peak number of members that the rollout made unavailable, and the size of the
    largest rollout document in bytes.
    """

    def __init__(self, seed: int, members: int, *, policy: Policy) -> None:
        self.sites = [Site(self, number) for number in range(SITES)]
        self.members: list[SiteHost] = []
        self.cut_off: Site | None = None
        self.peak_unavailable = self.largest = 0
        self._unavailable: set[Host] = set()
        super().__init__(seed, members, policy=policy, start=RolloutTarget(release(0), 0))
        self._detect_failures()

    def add(self, name: str, runs: RolloutTarget) -> Host:
        number = len(self.members)
        name = f"ip-10-0-{number >> 8}-{number & 255}.eu-central-1.compute.internal"
        host = self.hosts[name] = SiteHost(self, name, self.sites[number % SITES], runs)
        self.members.append(host)
        self.world.after(self.world.rng.random() * IDLE_S, self._tick, host)
        return host

    def _tick(self, host: Host) -> None:
        host.tick()
        self.world.after(
            (TICK_S if host.active else IDLE_S) * self.world.rng.uniform(0.8, 1.2),
            self._tick,
            host,
        )

    def _detect_failures(self) -> None:
        for site in self.sites:
            site.detect_failures()
        self.world.after(1.0, self._detect_failures)

    def are_partitioned(self, one: Site, other: Site) -> bool:
        return (one is self.cut_off) is not (other is self.cut_off)

    def broadcast(self, source: Host, message: Any) -> None:
        assert isinstance(source, SiteHost)
        for site in self.sites:
            self.world.after(
                self.world.rng.expovariate(1 / self.delay_s),
                self._deliver,
                source.site,
                site,
                message,
            )

    def _deliver(self, source: Site, site: Site, message: Any) -> None:
        if self.are_partitioned(source, site) or self.world.rng.random() < self.loss:
            self.world.after(
                self.world.rng.uniform(0, SYNC_S), self._deliver, source, site, message
            )
        else:
            site.receive(message)

    def check(self, host: Host) -> None:
        """Run the checkers only if this host's step or state changed, since they scan all hosts."""
        assert isinstance(host, SiteHost)
        if host.last_checked_state != (
            state := (
                host.local_state.report.revision_id,
                host.local_state.report.step,
                host.service.running_state,
            )
        ):
            host.last_checked_state = state
            super().check(host)
            self._unavailable = {
                member for member in (*self._unavailable, host) if member.is_unavailable
            }
            self.peak_unavailable = max(self.peak_unavailable, len(self._unavailable))


@dataclass(frozen=True, slots=True, kw_only=True)
class LargeRun:
    """The result of a rollout.

    `steps` counts the members by their final step, and `largest` is the size of the largest rollout
    document in bytes.
    """

    result: str
    took_s: float
    max_unavailable: int
    peak_unavailable: int
    steps: dict[str, int]
    revisions: int
    largest: int


def roll_out(scenario: str, members: int, percent: int, seed: int = 1) -> LargeRun:
    """Run a rollout with `--max-unavailable PERCENT%` until all live members serve its result.

    The scenario "good" has no faults. In "faults", a tenth of the messages are lost, supervisors
    are killed or paused, a site is partitioned, and 1% of the hosts are permanently lost. "bad
    release" adds a release that crashes everywhere, and "late failure" adds a member that fails
    when half of the members are updated.
    """
    absent = AbsentPolicy(after_s=60.0)
    policy = Policy(
        max_unavailable=Amount(percent, percent=True),
        min_healthy_s=3.0,
        deadline_s=20.0,
        absent=absent,
    )
    fleet, max_unavailable = (
        LargeFleet(seed, members, policy=policy),
        policy.max_unavailable.count_for_group(members),
    )
    fleet.checkers.append(SafetyChecker(fleet, max_unavailable=max_unavailable))
    fleet.behaviors[release(1), None] = Behavior(
        failure="crash" if scenario == "bad release" else ""
    )
    fleet.run(2)
    lost = _begin_faults(fleet, Random(seed)) if scenario != "good" else []
    started_at, is_failure_pending = fleet.world.now, scenario == "late failure"
    fleet.members[0].requests.propose(RolloutTarget(release(1)))
    while (
        fleet.newest is not None and fleet.newest.open and fleet.world.now < started_at + TIMEOUT_S
    ):
        fleet.run(0.5)
        updated = (
            [
                host
                for host in fleet.members
                if host.local_state.report.step is RolloutStep.DONE and host.up
            ]
            if is_failure_pending
            else []
        )
        if len(updated) >= members // 2:
            updated[0].service.unhealthy_until, is_failure_pending = fleet.world.now + 5.0, False
    took_s, rollout = fleet.world.now - started_at, fleet.newest
    for host in lost:
        host.departed = True
    fleet.run(3)
    if problems := list_convergence_problems(fleet):
        raise InvariantError("every rollout finishes", "; ".join(problems[:12]))
    assert rollout is not None
    steps = dict(Counter(outcome.step for outcome in (*rollout.outcomes, *rollout.skipped)))
    return LargeRun(
        result=str(rollout.result),
        took_s=took_s,
        max_unavailable=max_unavailable,
        peak_unavailable=fleet.peak_unavailable,
        steps=steps,
        revisions=rollout.revision_id.revision,
        largest=fleet.largest,
    )


def _begin_faults(fleet: LargeFleet, rng: Random) -> list[SiteHost]:
    """Schedule the faults, and return the hosts that will be permanently lost."""
    world, others = fleet.world, fleet.members[1:]
    rng.shuffle(others)
    fleet.loss, fleet.delay_s, one_percent = 0.1, 0.2, max(1, len(others) // 100)
    for host in fleet.members:
        host.rate = rng.uniform(0.95, 1.05)
    for host in others[:one_percent]:
        world.after(rng.uniform(0, 3), host.crash)
    for host in others[one_percent : 6 * one_percent]:
        world.after(at := rng.uniform(0, 120), host.crash)
        world.after(at + rng.choice([0.5, 3, 15]), host.start)
    for host in others[6 * one_percent : 8 * one_percent]:
        world.after(at := rng.uniform(0, 120), setattr, host, "paused", True)
        world.after(at + rng.uniform(1, 15), setattr, host, "paused", False)
    world.after(at := rng.uniform(75, 90), setattr, fleet, "cut_off", rng.choice(fleet.sites))
    world.after(at + 15, setattr, fleet, "cut_off", None)
    return others[:one_percent]
