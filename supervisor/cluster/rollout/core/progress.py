"""Compute a rollout's progress from one member's point of view.

The progress covers each member's step, which members are unreachable, and whether the rollout is
rolling back. decide.py acts on it.

A rollout moves the members in its roster from the base (the last good state) to the target. A
member's update is called its turn. Sets of members are bit sets of their roster positions.

Queries over the roster are written as predicates on a single member, which `where` evaluates for
every member. A predicate may depend only on the revision and on what was observed about that
member. A new view therefore re-evaluates only the members that have changed.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from typing import Final

from steadlib.cli.duration import describe_duration
from supervisor.cluster.rollout.core.alarms import RolloutAlarmReading
from supervisor.cluster.rollout.core.document import ROLLBACK_MODES, Rollout, RosterEntry
from supervisor.cluster.rollout.core.positions import (
    PositionIndex,
    PositionSet,
    first_position,
    iter_positions,
    only_position,
    positions_before,
)
from supervisor.cluster.rollout.core.steps import (
    AT_REST_STEPS,
    ROLLBACK_STEPS,
    LocalState,
    MemberReport,
    RolloutStep,
    RunningState,
)
from supervisor.gossip.messages import MemberHealth, MemberId

# The step shown for a member that has not reported on this revision.
NOT_ACKNOWLEDGED: Final = "not acknowledged"
# The observer's ID for a view from outside the roster, in which no report counts as its own.
NO_MEMBER: Final[MemberId] = b""


@dataclass(frozen=True, slots=True, kw_only=True)
class View:
    """The local member's observations of the other members.

    - `unreachable_s` is how long each member has been unreachable.
    - `generation` is the generation of each member's newest record, including a departure record.
    - `stopped_supervisors` holds the members that were stopped but have not left the ring.
    - `at_risk` holds the members whose hosts may be terminated soon.
    - `alarm_reading` is the latest reading of the rollout's alarms.
    """

    reports: Mapping[MemberId, MemberReport] = field(default_factory=dict)
    health: Mapping[MemberId, MemberHealth] = field(default_factory=dict)
    unreachable_s: Mapping[MemberId, float] = field(default_factory=dict)
    generation: Mapping[MemberId, int] = field(default_factory=dict)
    stopped_supervisors: frozenset[MemberId] = frozenset()
    at_risk: frozenset[MemberId] = frozenset()
    alarm_reading: RolloutAlarmReading | None = None
    _indexes: dict[int, tuple[Rollout, PositionIndex]] = field(
        default_factory=dict, init=False, repr=False, compare=False
    )

    def index_of(self, rollout: Rollout) -> PositionIndex:
        """Return the cached predicate results for this revision's roster."""
        # Key by identity, because comparing rollouts would scan their rosters.
        if id(rollout) not in self._indexes:
            self._indexes[id(rollout)] = rollout, PositionIndex(len(rollout.roster))
        _, index = self._indexes[id(rollout)]
        return index

    def with_cache_from(self, earlier: View, rollout: Rollout, changed: Iterable[MemberId]) -> View:
        """Reuse the cached results of an earlier view, and return this view.

        The views may differ only in the `changed` members, times and alarms.
        """
        positions = sum({only_position(rollout.position_of(member)) for member in changed})
        self._indexes[id(rollout)] = rollout, earlier.index_of(rollout).with_stale(positions)
        return self

    def has_departed(self, entry: RosterEntry) -> bool:
        """Return whether the member has left the ring since the rollout was proposed."""
        if self.health.get(entry.id) is not MemberHealth.DEPARTED:
            return False
        generation = self.generation.get(entry.id, entry.membership_epoch)
        return generation >= entry.membership_epoch


class RolloutProgress:
    """The state of one revision's roster as seen by one member, including itself.

    `rollout` is the revision of the rollout, and `me` is the ID of the observing member.
    """

    def __init__(self, rollout: Rollout, me: MemberId, local_state: LocalState, view: View) -> None:
        self.rollout = rollout
        self.view = view
        self._member_id = me
        self._own_report = local_state.report
        self.all_positions = positions_before(len(rollout.roster))
        self._matches: dict[Predicate, PositionSet] = {}

    # Queries about all members

    def where(self, predicate: Predicate) -> PositionSet:
        """Return the positions of the members that match a predicate."""
        if (matches := self._matches.get(predicate)) is None:
            index = self.view.index_of(self.rollout)
            roster = self.rollout.roster
            own_position = only_position(self.rollout.position_of(self._member_id))
            matches = self._matches[predicate] = index.where(
                predicate, lambda position: predicate(self, roster[position]), own_position
            )
        return matches

    def where_not(self, predicate: Predicate) -> PositionSet:
        return self.all_positions & ~self.where(predicate)

    def without(self, member: MemberId, positions: PositionSet) -> PositionSet:
        return positions & ~only_position(self.rollout.position_of(member))

    def entries(self, positions: PositionSet) -> Iterator[RosterEntry]:
        return (self.rollout.roster[position] for position in iter_positions(positions))

    def first_entry(self, positions: PositionSet) -> RosterEntry | None:
        return self.rollout.roster[first_position(positions)] if positions else None

    @cached_property
    def reports(self) -> dict[MemberId, MemberReport]:
        """The reports that apply to this revision."""
        return {
            entry.id: report
            for entry in self.rollout.roster
            if (report := self.report(entry)) is not None
        }

    # Queries about one member

    def last_report(self, entry: RosterEntry) -> MemberReport | None:
        return self._own_report if entry.id == self._member_id else self.view.reports.get(entry.id)

    def report(self, entry: RosterEntry) -> MemberReport | None:
        """Return the member's report if it applies to this revision."""
        report = self.last_report(entry)
        if report is None or report.revision_id == self.rollout.revision_id:
            return report
        # A withdrawal applies to all later revisions of the same attempt.
        if report.step is RolloutStep.WITHDRAWN and self.rollout.is_same_attempt(report):
            return report
        return None

    def has_departed(self, entry: RosterEntry) -> bool:
        return entry.id != self._member_id and self.view.has_departed(entry)

    def step(self, entry: RosterEntry) -> RolloutStep | None:
        """Return the member's step, or None if it has not acknowledged this revision.

        In that case, the member may still be active under an older revision.
        """
        if self.has_departed(entry):
            return RolloutStep.WITHDRAWN
        report = self.report(entry)
        return report.step if report is not None else None

    def is_settled(self, entry: RosterEntry) -> bool:
        """Return whether the member has finished rolling back.

        If the target equals the base, a failed member has nothing to roll back to.
        """
        if self.has_departed(entry):
            return True
        report = self.report(entry)
        if report is None:
            return False
        if report.is_settled:
            return True
        return report.step is RolloutStep.FAILED and self.rollout.target == self.rollout.base

    def is_at_rest(self, entry: RosterEntry) -> bool:
        """Return whether the member has finished or given up its turn."""
        return self.step(entry) in AT_REST_STEPS

    # Queries about the whole rollout

    @property
    def failed_members(self) -> list[RosterEntry]:
        return [*self.entries(self.where(has_failed))]

    @property
    def exceeds_failure_budget(self) -> bool:
        failed = self.where(has_failed)
        is_final = bool(failed) and not self.where_not(RolloutProgress.is_at_rest)
        return self._exceeds_budget(failed, is_final=is_final)

    def _exceeds_budget(self, failed: PositionSet, *, is_final: bool) -> bool:
        """Return whether the failures are too many. `is_final` means that no turn can follow.

        The budget covers no failure if the target has succeeded on no member.
        """
        if failed and is_final and not self.where(is_done_in_attempt):
            return True
        failure_count = failed.bit_count()
        if self.rollout.alarm_reason:
            failure_count += 1
        return failure_count > self.rollout.policy.failure_budget

    @property
    def are_failures_inherited(self) -> bool:
        """Whether all failures come from changes inherited from a replaced rollout."""
        return bool(self.failed_members) and all(
            self.reports[entry.id].is_failure_inherited for entry in self.failed_members
        )

    @property
    def is_rolling_back(self) -> bool:
        """Whether the rollout is rolling back.

        Once one member sees this, all members will, because reports of failures and stops stay
        published.
        """
        if self.rollout.forced_rollback_reason or self.where(has_stopped_for_rollback):
            return True
        return self.exceeds_failure_budget and self.rollout.policy.auto_rollback

    @property
    def has_no_healthy_base(self) -> bool:
        """Whether all members report that the base has never been healthy.

        An explicit abort still returns to the base.
        """
        rollout = self.rollout
        if rollout.base_proven or rollout.skipped or rollout.mode in ROLLBACK_MODES:
            return False
        return not self.where_not(has_never_served)

    @property
    def keeps_failed_target(self) -> bool:
        """Whether members stay on a failed target because there is nothing to roll back to."""
        return (
            (self.is_rolling_back or self.exceeds_failure_budget)
            and self.has_no_healthy_base
            and bool(self.where(has_target))
        )

    @property
    def is_attempt_rolling_back(self) -> bool:
        """Whether the rollout is rolling back, counting reports on earlier revisions.

        Unlike `is_rolling_back`, this stays true while members have yet to acknowledge a new
        revision of the same attempt.
        """
        return self.is_rolling_back or bool(self.where(has_seen_rollback))

    @property
    def is_rollback_halted(self) -> bool:
        """Whether the base has failed on so many members that no serving one may revert."""
        is_unfinished = bool(self.where_not(RolloutProgress.is_settled))
        return (
            is_unfinished and self.where(is_down_after_revert).bit_count() >= self.max_unavailable
        )

    @property
    def must_close_as_rollback(self) -> bool:
        """Whether a rollout that has no members left has failed and must not be handed over.

        Reports on earlier revisions count, because lost members cannot acknowledge a new one.
        """
        return self.is_attempt_rolling_back or self._exceeds_budget(
            self.where(has_failed_in_attempt), is_final=True
        )

    @property
    def all_done(self) -> bool:
        """Whether the rollout has succeeded and only needs to be closed."""
        return (
            not self.is_rolling_back
            and not self.exceeds_failure_budget
            and not self.where_not(RolloutProgress.is_at_rest)
        )

    def steps(self) -> list[tuple[str, str]]:
        """Return the name and step of each member."""
        return [
            (entry.name, str(self.step(entry) or NOT_ACKNOWLEDGED)) for entry in self.rollout.roster
        ]

    @property
    def max_unavailable(self) -> int:
        """The number of members that the rollout may make unavailable."""
        return self.rollout.policy.max_unavailable.count_for_group(len(self.rollout.roster))

    def is_reachable(self, entry: RosterEntry) -> bool:
        """Return whether the ring considers the member alive."""
        return self.view.health.get(entry.id) in (MemberHealth.ALIVE, MemberHealth.SUSPECT)

    def describe_unreachability(self, entry: RosterEntry) -> str:
        """Describe how long the member has been unreachable, or return "" if it is reachable."""
        unreachable_s = self.view.unreachable_s.get(entry.id)
        if unreachable_s is None:
            return ""
        duration = describe_duration(round(unreachable_s))
        if entry.id in self.view.stopped_supervisors:
            return f"was stopped {duration} ago"
        return f"has been unreachable for {duration}"

    def is_serving(self, entry: RosterEntry) -> bool:
        """Return whether the member counts as handling its share of the load.

        Failed members count as serving, because the failure budget already accounts for them.
        """
        report = self.report(entry)
        if report is None or self.has_departed(entry):
            return True
        if report.step is RolloutStep.WITHDRAWN or report.failed:
            return True
        return report.serving and self.is_reachable(entry)

    def is_finished(self, entry: RosterEntry) -> bool:
        """Return whether the other members no longer need to wait for this member."""
        if self.is_rolling_back:
            return self.is_settled(entry)
        return self.is_at_rest(entry) and self.is_serving(entry)

    @property
    def blocked_positions(self) -> PositionSet:
        """The members that run the base and will never begin their turn.

        They would have to wait for a member that stopped before its own turn. Members in another
        state are excluded, because they must still roll back. In an overlapping rollout, any member
        may have skipped its turn.
        """
        if self.rollout.target == self.rollout.base or self.rollout.is_overlapping:
            return 0
        stopped = self.where(has_stopped_with_base)
        if not stopped:
            return 0
        first_blocked = first_position(stopped) + self.max_unavailable
        return self.where(waits_with_base) & ~positions_before(first_blocked)

    def describe_rollback_cause(self) -> str:
        if reason := self.rollout.forced_rollback_reason or self.describe_failure():
            return reason
        reporters = self.where(has_stopped_for_rollback) or self.where(has_seen_rollback)
        return f"{next(self.entries(reporters)).name} reported a rollback"

    def describe_failure(self) -> str:
        """Describe the first failure or the alarm, or return "" if there is neither."""
        entry = self.first_entry(self.where(has_failed) or self.where(has_failed_in_attempt))
        if entry is not None:
            report = self.last_report(entry)
            if report is not None:
                return f"failed on {entry.name}: {report.reason}"
        return self.rollout.alarm_reason

    @property
    def first_turn_at(self) -> float:
        """The Unix time at which the first turn began, or 0 if none has."""
        return min(
            (report.turn_began_at for report in self.reports.values() if report.turn_began_at),
            default=0.0,
        )


# Predicates for `where`

Predicate = Callable[[RolloutProgress, RosterEntry], bool]


def is_unprepared(progress: RolloutProgress, entry: RosterEntry) -> bool:
    return progress.step(entry) in (None, RolloutStep.PREPARING)


def is_prepared(progress: RolloutProgress, entry: RosterEntry) -> bool:
    return progress.step(entry) is RolloutStep.PREPARED


def is_switching(progress: RolloutProgress, entry: RosterEntry) -> bool:
    return progress.step(entry) is RolloutStep.SWITCHING and progress.is_reachable(entry)


def is_initialized(progress: RolloutProgress, entry: RosterEntry) -> bool:
    """Return whether the target's init and release hooks have succeeded on the member."""
    if (report := progress.report(entry)) is None:
        return False
    return report.step is RolloutStep.DONE or (
        report.step is RolloutStep.SWITCHING and report.initialized
    )


def is_at_risk(progress: RolloutProgress, entry: RosterEntry) -> bool:
    return entry.id in progress.view.at_risk


def has_withdrawn(progress: RolloutProgress, entry: RosterEntry) -> bool:
    return progress.step(entry) is RolloutStep.WITHDRAWN


def has_failed(progress: RolloutProgress, entry: RosterEntry) -> bool:
    return (report := progress.report(entry)) is not None and report.failed


def has_failed_in_attempt(progress: RolloutProgress, entry: RosterEntry) -> bool:
    """Return whether the member has failed in this attempt, under any revision."""
    report = progress.last_report(entry)
    return report is not None and report.failed and progress.rollout.is_same_attempt(report)


def is_done_in_attempt(progress: RolloutProgress, entry: RosterEntry) -> bool:
    """Return whether the member's turn has succeeded in this attempt, under any revision."""
    return (
        (report := progress.last_report(entry)) is not None
        and report.step is RolloutStep.DONE
        and progress.rollout.is_same_attempt(report)
    )


def has_never_served(progress: RolloutProgress, entry: RosterEntry) -> bool:
    """Return whether the member reports that its service has never been healthy.

    A report on an earlier revision of this rollout also counts, because a member publishes no newer
    one during its turn.
    """
    report = progress.last_report(entry)
    return report is not None and report.rollout_id == progress.rollout.id and report.never_served


def can_verify_target(progress: RolloutProgress, entry: RosterEntry) -> bool:
    """Return whether the member takes part in this rollout and has been healthy before it."""
    report = progress.last_report(entry)
    return (
        report is not None
        and report.rollout_id == progress.rollout.id
        and not report.never_served
        and not has_withdrawn(progress, entry)
    )


def was_failing(progress: RolloutProgress, entry: RosterEntry) -> bool:
    """Return whether the member was already failing when the rollout reached it."""
    return (report := progress.last_report(entry)) is not None and report.fails_with_base


def reports_serving(progress: RolloutProgress, entry: RosterEntry) -> bool:
    report = progress.report(entry)
    return report is not None and report.serving and not progress.has_departed(entry)


def is_down_after_revert(progress: RolloutProgress, entry: RosterEntry) -> bool:
    """Return whether the rollback, and no failure of its own, has left the member unavailable."""
    return (
        (report := progress.report(entry)) is not None
        and report.step is RolloutStep.REVERTED
        and progress.is_reachable(entry)
        and not (report.serving or report.failed or report.never_served or report.fails_with_base)
    )


def has_target(progress: RolloutProgress, entry: RosterEntry) -> bool:
    return (
        report := progress.report(entry)
    ) is not None and report.running_state is RunningState.TARGET


def has_stopped_for_rollback(progress: RolloutProgress, entry: RosterEntry) -> bool:
    """Return whether the member has stopped moving forward because of a rollback."""
    return (report := progress.report(entry)) is not None and report.step in ROLLBACK_STEPS


def has_seen_rollback(progress: RolloutProgress, entry: RosterEntry) -> bool:
    """Return whether the member knows of this attempt's rollback, under any revision."""
    return (
        (report := progress.view.reports.get(entry.id)) is not None
        and report.step in ROLLBACK_STEPS
        and progress.rollout.is_same_attempt(report)
    )


def has_stopped_with_base(progress: RolloutProgress, entry: RosterEntry) -> bool:
    return (
        (report := progress.report(entry)) is not None
        and report.step is RolloutStep.NOT_STARTED
        and report.running_state is RunningState.BASE
    )


def waits_with_base(progress: RolloutProgress, entry: RosterEntry) -> bool:
    report = progress.report(entry)
    return (
        report is not None
        and report.step in (RolloutStep.PREPARING, RolloutStep.PREPARED)
        and report.running_state is RunningState.BASE
    )
