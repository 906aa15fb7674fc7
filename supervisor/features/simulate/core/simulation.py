"""Simulate a rollout on a copy of the group, in virtual time.

A rollout moves a service group from its base (the last good state) to a target. Every change to
the rollout's shared document is a new revision, and each member publishes a report on its progress.

Each simulated member runs the production functions `decide` and `apply_decision`. Only the
environment is simulated, namely gossip delays, injected faults, and the time that a service takes
to drain, stop and start (using observed times where available). A run is fully determined by its
seed.

The result shows how the rollout rules behave. It does not predict the service's health. Deployment
windows, freezes and approvals are not simulated, so the rollout starts immediately.

    --inject fails=crash | never-ready | sickens:SECONDS [@HOST]
                                  The target fails, on all hosts or on one.
    --inject silent=HOST          The host is unreachable from the start.
    --inject dies=HOST            The host dies when its update begins.
    --inject slow=HOST:SECONDS    The service takes this long to start on the host.
"""

from __future__ import annotations

import heapq
import re
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from hashlib import blake2b
from random import Random
from typing import Final

from msgspec import Struct, field

from steadlib.errors import FormatError, LimitError
from supervisor.cluster.rollout.core.closing import build_revision
from supervisor.cluster.rollout.core.decide import decide
from supervisor.cluster.rollout.core.decision import MemberInputs, RolloutAction, RolloutDecision
from supervisor.cluster.rollout.core.document import Rollout
from supervisor.cluster.rollout.core.progress import View
from supervisor.cluster.rollout.core.status import assess_rollout
from supervisor.cluster.rollout.core.steps import LocalState, MemberReport, RevisionId, RolloutStep
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.cluster.rollout.core.transitions import apply_decision, refresh_report
from supervisor.features.simulate.messages import RehearsalSummary
from supervisor.gossip.messages import MemberHealth, MemberId

# A rollout that is still open after one day of virtual time is reported as never ending.
SIMULATION_MAX_S: Final = 86_400.0
SIMULATION_EVENTS_MAX: Final = 2_000_000  # One or two minutes of CPU time on one core.
# The work is quadratic, because every member receives every other member's reports.
SIMULATION_MEMBERS_MAX: Final = 256
DECISION_INTERVAL_S: Final = 0.5
GOSSIP_DELAY_S: Final = 0.4  # The propagation delay, which is two or three gossip rounds.
PREPARE_S: Final = (0.5, 3.0)  # The range of times that a member needs to prepare the target.
FAILURE_DETECTION_S: Final = 10.0
STOP_DURATION_S: Final = 0.2
NEVER: Final = 1e12  # A virtual time that no simulation reaches.
CONSECUTIVE_DECISIONS_MAX: Final = 12
# Matches KIND=ARGUMENT with an optional @HOST, such as fails=sickens:30@web-1.
INJECTION_PATTERN: Final = re.compile(
    r"(?P<kind>fails|silent|dies|slow)=(?P<argument>[^@]+)(?:@(?P<host>.+))?"
)


class MemberProfile(Struct, frozen=True, kw_only=True):
    """The current state of a member, as input to the simulation.

    `start_s` is how long its service took to begin serving at its last start. `drain_s` is how
    long the service drains before it stops.
    """

    id: MemberId
    name: str
    running_state: RolloutTarget
    serving: bool = True
    start_s: float = 1.0
    drain_s: float = 1.0


class Injection(Struct, frozen=True):
    """A fault to inject.

    `kind` is `fails`, `silent`, `dies` or `slow`. For `fails`, `failure_mode` is the way in which
    the target fails: `crash`, `never-ready` or `sickens`. An empty `host` means all hosts.
    """

    kind: str
    failure_mode: str
    host: str = ""
    seconds: float = 0.0

    @classmethod
    def parse(cls, text: str) -> Injection:
        match = INJECTION_PATTERN.fullmatch(text)
        if match is None:
            raise _build_injection_error(text)
        kind = match["kind"]
        argument = match["argument"]
        host = match["host"] or ""
        if kind in ("silent", "dies"):
            return cls(kind, failure_mode=argument, host=argument)
        name, _, number = argument.partition(":")
        if kind == "slow":
            return cls(kind, failure_mode="", host=name, seconds=_parse_seconds(number, text))
        if name not in ("crash", "never-ready", "sickens"):
            raise _build_injection_error(text)
        return cls(kind, name, host, _parse_seconds(number, text) if number else 0.0)


def _build_injection_error(text: str) -> FormatError:
    return FormatError(
        f"--inject {text!r}",
        "is not a known fault",
        next="for example fails=crash, fails=sickens:30@HOST, dies=HOST, silent=HOST, slow=HOST:60",
    )


def _parse_seconds(text: str, option_value: str) -> float:
    try:
        seconds = float(text)
    except ValueError:
        raise _build_injection_error(option_value) from None
    if not 0 <= seconds <= SIMULATION_MAX_S:
        raise _build_injection_error(option_value)
    return seconds


class SimulationResult(Struct, frozen=True, kw_only=True):
    """The result of one simulation run.

    `result` is empty if the rollout stalled or was still open after SIMULATION_MAX_S.
    """

    seed: int
    result: str
    duration_s: float
    min_serving: int  # The minimum number of serving members.
    # The maximum number of members that the rollout made unavailable at once.
    peak_unavailable: int
    reason: str
    lines: tuple[str, ...] = ()


class _SimulatedMember(Struct):
    profile: MemberProfile
    running_state: RolloutTarget
    local_state: LocalState = field(default_factory=LocalState)
    step_began_at: float = 0.0  # The time at which the current step began.
    serves_at: float = 0.0  # The time at which the service begins serving.
    ready_at: float | None = None
    is_unreachable: bool = False
    is_dead: bool = False


class Simulation:
    """One simulation run."""

    def __init__(
        self,
        rollout: Rollout,
        profiles: Sequence[MemberProfile],
        injections: Iterable[Injection],
        seed: int,
    ) -> None:
        self.rollout = replace(rollout, revision_id=RevisionId(1, bytes(16)))  # The first revision.
        self.random_source = Random(seed)  # noqa: S311  The seed must determine the run.
        self.seed = seed
        self.injections = list(injections)
        self.members = {
            profile.id: _SimulatedMember(profile, profile.running_state) for profile in profiles
        }
        self.now = self.last_progress_at = 0.0
        self.reports_seen: dict[MemberId, dict[MemberId, MemberReport]] = {
            profile.id: {} for profile in profiles
        }
        # The newest revision that each member has received.
        self.revision_by_member: dict[MemberId, Rollout] = {
            profile.id: self.rollout for profile in profiles
        }
        self.newest_revision = self.rollout
        self.event_queue: list[tuple[float, int, Callable[[], None]]] = []
        # A sequence number that orders the events scheduled for the same time.
        self.event_sequence = 0
        self.min_serving = len(profiles)
        self.peak_unavailable = 0
        self.lines: list[str] = []
        for member in self.members.values():
            member.is_unreachable = self._has_fault("silent", member)
            member.serves_at = 0.0 if member.profile.serving else NEVER
            self._schedule(
                self.random_source.random() * DECISION_INTERVAL_S,
                lambda actor=member: self._decide(actor),  # type: ignore[misc]
            )

    def run(self) -> SimulationResult:
        events = 0
        policy = self.rollout.policy
        # Wait comfortably longer than any of the policy's timers before giving up.
        stall_limit_s = 60 + 1.5 * max(
            policy.progress_s, policy.deadline_s, policy.min_healthy_s, policy.absent.after_s or 0.0
        )
        while (
            self.event_queue
            and self.newest_revision.open
            and self.now < SIMULATION_MAX_S
            and events < SIMULATION_EVENTS_MAX
        ):
            if self.now - self.last_progress_at > stall_limit_s:
                break  # The rollout has stalled.
            self.now, _, call = heapq.heappop(self.event_queue)
            call()
            events += 1
        result = str(self.newest_revision.result)
        first_member = next(iter(self.members))
        stalled_s = 0.0 if result else self.newest_revision.policy.progress_s
        status = assess_rollout(self.newest_revision, self._build_view(first_member), stalled_s)
        return SimulationResult(
            seed=self.seed,
            result=result,
            duration_s=self.now,
            min_serving=self.min_serving,
            peak_unavailable=self.peak_unavailable,
            reason=status.reason,
            lines=tuple(self.lines),
        )

    def _schedule(self, delay_s: float, call: Callable[[], None]) -> None:
        self.event_sequence += 1
        heapq.heappush(self.event_queue, (self.now + delay_s, self.event_sequence, call))

    def _has_fault(self, kind: str, member: _SimulatedMember) -> bool:
        return any(
            injection.kind == kind and injection.host == member.profile.name
            for injection in self.injections
        )

    # The simulated environment

    def _find_target_fault(self, member: _SimulatedMember) -> Injection | None:
        """Return the injected failure that affects a member while it runs the target."""
        if not self.rollout.target.matches(member.running_state) or self.rollout.base.matches(
            member.running_state
        ):
            return None
        return next(
            (
                injection
                for injection in self.injections
                if injection.kind == "fails" and injection.host in ("", member.profile.name)
            ),
            None,
        )

    def _serves_since(self, member: _SimulatedMember) -> float | None:
        fault = self._find_target_fault(member)
        if member.is_dead or self.now < member.serves_at:
            return None
        if fault is not None and (
            fault.failure_mode in ("crash", "never-ready")
            or self.now >= member.serves_at + fault.seconds
        ):
            return None
        return member.serves_at

    def _describe_failure(self, member: _SimulatedMember) -> str:
        fault = self._find_target_fault(member)
        if fault is None or self.now < member.serves_at or fault.failure_mode == "never-ready":
            return ""
        if fault.failure_mode == "crash":
            return "the service crashed (injected)"
        if self.now >= member.serves_at + fault.seconds:
            return "the service is unhealthy (injected)"
        return ""

    def _switch(self, member: _SimulatedMember, state: RolloutTarget) -> None:
        start_duration_s = member.profile.start_s
        for injection in self.injections:
            if injection.kind == "slow" and injection.host == member.profile.name:
                start_duration_s = injection.seconds
                break
        start_duration_s *= self.random_source.uniform(0.9, 1.3)
        member.running_state = state
        member.serves_at = self.now + member.profile.drain_s + STOP_DURATION_S + start_duration_s

    # Driving the production logic

    def _build_inputs(self, member: _SimulatedMember, rollout: Rollout) -> MemberInputs:
        serving_since = self._serves_since(member)
        if member.ready_at is None:
            member.ready_at = self.now + self.random_source.uniform(*PREPARE_S)
        return MemberInputs(
            id=member.profile.id,
            local_state=member.local_state,
            running_state=member.running_state,
            serving=serving_since is not None,
            served_s=0.0
            if serving_since is None
            else self.now - max(serving_since, member.step_began_at),
            active_s=self.now - member.step_began_at,
            failure_reason=self._describe_failure(member),
            requested_preparation=rollout.target,
            is_preparation_done=self.now >= member.ready_at,
        )

    def _build_view(self, me: MemberId) -> View:
        health = {}
        unreachable_s = {}
        for other in self.members.values():
            other_id = other.profile.id
            is_unreachable = other.is_dead or other.is_unreachable
            if is_unreachable and other_id != me and self.now > FAILURE_DETECTION_S:
                health[other_id] = MemberHealth.DEAD
                unreachable_s[other_id] = self.now
            else:
                health[other_id] = MemberHealth.ALIVE
        return View(reports=dict(self.reports_seen[me]), health=health, unreachable_s=unreachable_s)

    def _decide(self, member: _SimulatedMember) -> None:
        if member.is_dead or member.is_unreachable:
            return
        for _ in range(CONSECUTIVE_DECISIONS_MAX):
            rollout = self.revision_by_member[member.profile.id]
            inputs = self._build_inputs(member, rollout)
            view = self._build_view(member.profile.id)
            decision = decide(rollout, inputs, view)
            new_state = apply_decision(decision, rollout, inputs)
            if new_state is not None:
                self._apply_state(member, new_state)
            elif not self._execute(member, decision, rollout, view):
                break
        member.local_state = refresh_report(
            member.local_state,
            self._build_inputs(member, self.revision_by_member[member.profile.id]),
            self.revision_by_member[member.profile.id],
        )
        self._publish_report(member)
        self._update_availability()
        self._schedule(
            DECISION_INTERVAL_S * self.random_source.uniform(0.8, 1.2), lambda: self._decide(member)
        )

    def _apply_state(self, member: _SimulatedMember, new: LocalState) -> None:
        if new.report.step is not member.local_state.report.step:
            member.step_began_at = self.now
            if new.report.step not in (RolloutStep.PREPARING, RolloutStep.PREPARED):
                self.lines.append(
                    f"{self.now:7.1f}  {member.profile.name}: {new.report.step}: "
                    f"{new.report.reason}"
                )
        member.local_state = new
        self.last_progress_at = self.now
        self._publish_report(member)
        if new.report.step is RolloutStep.SWITCHING and self._has_fault("dies", member):
            member.is_dead = True

    def _execute(
        self, member: _SimulatedMember, decision: RolloutDecision, rollout: Rollout, view: View
    ) -> bool:
        """Carry out an action that is not a step, and return whether to decide again now."""
        if member.is_dead:
            return False
        match decision.action:
            case RolloutAction.SWITCH:
                self._switch(member, member.local_state.target.with_defaults(member.running_state))
            case RolloutAction.SWITCH_BACK:
                self._switch(member, member.local_state.base.with_defaults(member.running_state))
            case (
                RolloutAction.CLOSE
                | RolloutAction.SKIP
                | RolloutAction.ALARM
                | RolloutAction.REORDER
            ):
                revision = build_revision(
                    rollout, decision, member.profile.id, member.local_state, view, wall_s=self.now
                )
                self._write(member, revision)
            case _:
                return False
        return True

    def _write(self, member: _SimulatedMember, rollout: Rollout) -> None:
        digest = blake2b(rollout.body(), key=member.profile.id, digest_size=16).digest()
        written = replace(rollout, revision_id=RevisionId(rollout.revision_id.revision + 1, digest))
        self.last_progress_at = self.now
        self.newest_revision = max(
            self.newest_revision, written, key=lambda revision: revision.revision_id
        )
        self.revision_by_member[member.profile.id] = written
        if written.command_reason and written.open:
            self.lines.append(f"{self.now:7.1f}  {member.profile.name}: {written.command_reason}")
        for other in self.members:
            self._schedule(
                GOSSIP_DELAY_S * self.random_source.uniform(0.5, 1.5),
                lambda other=other: self._receive_revision(other, written),  # type: ignore[misc]
            )

    def _receive_revision(self, other: MemberId, rollout: Rollout) -> None:
        if rollout.revision_id > self.revision_by_member[other].revision_id:
            self.revision_by_member[other] = rollout

    def _publish_report(self, member: _SimulatedMember) -> None:
        report = member.local_state.report
        me = member.profile.id
        if self.reports_seen[me].get(me) == report:
            return
        self.reports_seen[me][me] = report
        for other in self.members:
            if other != me:
                self._schedule(
                    GOSSIP_DELAY_S * self.random_source.uniform(0.5, 1.5),
                    lambda other=other: self._receive_report(other, me),  # type: ignore[misc]
                )

    def _receive_report(self, other: MemberId, owner: MemberId) -> None:
        self.reports_seen[other][owner] = self.reports_seen[owner][owner]

    def _update_availability(self) -> None:
        serving = sum(self._serves_since(member) is not None for member in self.members.values())
        self.min_serving = min(self.min_serving, serving)
        unavailable = sum(
            member.local_state.report.step
            in (RolloutStep.SWITCHING, RolloutStep.FAILING, RolloutStep.REVERTING)
            for member in self.members.values()
        )
        self.peak_unavailable = max(self.peak_unavailable, unavailable)


def simulate_rollout(
    rollout: Rollout,
    profiles: Sequence[MemberProfile],
    injections: Iterable[Injection],
    seeds: Iterable[int],
) -> list[SimulationResult]:
    """Run one simulation per seed. Raise LimitError if there are too many members."""
    if len(profiles) > SIMULATION_MEMBERS_MAX:
        cause = (
            f"has {len(profiles):,} members, but a simulation supports at most "
            f"{SIMULATION_MEMBERS_MAX}"
        )
        target = ""
        if rollout.target.release is not None:
            target += f" --release {rollout.target.release}"
        if rollout.target.config not in (None, rollout.base.config):
            target += f" --config {rollout.target.config}"
        hint = (
            f"to start a real rollout with one canary: stead rollout start {rollout.group}{target} "
            "--canary 1"
        )
        raise LimitError(f"group {rollout.group}", cause, next=hint)
    faults = list(injections)
    names = {profile.name for profile in profiles}
    for fault in faults:
        if fault.host and fault.host not in names:
            raise FormatError(
                f"--inject {fault.kind}",
                f"{fault.host} is not part of the rollout; hosts: {', '.join(sorted(names))}",
            )
    return [Simulation(rollout, profiles, faults, seed).run() for seed in seeds]


def summarize_runs(rollout: Rollout, runs: Sequence[SimulationResult]) -> RehearsalSummary:
    """Summarize all runs for the user."""
    results = sorted({run.result or "does not end by itself" for run in runs})
    # The worst run is one that never ends, or else has the fewest serving members or takes longest.
    worst = min(runs, key=lambda run: (bool(run.result), run.min_serving, -run.duration_s))
    durations = [run.duration_s for run in runs if run.result]
    return RehearsalSummary(
        group=str(rollout.group),
        to=str(rollout.target),
        from_=str(rollout.base),
        policy=rollout.policy.describe(),
        members=len(rollout.roster),
        results=results,
        has_stuck_run=any(not run.result for run in runs),
        duration_range_s=[round(min(durations), 1), round(max(durations), 1)]
        if durations
        else None,
        lowest_serving=min(run.min_serving for run in runs),
        most_unavailable=max(run.peak_unavailable for run in runs),
        runs=len(runs),
        seed=worst.seed,
        reason=worst.reason,
        worst_run_log=list(worst.lines),
    )
