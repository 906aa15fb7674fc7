"""Simulate a service group that runs the production rollout logic in virtual time.

A rollout has no coordinator. It is a replicated document, and each member decides on its next step
from that document and from the other members' status reports.

The network delays or loses messages, and pairs of hosts occasionally synchronize all their records.
A host that is down or paused receives nothing. A crash preserves only what would be on disk: the
member's state, the service's state and the documents.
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

TICK_S: Final = 0.5  # The interval between a host's decisions.
DEAD_S: Final = 5.0  # A host is considered dead after this long without contact.
HEARTBEAT_S: Final = 1.0
SYNC_S: Final = 5.0
MAX_DECISIONS_PER_TICK: Final = 12
ALARM_POLL_S: Final = 2.0
MAX_CLOCK_RATE: Final = 1.05  # The fastest that a host's clock can run.


def release(number: int) -> Ident:
    return Ident("me", "web", "1.0", f"{20260101000000 + number:014d}")


@dataclass(frozen=True, slots=True, kw_only=True)
class Behavior:
    """How the service behaves with a particular release or configuration.

    The service needs `start_s` to start. `failure` is "", "crash", "never ready", "hangs" or
    "sickens", which means that it becomes unhealthy `after_s` after it is ready.
    """

    start_s: float = 1.0
    failure: str = ""
    after_s: float = 0.0

    @property
    def is_good(self) -> bool:
        return not self.failure


GOOD: Final = Behavior()


@dataclass(slots=True)
class Service:
    """The service on a host, which keeps running when the supervisor exits."""

    running_state: RolloutTarget
    since: float = 0.0  # Time of the last start or switch.
    unhealthy_until: float = 0.0  # End of a temporary failure.
    behaviors: dict[tuple[Ident | None, int | None], Behavior] = field(default_factory=dict)

    @property
    def behavior(self) -> Behavior:
        """The behavior of the configuration if that is faulty, and otherwise of the release."""
        config = self.behaviors.get((None, self.running_state.config), GOOD)
        return (
            config
            if config.failure
            else self.behaviors.get((self.running_state.release, None), GOOD)
        )

    def serves_since(self, now: float) -> float | None:
        """Return the time at which the service began to serve, or None if it is not serving."""
        behavior = self.behavior
        start = max(self.since + behavior.start_s, self.unhealthy_until)
        if now < start or behavior.failure in ("crash", "never ready", "hangs"):
            return None
        if (
            behavior.failure == "sickens"
            and now >= self.since + behavior.start_s + behavior.after_s
        ):
            return None
        return start

    def failed_since(self, step_started_at: float, now: float) -> str:
        """Return the reason if the service has failed since `step_started_at`, or ""."""
        behavior = self.behavior
        if behavior.failure == "crash" and now >= self.since + behavior.start_s:
            return "it crashed"
        if (
            behavior.failure == "sickens"
            and now >= self.since + behavior.start_s + behavior.after_s
        ):
            return "it is unhealthy"
        if (
            step_started_at < self.unhealthy_until
            and self.since + behavior.start_s < self.unhealthy_until
            and now >= max(self.since + behavior.start_s, step_started_at)
        ):
            return "it is unhealthy for a while"
        return ""


class Host:
    """One host and the rollout part of its supervisor."""

    def __init__(self, fleet: Fleet, name: str, *, runs: RolloutTarget) -> None:
        self.fleet, self.name = fleet, name
        self.id = blake2b(name.encode(), digest_size=16).digest()
        self.rate, self.clock_offset = 1.0, 0.0
        self.zone = ""
        self.service = Service(runs, since=fleet.world.now, behaviors=fleet.behaviors)
        self.local_state = LocalState()  # On disk.
        self.rollout: Rollout | None = None  # Documents are on disk, too.
        self.up = True
        self.paused = False
        # Members that announced a shutdown, and have not been in contact since.
        self.stopped_members: set[bytes] = set()
        self.stopped = False  # Whether the host was shut down in an orderly way.
        self.departed = False
        self.departures = 0
        self.should_run = True
        self.reports: dict[bytes, MemberReport] = {}
        self.report_sequences: dict[bytes, int] = {}
        self.number = 0  # The sequence number of this host's report, stored on disk.
        self.last_contact: dict[bytes, float] = {}
        self.known_departures: set[tuple[bytes, int]] = set()  # (member, epoch)
        self.epochs: dict[bytes, int] = {}  # The latest known membership epoch of each member.
        self.states: dict[bytes, RolloutTarget] = {}  # The last known running state of each member.
        self.active_at = self.prepared_at = 0.0
        # The download in progress, as (rollout revision, target, completion time).
        self.preparation: tuple[object, RolloutTarget, float] | None = None
        self.requests = Requests(self)
        self.decision = RolloutDecision(RolloutAction.WAIT, "it has just started")
        # The member that last read the CloudWatch alarms, and its reading.
        self.reading: tuple[bytes, RolloutAlarmReading] | None = None
        self.out_of_rotation = False
        # Whether the rollout restarted the service, and it has not served since.
        self.switched = False
        self.was_already_down = False  # Whether the service was down when its rollback began.

    # --- Clocks

    def local_time(self, now: float | None = None) -> float:
        return self.clock_offset + self.rate * (self.fleet.world.now if now is None else now)

    # --- Inputs

    def collect_inputs(self) -> MemberInputs:
        """Collect this member's own inputs to the production `decide` function."""
        now, fleet = self.fleet.world.now, self.fleet
        serving_since = (
            None if self.out_of_rotation or not self.should_run else self.service.serves_since(now)
        )
        step_started_at = self.active_at
        failure = self.service.failed_since(step_started_at, now) if self.should_run else ""
        rollout = self.rollout
        requested = (
            self.preparation[1]
            if self.preparation is not None
            and rollout is not None
            and self.preparation[0] == rollout.revision_id
            else None
        )
        return MemberInputs(
            id=self.id,
            local_state=self.local_state,
            running_state=self.service.running_state,
            serving=serving_since is not None,
            served_s=0.0
            if serving_since is None
            else (now - max(serving_since, step_started_at)) * self.rate,
            active_s=(now - step_started_at) * self.rate,
            failure_reason=failure,
            requested_preparation=requested,
            is_preparation_done=self.preparation is not None
            and fleet.depot_up
            and now >= self.preparation[2],
            preparation_error=fleet.refusals.get((self.name, requested.release), "")
            if requested is not None
            else "",
            membership_epoch=self.membership_epoch,
            should_run=self.should_run,
            is_leader=fleet.leader == self.name,
            out_of_rotation=self.out_of_rotation,
            turn_blocked_reason=fleet.frozen
            or (
                find_alarm_blocker(rollout.policy.alarms, self.get_alarm_reading())
                if rollout is not None
                else ""
            ),
            wall_s=now,
        )

    def _prepare(self, state: RolloutTarget) -> None:
        assert self.rollout is not None
        if self.preparation is None or self.preparation[:2] != (self.rollout.revision_id, state):
            self.preparation = (
                self.rollout.revision_id,
                state,
                self.fleet.world.now + self.fleet.world.rng.uniform(0.1, 3.0),
            )

    def view(self) -> View:
        """Return what this host knows about the other members."""
        now = self.fleet.world.now
        health: dict[bytes, MemberHealth] = {}
        silent_s: dict[bytes, float] = {}
        epochs = self.get_latest_epochs()
        for other in self.fleet.hosts.values():
            if other.id == self.id:
                health[other.id] = MemberHealth.ALIVE
                continue
            silent = now - self.last_contact.get(other.id, 0.0)
            dead = silent >= DEAD_S or other.id in self.stopped_members
            health[other.id] = (
                MemberHealth.DEPARTED
                if (other.id, epochs.get(other.id, 0)) in self.known_departures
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
            generation=epochs,
            stopped_supervisors=frozenset(self.stopped_members),
            alarm_reading=self.get_alarm_reading(),
        )

    def get_alarm_reading(self) -> RolloutAlarmReading | None:
        """Return the alarm reading for the current rollout, if its reader is reachable."""
        if (
            self.reading is None
            or self.rollout is None
            or self.reading[1].rollout_id != self.rollout.id
        ):
            return None
        reader = self.reading[0]
        is_reachable = (
            reader == self.id or self.fleet.world.now - self.last_contact.get(reader, 0.0) < DEAD_S
        )
        return self.reading[1] if is_reachable else None

    def read_alarms(self) -> None:
        """Read the CloudWatch alarms on behalf of the group, and broadcast them."""
        if self.rollout is None or not self.rollout.open:
            return
        fleet = self.fleet
        alarms = () if fleet.cloudwatch_error else tuple(fleet.alarms.values())
        reading = RolloutAlarmReading(
            rollout_id=self.rollout.id,
            read_at=fleet.world.now,
            alarms=alarms,
            read_error=fleet.cloudwatch_error,
        )
        self.reading = self.id, reading
        fleet.broadcast(self, ("alarms", self.id, reading))

    @property
    def membership_epoch(self) -> int:
        """The membership epoch. Here only a departure starts a new one."""
        return self.departures - self.departed

    def get_latest_epochs(self) -> dict[bytes, int]:
        """Return the latest known membership epoch of each member, including departed ones."""
        epochs = dict(self.epochs)
        for member, membership_epoch in self.known_departures:
            epochs[member] = max(membership_epoch, epochs.get(member, 0))
        return epochs | {self.id: self.membership_epoch}

    def knows_departure(self, member: bytes) -> bool:
        return (member, self.get_latest_epochs().get(member, 0)) in self.known_departures

    # --- The loop

    def tick(self) -> None:
        """Decide and act until nothing remains to be done."""
        if not self.up or self.paused or self.departed:
            return
        self.requests.tick()
        for _ in range(MAX_DECISIONS_PER_TICK):
            inputs, view = self.collect_inputs(), self.view()
            self.decision = decision = decide(self.rollout, inputs, view)
            new_state = apply_decision(decision, self.rollout, inputs)
            if new_state is not None:
                self.save(new_state, decision)
                continue
            should_continue = self._execute(decision, inputs, view)
            self.out_of_rotation = (
                decision.out_of_rotation and decision.action is not RolloutAction.CATCH_UP
            )
            if not should_continue:
                break
        refreshed = refresh_report(self.local_state, self.collect_inputs(), self.rollout)
        if refreshed != self.local_state and self.local_state.report.rollout_id:
            self.local_state = refreshed
            self.report()
        self.fleet.check(self)

    def save(self, new_state: LocalState, decision: RolloutDecision) -> None:
        previous_step = self.local_state.report.step
        self.local_state = new_state
        if new_state.report.step is not previous_step:
            self.active_at = self.fleet.world.now
            starts_rollback = (
                new_state.report.step in (RolloutStep.FAILING, RolloutStep.REVERTING)
                and previous_step not in ACTIVE_STEPS
            )
            self.was_already_down = (
                starts_rollback and self.service.serves_since(self.fleet.world.now) is None
            )
        self.fleet.note(self, f"{decision.action}: {decision.reason}")
        self.report()
        self.fleet.check(self)

    def _execute(self, decision: RolloutDecision, inputs: MemberInputs, view: View) -> bool:
        """Execute a decision, and return whether to decide again immediately."""
        rollout = self.rollout
        match decision.action:
            case RolloutAction.SWITCH:
                self.switch(self.local_state.target.with_defaults(self.service.running_state))
            case RolloutAction.SWITCH_BACK:
                self.switch(
                    self.local_state.base.with_defaults(self.service.running_state),
                    turn=self.active,
                )
            case RolloutAction.PREPARE:
                assert decision.state is not None
                self._prepare(decision.state)
                return False
            case RolloutAction.CATCH_UP:
                assert rollout is not None
                self.switch(rollout.desired.with_defaults(self.service.running_state), turn=False)
                self.fleet.record_catch_up(self, rollout.desired)
            case (
                RolloutAction.CLOSE
                | RolloutAction.SKIP
                | RolloutAction.ALARM
                | RolloutAction.REORDER
            ):
                assert rollout is not None
                self.write(
                    build_revision(rollout, decision, self.id, self.local_state, view, wall_s=0.0)
                )
            case RolloutAction.HAND_OVER:
                assert rollout is not None
                progress = RolloutProgress(rollout, self.id, self.local_state, view)
                revision = build_handover_revision(
                    progress, decision, self.candidates(), wall_s=0.0
                )
                if revision is None:
                    return False
                self.write(revision)
            case RolloutAction.FOLLOW_UP:
                assert rollout is not None
                common_state = find_common_state(
                    rollout,
                    self.candidates(),
                    [entry.id for entry in rollout.roster if view.has_departed(entry)],
                )
                if common_state is None:
                    self.requests.propose(rollout.desired, why=decision.reason)
                else:
                    self.requests.propose(
                        common_state, why="all run it", despite=True, settled=True
                    )
            case _:
                return False
        return True

    def switch(self, state: RolloutTarget, *, turn: bool = True) -> None:
        self.service.running_state, self.switched = state, turn
        self.service.since = self.fleet.world.now
        self.service.unhealthy_until = min(self.service.unhealthy_until, self.fleet.world.now)
        self.fleet.note(
            self, f"switches to {state.release.release if state.release else None}/{state.config}"
        )

    # --- Documents

    def write(self, rollout: Rollout) -> None:
        """Store and broadcast the next revision of the rollout document."""
        revision = self.rollout.revision_id.revision + 1 if self.rollout is not None else 1
        digest = blake2b(rollout.body(), key=self.id, digest_size=16).digest()
        stored = replace(rollout, revision_id=RevisionId(revision, digest))
        self.fleet.note(
            self,
            f"writes {stored.revision_id} {stored.mode} {stored.result} {stored.id} roster "
            f"{len(stored.roster)}",
        )
        self.fleet.record_write(stored, self)
        self.learn(stored)
        self.fleet.broadcast(self, ("change", stored))

    def candidates(self) -> list[RolloutCandidate]:
        """Return the known members with their last reported state."""
        now, candidates = self.fleet.world.now, []
        for other in self.fleet.hosts.values():
            if other.id not in self.last_contact and other is not self:
                continue
            report = self.reports.get(other.id)
            silent = other is not self and now - self.last_contact.get(other.id, 0.0) >= DEAD_S
            candidates.append(
                RolloutCandidate(
                    id=other.id,
                    name=other.name,
                    zone=other.zone,
                    serving=report.serving if report is not None else True,
                    health=MemberHealth.DEPARTED
                    if self.knows_departure(other.id)
                    else MemberHealth.DEAD
                    if silent
                    else MemberHealth.ALIVE,
                    membership_epoch=self.membership_epoch
                    if other is self
                    else self.epochs.get(other.id, 0),
                    running_state=self.service.running_state
                    if other is self
                    else self.states.get(other.id, self.service.running_state),
                )
            )
        return candidates

    def learn(self, rollout: Rollout) -> None:
        if self.rollout is None or rollout.revision_id > self.rollout.revision_id:
            self.rollout = rollout

    # --- Reports

    def report(self) -> None:
        self.number += 1
        self.report_sequences[self.id] = self.number
        self.reports[self.id] = self.local_state.report
        self.fleet.broadcast(self, ("report", self.id, self.number, self.local_state.report))

    def receive(self, source: Host, message: Any) -> None:
        if not self.up or self.paused or self.departed:
            return
        self.last_contact[source.id] = self.fleet.world.now
        self.stopped_members.discard(source.id)
        self.epochs[source.id] = max(source.membership_epoch, self.epochs.get(source.id, 0))
        self.states[source.id] = source.service.running_state
        match message:
            case ("change", rollout):
                self.learn(rollout)
            case ("report", owner, number, report):
                self.merge_report(owner, number, report)
            case ("next", record):
                self.requests.learn(record)
            case ("alarms", reader, reading):
                self.reading = reader, reading
            case ("goodbye",):
                self.stopped_members.add(source.id)
            case ("gone", owner):
                self.known_departures.add(owner)
            case ("all", rollout, reports, gone, record):
                self.requests.learn(record)
                if rollout is not None:
                    self.learn(rollout)
                self.known_departures |= gone
                for owner, (number, report) in reports.items():
                    self.merge_report(owner, number, report)

    def merge_report(self, owner: bytes, number: int, report: MemberReport) -> None:
        if owner != self.id and number > self.report_sequences.get(owner, 0):
            self.report_sequences[owner], self.reports[owner] = number, report

    def build_sync_message(self) -> Any:
        """Return a message with all records, for a full synchronization."""
        reports = {
            owner: (self.report_sequences[owner], report)
            for owner, report in self.reports.items()
            if owner in self.report_sequences
        }
        return "all", self.rollout, reports, set(self.known_departures), self.requests.record

    # --- Faults

    def crash(self) -> None:
        """Kill the supervisor, and leave its service running."""
        if self.up:
            self.up = False
            self.fleet.note(self, "crashes")

    def shut_down(self) -> None:
        """Stop the supervisor and service as for a reboot. The host stays a member of the ring."""
        if self.up and not self.departed:
            self.up, self.stopped = False, True
            self.service.since = 1e12
            self.fleet.note(self, "is shut down")
            self.fleet.broadcast(self, ("goodbye",))

    def start(self) -> None:
        if not self.up and not self.departed:
            if self.stopped:
                self.stopped, self.service.since = False, self.fleet.world.now
            self.up, self.paused, self.requests.pending_proposal = True, False, None
            own_report = self.reports.get(self.id)
            self.reports = {} if own_report is None else {self.id: own_report}
            self.report_sequences = {} if own_report is None else {self.id: self.number}
            self.last_contact = dict.fromkeys(self.last_contact, self.fleet.world.now)
            self.active_at = self.fleet.world.now
            self.preparation = None
            self.fleet.note(self, "starts again")
            if self.local_state.report.rollout_id:
                self.report()

    def depart(self) -> None:
        self.departed = True
        self.departures += 1
        self.fleet.note(self, "departs")
        self.fleet.announce_departure(self)

    def rejoin(self) -> None:
        """Rejoin the ring, and withdraw from the rollout, which may have moved on."""
        self.departed = False
        self.local_state = mark_withdrawn(self.local_state, "it was out of the ring")
        self.fleet.announce_return(self)

    @property
    def is_unavailable(self) -> bool:
        """Whether the rollout makes this host unavailable, regardless of what it reports.

        Rolling back a service that was already down does not count.
        """
        if self.switched and self.service.serves_since(self.fleet.world.now) is not None:
            self.switched = False
        if self.was_already_down:
            return False
        return self.active or (self.switched and self.should_run and not self.has_withdrawn)

    @property
    def key(self) -> tuple[bytes, int]:
        """The member ID and epoch, which together identify a departure."""
        return self.id, self.membership_epoch

    @property
    def active(self) -> bool:
        return self.local_state.report.step in ACTIVE_STEPS

    @property
    def has_withdrawn(self) -> bool:
        return self.local_state.report.step is RolloutStep.WITHDRAWN


class Fleet:
    """The hosts of a group, and the network between them."""

    def __init__(self, seed: int, members: int, *, policy: Policy, start: RolloutTarget) -> None:
        self.world = World(seed)
        self.policy = policy
        self.behaviors: dict[tuple[Ident | None, int | None], Behavior] = {}
        self.refusals: dict[tuple[str, Ident | None], str] = {}
        self.frozen = ""
        self.leader = ""
        self.alarms: dict[str, Alarm] = {}  # The CloudWatch alarms by name.
        self.cloudwatch_error = ""
        self.depot_up = True
        self.loss, self.delay_s = 0.0, 0.05
        self.sides: dict[str, int] = {}
        self.one_way: set[tuple[str, str]] = set()
        self.hosts: dict[str, Host] = {}
        self.lines: list[str] = []
        self.documents: list[Rollout] = []
        self.newest: Rollout | None = None
        self.checkers: list[Any] = []
        self.catch_ups: list[tuple[Host, RolloutTarget]] = []
        # Each proposal's author, the rollout it replaced, and the reports that the author had.
        self.proposals: list[tuple[str, Rollout, dict[bytes, MemberReport]]] = []
        for number in range(members):
            self.add(f"h{number + 1}", start)
        if policy.alarms:
            self._read_alarms()

    def add(self, name: str, runs: RolloutTarget) -> Host:
        host = self.hosts[name] = Host(self, name, runs=runs)
        for other in self.hosts.values():
            other.last_contact[host.id] = host.last_contact[other.id] = self.world.now
        self.world.after(self.world.rng.random() * TICK_S, self._tick, host)
        self.world.after(self.world.rng.random() * HEARTBEAT_S, self._send_heartbeat, host)
        return host

    def _tick(self, host: Host) -> None:
        host.tick()
        self.world.after(TICK_S * self.world.rng.uniform(0.8, 1.2), self._tick, host)

    def _read_alarms(self) -> None:
        """Let the first running member read the alarms for the group."""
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
        self.world.after(ALARM_POLL_S, self._read_alarms)

    def _send_heartbeat(self, host: Host) -> None:
        """Broadcast a heartbeat, and occasionally synchronize fully with a random member."""
        if host.up and not host.paused and not host.departed:
            self.broadcast(host, ("beat",))
            if self.world.rng.random() < HEARTBEAT_S / SYNC_S:
                other = self.world.rng.choice(list(self.hosts.values()))
                if (
                    not self.is_link_down(host, other)
                    and not self.is_link_down(other, host)
                    and other.up
                    and not other.paused
                ):
                    other.receive(host, host.build_sync_message())
                    host.receive(other, other.build_sync_message())
        self.world.after(HEARTBEAT_S * self.world.rng.uniform(0.8, 1.2), self._send_heartbeat, host)

    def is_link_down(self, one: Host, other: Host) -> bool:
        return (
            one.departed
            or other.departed
            or self.sides.get(one.name, 0) != self.sides.get(other.name, 0)
            or (one.name, other.name) in self.one_way
        )

    def broadcast(self, source: Host, message: Any) -> None:
        for other in self.hosts.values():
            if (
                other is source
                or self.is_link_down(source, other)
                or self.world.rng.random() < self.loss
            ):
                continue
            self.world.after(
                self.world.rng.expovariate(1 / self.delay_s),
                self._deliver,
                source,
                other,
                message,
            )

    def _deliver(self, source: Host, other: Host, message: Any) -> None:
        if not self.is_link_down(source, other):
            other.receive(source, message)

    def announce_departure(self, host: Host) -> None:
        """Let one running member announce that `host` has departed."""
        for other in self.hosts.values():
            if other is not host and other.up and not other.paused:
                other.known_departures.add(host.key)
                self.broadcast(other, ("gone", host.key))
                break

    def announce_return(self, host: Host) -> None:
        host.report()

    # --- For the checkers

    def note(self, host: Host, text: str) -> None:
        self.lines.append(f"{self.world.now:8.2f} {host.name}: {text}")

    def record_write(self, rollout: Rollout, author: Host) -> None:
        if (
            self.newest is not None
            and author.rollout is not None
            and rollout.id != author.rollout.id
        ):
            self.proposals.append((author.name, author.rollout, dict(author.reports)))
        self.documents.append(rollout)
        self.newest = max(self.documents, key=lambda document: document.revision_id)

    def record_catch_up(self, host: Host, state: RolloutTarget) -> None:
        self.catch_ups.append((host, state))

    def check(self, host: Host) -> None:
        for checker in self.checkers:
            checker(host)

    def can_pass_checks(self, state: RolloutTarget) -> bool:
        """Return whether this target can stay healthy long enough to pass the rollout's checks."""
        behaviors = [
            self.behaviors.get(key) for key in ((state.release, None), (None, state.config))
        ]
        return all(
            behavior is None
            or behavior.is_good
            or (
                behavior.failure == "sickens"
                and behavior.after_s * MAX_CLOCK_RATE >= self.policy.min_healthy_s
            )
            for behavior in behaviors
        )

    def run(self, seconds: float) -> None:
        self.world.run(self.world.now + seconds)


def end_faults(fleet: Fleet) -> None:
    """End all faults, and bring back every host that should exist."""
    fleet.loss, fleet.delay_s, fleet.frozen, fleet.depot_up = 0.0, 0.05, "", True
    fleet.sides.clear()
    fleet.one_way.clear()
    departed = {host.key for host in fleet.hosts.values() if host.departed}
    for host in fleet.hosts.values():
        host.paused = False
        # The ring remembers a departure even if all its witnesses have left.
        host.known_departures |= departed
        host.start()
