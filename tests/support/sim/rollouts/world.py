"""A service group that carries out rollouts in virtual time: production code, a lossy network,
services that may be faulty.

Each host has a disk (member state, service state, documents), memory (start of its step and its
service) and received records. The network delays or loses records; sometimes two hosts synchronise
completely. A host that is down or paused receives nothing. After a crash only the disk remains.
"""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from hashlib import blake2b
from typing import Any, Final

from hart.ident import Ident
from supervisor.cluster.rollout.core.alarms import Alarm, RolloutAlarmReading, find_alarm_blocker
from supervisor.cluster.rollout.core.closing import build_handover_revision, build_revision
from supervisor.cluster.rollout.core.decide import decide
from supervisor.cluster.rollout.core.decision import MemberInputs, RolloutAction, RolloutDecision
from supervisor.cluster.rollout.core.document import Rollout
from supervisor.cluster.rollout.core.progress import RolloutProgress, View
from supervisor.cluster.rollout.core.proposal import RolloutCandidate, find_common_state
from supervisor.cluster.rollout.core.steps import (
    ACTIVE_STEPS,
    LocalState,
    MemberReport,
    RevisionId,
    RolloutStep,
)
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.cluster.rollout.core.transitions import (
    apply_decision,
    mark_withdrawn,
    refresh_report,
)
from supervisor.gossip.messages import MemberHealth
from supervisor.model.spec.update_policy import Policy
from tests.support.sim.rollouts.requests import GROUP, Requests
from tests.support.sim.world import World

__all__ = ["GROUP"]

LOOK_S: Final = 0.5  # between two decisions of a host
DEAD_S: Final = 5.0  # without contact until a host counts as dead
BEAT_S: Final = 1.0
SYNC_S: Final = 5.0
LOOPS: Final = 12  # maximum number of decisions at one time
READ_S: Final = 2.0  # between two reads of the alarms
FASTEST: Final = 1.05  # local clock of a host, for health periods


def release(number: int) -> Ident:
    return Ident("me", "web", "1.0", f"{20260101000000 + number:014d}")


@dataclass(frozen=True, slots=True, kw_only=True)
class Nature:
    """The behaviour of a service with one release: `fails` is "", "crash", "never ready", "sickens"
    or "hangs".
    """

    start_s: float = 1.0
    fails: str = ""
    after_s: float = 0.0

    @property
    def good(self) -> bool:
        return not self.fails


GOOD: Final = Nature()


@dataclass(slots=True)
class Service:
    """The service on a host. It continues when the supervisor ends."""

    runs: RolloutTarget
    since: float = 0.0  # time of the last start or switch
    lacks_until: float = 0.0  # end of a temporary failure
    natures: dict[tuple[Ident | None, int | None], Nature] = field(default_factory=dict)

    @property
    def nature(self) -> Nature:
        """That of the release, unless the configuration is faulty."""
        config = self.natures.get((None, self.runs.config), GOOD)
        return config if config.fails else self.natures.get((self.runs.release, None), GOOD)

    def serves_since(self, now: float) -> float | None:
        """The time since which it has been serving; None: it does not serve."""
        nature = self.nature
        start = max(self.since + nature.start_s, self.lacks_until)
        if now < start or nature.fails in ("crash", "never ready", "hangs"):
            return None
        if nature.fails == "sickens" and now >= self.since + nature.start_s + nature.after_s:
            return None
        return start

    def failed_since(self, begun: float, now: float) -> str:
        nature = self.nature
        if nature.fails == "crash" and now >= self.since + nature.start_s:
            return "it crashed"
        if nature.fails == "sickens" and now >= self.since + nature.start_s + nature.after_s:
            return "it is unhealthy"
        if (
            begun < self.lacks_until
            and self.since + nature.start_s < self.lacks_until
            and now >= max(self.since + nature.start_s, begun)
        ):
            return "it is unhealthy for a while"
        return ""


class Host:
    """One host and the rollout part of its supervisor."""

    def __init__(self, fleet: Fleet, name: str, *, runs: RolloutTarget) -> None:
        self.fleet, self.name = fleet, name
        self.id = blake2b(name.encode(), digest_size=16).digest()
        self.rate, self.zero = 1.0, 0.0
        self.zone = ""
        self.service = Service(runs, since=fleet.world.now, natures=fleet.natures)
        self.mine = LocalState()  # on disk
        self.change: Rollout | None = None  # documents are on disk, too
        self.kept: list[Rollout] = []
        self.up = True
        self.paused = False
        # members that announced a shutdown, and have not been in contact since
        self.goodbyes: set[bytes] = set()
        self.stopped = False  # shut down with its service, and will return
        self.departed = False
        self.departures = 0
        self.wanted = True
        self.reports: dict[bytes, MemberReport] = {}
        self.serial: dict[bytes, int] = {}
        self.number = 0  # of this host's report; on disk with it
        self.last_contact: dict[bytes, float] = {}
        self.gone: set[tuple[bytes, int]] = set()  # newest membership epoch of each member
        self.lives: dict[bytes, int] = {}  # time of the last contact with each member
        self.states: dict[bytes, RolloutTarget] = {}  # whether their services were loaded then
        self.active_at = self.prepared_at = 0.0
        # release, revision, time when ready
        self.asked: tuple[object, RolloutTarget, float] | None = None
        self.requests = Requests(self)
        self.decision = RolloutDecision(RolloutAction.WAIT, "it has just started")
        # the newest of the alarms, and the member that has read them
        self.reading: tuple[bytes, RolloutAlarmReading] | None = None
        self.out_of_rotation = False
        self.switched = False  # during its turn, and not in service since
        self.idle = False  # it did not serve when its present way back began

    # --- clocks

    def local(self, now: float | None = None) -> float:
        return self.zero + self.rate * (self.fleet.world.now if now is None else now)

    # --- inputs

    def me(self) -> MemberInputs:
        now, fleet = self.fleet.world.now, self.fleet
        serves = None if self.out_of_rotation or not self.wanted else self.service.serves_since(now)
        begun = self.active_at
        failure = self.service.failed_since(begun, now) if self.wanted else ""
        change = self.change
        asked = (
            self.asked[1]
            if self.asked is not None and change is not None and self.asked[0] == change.revision_id
            else None
        )
        return MemberInputs(
            id=self.id,
            local_state=self.mine,
            running_state=self.service.runs,
            serving=serves is not None,
            served_s=0.0 if serves is None else (now - max(serves, begun)) * self.rate,
            active_s=(now - begun) * self.rate,
            failure_reason=failure,
            requested_preparation=asked,
            is_preparation_done=self.asked is not None and fleet.depot_up and now >= self.asked[2],
            preparation_error=fleet.refusals.get((self.name, asked.release), "")
            if asked is not None
            else "",
            membership_epoch=self.membership_epoch,
            should_run=self.wanted,
            is_leader=fleet.leader == self.name,
            out_of_rotation=self.out_of_rotation,
            turn_blocked_reason=fleet.frozen
            or (
                find_alarm_blocker(change.policy.alarms, self.alarms())
                if change is not None
                else ""
            ),
            wall_s=now,
        )

    def _prepare(self, state: RolloutTarget) -> None:
        assert self.change is not None
        if self.asked is None or self.asked[:2] != (self.change.revision_id, state):
            self.asked = (
                self.change.revision_id,
                state,
                self.fleet.world.now + self.fleet.world.chance.uniform(0.1, 3.0),
            )

    def view(self) -> View:
        now = self.fleet.world.now
        health: dict[bytes, MemberHealth] = {}
        silent_s: dict[bytes, float] = {}
        lives = self.last_lives()
        for other in self.fleet.hosts.values():
            if other.id == self.id:
                health[other.id] = MemberHealth.ALIVE
                continue
            silent = now - self.last_contact.get(other.id, 0.0)
            dead = silent >= DEAD_S or other.id in self.goodbyes
            health[other.id] = (
                MemberHealth.DEPARTED
                if (other.id, lives.get(other.id, 0)) in self.gone
                else MemberHealth.DEAD
                if dead
                else MemberHealth.ALIVE
            )
            if dead:
                silent_s[other.id] = silent * self.rate
        return View(
            reports=dict(self.reports),
            health=health,
            unreachable_s=silent_s,
            generation=lives,
            stopped_supervisors=frozenset(self.goodbyes),
            alarm_reading=self.alarms(),
        )

    def alarms(self) -> RolloutAlarmReading | None:
        """Of the present rollout, as far as the member that has read them is reachable."""
        if (
            self.reading is None
            or self.change is None
            or self.reading[1].rollout_id != self.change.id
        ):
            return None
        reader = self.reading[0]
        heard = (
            reader == self.id or self.fleet.world.now - self.last_contact.get(reader, 0.0) < DEAD_S
        )
        return self.reading[1] if heard else None

    def read_alarms(self) -> None:
        """As the member that reads them for the group."""
        if self.change is None or not self.change.open:
            return
        fleet = self.fleet
        alarms = () if fleet.cloudwatch_trouble else tuple(fleet.alarms.values())
        reading = RolloutAlarmReading(
            rollout_id=self.change.id,
            read_at=fleet.world.now,
            alarms=alarms,
            read_error=fleet.cloudwatch_trouble,
        )
        self.reading = self.id, reading
        fleet.broadcast(self, ("alarms", self.id, reading))

    @property
    def membership_epoch(self) -> int:
        """The membership epoch. Here only a departure starts a new one."""
        return self.departures - self.departed

    def last_lives(self) -> dict[bytes, int]:
        """The newest known epoch of each member, or its departure."""
        found = dict(self.lives)
        for member, membership_epoch in self.gone:
            found[member] = max(membership_epoch, found.get(member, 0))
        return found | {self.id: self.membership_epoch}

    def holds_gone(self, member: bytes) -> bool:
        return (member, self.last_lives().get(member, 0)) in self.gone

    # --- the loop

    def look(self) -> None:
        """Decide and act until nothing remains to be done."""
        if not self.up or self.paused or self.departed:
            return
        self.requests.look()
        for _ in range(LOOPS):
            me, view = self.me(), self.view()
            self.decision = decision = decide(self.change, me, view)
            new = apply_decision(decision, self.change, me)
            if new is not None:
                self.save(new, decision)
                continue
            again = self._do(decision, me, view)
            self.out_of_rotation = (
                decision.out_of_rotation and decision.action is not RolloutAction.CATCH_UP
            )
            if not again:
                break
        fresh = refresh_report(self.mine, self.me(), self.change)
        if fresh != self.mine and self.mine.report.rollout_id:
            self.mine = fresh
            self.report()
        self.fleet.check(self)

    def save(self, new: LocalState, decision: RolloutDecision) -> None:
        before = self.mine.report.step
        self.mine = new
        if new.report.step is not before:
            self.active_at = self.fleet.world.now
            way_back = (
                new.report.step in (RolloutStep.FAILING, RolloutStep.REVERTING)
                and before not in ACTIVE_STEPS
            )
            self.idle = way_back and self.service.serves_since(self.fleet.world.now) is None
        self.fleet.note(self, f"{decision.action}: {decision.reason}")
        self.report()
        self.fleet.check(self)

    def _do(self, decision: RolloutDecision, me: MemberInputs, view: View) -> bool:
        """Carry out one decision. Returns whether to decide again at once."""
        change = self.change
        match decision.action:
            case RolloutAction.SWITCH:
                self.switch(self.mine.target.with_defaults(self.service.runs))
            case RolloutAction.SWITCH_BACK:
                self.switch(self.mine.base.with_defaults(self.service.runs), turn=self.active)
            case RolloutAction.PREPARE:
                assert decision.state is not None
                self._prepare(decision.state)
                return False
            case RolloutAction.CATCH_UP:
                assert change is not None
                self.switch(change.desired.with_defaults(self.service.runs), turn=False)
                self.fleet.aligned(self, change.desired)
            case (
                RolloutAction.CLOSE
                | RolloutAction.SKIP
                | RolloutAction.ALARM
                | RolloutAction.REORDER
            ):
                assert change is not None
                self.write(build_revision(change, decision, self.id, self.mine, view, wall_s=0.0))
            case RolloutAction.HAND_OVER:
                assert change is not None
                progress = RolloutProgress(change, self.id, self.mine, view)
                revision = build_handover_revision(
                    progress, decision, self.candidates(), wall_s=0.0
                )
                if revision is None:
                    return False
                self.write(revision)
            case RolloutAction.FOLLOW_UP:
                assert change is not None
                found = find_common_state(
                    change,
                    self.candidates(),
                    [seat.id for seat in change.roster if view.has_departed(seat)],
                )
                if found is None:
                    self.requests.propose(change.desired, why=decision.reason)
                else:
                    self.requests.propose(found, why="all run it", despite=True, settled=True)
            case _:
                return False
        return True

    def switch(self, state: RolloutTarget, *, turn: bool = True) -> None:
        self.service.runs, self.switched = state, turn
        self.service.since = self.fleet.world.now
        self.service.lacks_until = min(self.service.lacks_until, self.fleet.world.now)
        self.fleet.note(
            self, f"switches to {state.release.release if state.release else None}/{state.config}"
        )

    # --- documents

    def write(self, change: Rollout) -> None:
        """Write the next revision: compare-and-set with the local copy."""
        revision = self.change.revision_id.revision + 1 if self.change is not None else 1
        digest = blake2b(change.body(), key=self.id, digest_size=16).digest()
        made = replace(change, revision_id=RevisionId(revision, digest))
        self.fleet.note(
            self,
            f"writes {made.revision_id} {made.mode} {made.result} {made.id} roster "
            f"{len(made.roster)}",
        )
        self.fleet.written(made, self)
        self.learn(made)
        self.fleet.broadcast(self, ("change", made))

    def candidates(self) -> list[RolloutCandidate]:
        """The known members with their last reported state."""
        now, found = self.fleet.world.now, []
        for other in self.fleet.hosts.values():
            if other.id not in self.last_contact and other is not self:
                continue
            report = self.reports.get(other.id)
            silent = other is not self and now - self.last_contact.get(other.id, 0.0) >= DEAD_S
            found.append(
                RolloutCandidate(
                    id=other.id,
                    name=other.name,
                    zone=other.zone,
                    serving=report.serving if report is not None else True,
                    health=MemberHealth.DEPARTED
                    if self.holds_gone(other.id)
                    else MemberHealth.DEAD
                    if silent
                    else MemberHealth.ALIVE,
                    membership_epoch=self.membership_epoch
                    if other is self
                    else self.lives.get(other.id, 0),
                    running_state=self.service.runs
                    if other is self
                    else self.states.get(other.id, self.service.runs),
                )
            )
        return found

    def learn(self, change: Rollout) -> None:
        if self.change is None or change.revision_id > self.change.revision_id:
            self.change = change

    # --- reports

    def report(self) -> None:
        self.number += 1
        self.serial[self.id] = self.number
        self.reports[self.id] = self.mine.report
        self.fleet.broadcast(self, ("report", self.id, self.number, self.mine.report))

    def receive(self, source: Host, what: Any) -> None:
        if not self.up or self.paused or self.departed:
            return
        self.last_contact[source.id] = self.fleet.world.now
        self.goodbyes.discard(source.id)
        self.lives[source.id] = max(source.membership_epoch, self.lives.get(source.id, 0))
        self.states[source.id] = source.service.runs
        match what:
            case ("change", change):
                self.learn(change)
            case ("report", owner, number, report):
                self.hear(owner, number, report)
            case ("next", record):
                self.requests.learn(record)
            case ("alarms", reader, reading):
                self.reading = reader, reading
            case ("goodbye",):
                self.goodbyes.add(source.id)
            case ("gone", owner):
                self.gone.add(owner)
            case ("all", change, reports, gone, record):
                self.requests.learn(record)
                if change is not None:
                    self.learn(change)
                self.gone |= gone
                for owner, (number, report) in reports.items():
                    self.hear(owner, number, report)

    def hear(self, owner: bytes, number: int, report: MemberReport) -> None:
        if owner != self.id and number > self.serial.get(owner, 0):
            self.serial[owner], self.reports[owner] = number, report

    def all(self) -> Any:
        reports = {
            owner: (self.serial[owner], report)
            for owner, report in self.reports.items()
            if owner in self.serial
        }
        return "all", self.change, reports, set(self.gone), self.requests.record

    # --- faults

    def crash(self) -> None:
        """The supervisor ends without notice; its service continues."""
        if self.up:
            self.up = False
            self.fleet.note(self, "crashes")

    def shut_down(self) -> None:
        """An orderly shutdown with the service, as before a reboot. It is announced, and is no
        departure.
        """
        if self.up and not self.departed:
            self.up, self.stopped = False, True
            self.service.since = 1e12
            self.fleet.note(self, "is shut down")
            self.fleet.broadcast(self, ("goodbye",))

    def start(self) -> None:
        if not self.up and not self.departed:
            if self.stopped:
                self.stopped, self.service.since = False, self.fleet.world.now
            self.up, self.paused, self.requests.wish = True, False, None
            mine = self.reports.get(self.id)
            self.reports = {} if mine is None else {self.id: mine}
            self.serial = {} if mine is None else {self.id: self.number}
            self.last_contact = dict.fromkeys(self.last_contact, self.fleet.world.now)
            self.active_at = self.fleet.world.now
            self.asked = None
            self.fleet.note(self, "starts again")
            if self.mine.report.rollout_id:
                self.report()

    def depart(self) -> None:
        self.departed = True
        self.departures += 1
        self.fleet.note(self, "departs")
        self.fleet.gone(self)

    def come_back(self) -> None:
        """Return as a new generation of the same member, because others may have continued without
        it.
        """
        self.departed = False
        self.mine = mark_withdrawn(self.mine, "it was out of the ring")
        self.fleet.back(self)

    @property
    def away(self) -> bool:
        """Whether the rollout makes it unavailable, whatever it reports. A way back that began
        without service costs nothing.
        """
        if self.switched and self.service.serves_since(self.fleet.world.now) is not None:
            self.switched = False
        if self.idle:
            return False
        return self.active or (self.switched and self.wanted and not self.left)

    @property
    def key(self) -> tuple[bytes, int]:
        """This epoch of this member, to which a departure refers."""
        return self.id, self.membership_epoch

    @property
    def active(self) -> bool:
        return self.mine.report.step in ACTIVE_STEPS

    @property
    def left(self) -> bool:
        return self.mine.report.step is RolloutStep.WITHDRAWN


class Fleet:
    """The hosts of a group, and the network between them."""

    def __init__(self, seed: int, members: int, *, policy: Policy, start: RolloutTarget) -> None:
        self.world = World(seed)
        self.policy = policy
        self.natures: dict[tuple[Ident | None, int | None], Nature] = {}
        self.refusals: dict[tuple[str, Ident | None], str] = {}
        self.frozen = ""
        self.leader = ""
        self.alarms: dict[str, Alarm] = {}  # of CloudWatch
        self.cloudwatch_trouble = ""
        self.depot_up = True
        self.loss, self.delay_s = 0.0, 0.05
        self.sides: dict[str, int] = {}
        self.one_way: set[tuple[str, str]] = set()
        self.hosts: dict[str, Host] = {}
        self.lines: list[str] = []
        self.documents: list[Rollout] = []
        self.newest: Rollout | None = None
        self.checkers: list[Any] = []
        self.alignments: list[tuple[Host, RolloutTarget]] = []
        # author, what it replaced, and what the author knew
        self.proposals: list[tuple[str, Rollout, dict[bytes, MemberReport]]] = []
        for number in range(members):
            self.add(f"h{number + 1}", start)
        if policy.alarms:
            self._read_alarms()

    def add(self, name: str, runs: RolloutTarget) -> Host:
        host = self.hosts[name] = Host(self, name, runs=runs)
        for other in self.hosts.values():
            other.last_contact[host.id] = host.last_contact[other.id] = self.world.now
        self.world.after(self.world.chance.random() * LOOK_S, self._look, host)
        self.world.after(self.world.chance.random() * BEAT_S, self._beat, host)
        return host

    def _look(self, host: Host) -> None:
        host.look()
        self.world.after(LOOK_S * self.world.chance.uniform(0.8, 1.2), self._look, host)

    def _read_alarms(self) -> None:
        """The first member that runs reads them for all."""
        reader = next(
            (
                host
                for host in self.hosts.values()
                if host.up and not host.paused and not host.departed
            ),
            None,
        )
        if reader is not None:
            reader.read_alarms()
        self.world.after(READ_S, self._read_alarms)

    def _beat(self, host: Host) -> None:
        """A heartbeat to all members, and sometimes a complete synchronisation with one."""
        if host.up and not host.paused and not host.departed:
            self.broadcast(host, ("beat",))
            if self.world.chance.random() < BEAT_S / SYNC_S:
                other = self.world.chance.choice(list(self.hosts.values()))
                if (
                    not self.cut(host, other)
                    and not self.cut(other, host)
                    and other.up
                    and not other.paused
                ):
                    other.receive(host, host.all())
                    host.receive(other, other.all())
        self.world.after(BEAT_S * self.world.chance.uniform(0.8, 1.2), self._beat, host)

    def cut(self, one: Host, other: Host) -> bool:
        return (
            one.departed
            or other.departed
            or self.sides.get(one.name, 0) != self.sides.get(other.name, 0)
            or (one.name, other.name) in self.one_way
        )

    def broadcast(self, source: Host, what: Any) -> None:
        for other in self.hosts.values():
            if other is source or self.cut(source, other) or self.world.chance.random() < self.loss:
                continue
            self.world.after(
                self.world.chance.expovariate(1 / self.delay_s), self._arrive, source, other, what
            )

    def _arrive(self, source: Host, other: Host, what: Any) -> None:
        if not self.cut(source, other):
            other.receive(source, what)

    def gone(self, host: Host) -> None:
        """One member announces a departure; it spreads like other records."""
        for other in self.hosts.values():
            if other is not host and other.up and not other.paused:
                other.gone.add(host.key)
                self.broadcast(other, ("gone", host.key))
                break

    def back(self, host: Host) -> None:
        host.report()

    # --- for the checkers

    def note(self, host: Host, text: str) -> None:
        self.lines.append(f"{self.world.now:8.2f} {host.name}: {text}")

    def written(self, change: Rollout, author: Host) -> None:
        if self.newest is not None and author.change is not None and change.id != author.change.id:
            self.proposals.append((author.name, author.change, dict(author.reports)))
        self.documents.append(change)
        self.newest = max(self.documents, key=lambda each: each.revision_id)

    def aligned(self, host: Host, state: RolloutTarget) -> None:
        self.alignments.append((host, state))

    def check(self, host: Host) -> None:
        for checker in self.checkers:
            checker(host)

    def proves(self, state: RolloutTarget) -> bool:
        """Whether a member can become healthy with this target."""
        natures = [self.natures.get(key) for key in ((state.release, None), (None, state.config))]
        return all(
            nature is None
            or nature.good
            or (nature.fails == "sickens" and nature.after_s * FASTEST >= self.policy.min_healthy_s)
            for nature in natures
        )

    def run(self, seconds: float) -> None:
        self.world.run(self.world.now + seconds)


def calm(fleet: Fleet) -> None:
    """End all faults, and bring back every host that should exist."""
    fleet.loss, fleet.delay_s, fleet.frozen, fleet.depot_up = 0.0, 0.05, "", True
    fleet.sides.clear()
    fleet.one_way.clear()
    departed = {host.key for host in fleet.hosts.values() if host.departed}
    for host in fleet.hosts.values():
        host.paused = False
        # hosts that received the record may have left, too; the ring keeps it
        host.gone |= departed
        host.start()
