"""Describe a rollout's state, what it is waiting for, and its history for display.

A rollout moves a service group to a new release or configuration. Its roster lists the members in
update order. Each change to the rollout's shared document is a new revision, which every member
acknowledges in its report. The messages that are built here keep older words in their JSON keys,
such as "change" for a rollout ID and "because" for a reason.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterable, Sequence
from typing import Final

from msgspec import Struct, structs

from steadlib.cli.duration import describe_duration
from steadlib.listing import summarize_names
from supervisor.base.control.progress import RolloutEvent, TrafficSummary
from supervisor.cluster.rollout.core.decide import (
    describe_capacity_shortage,
    find_not_serving,
    find_turn_blocker,
)
from supervisor.cluster.rollout.core.decision import MemberInputs
from supervisor.cluster.rollout.core.document import (
    ROLLBACK_MODES,
    Mode,
    Result,
    Rollout,
    RolloutOutcome,
    RosterEntry,
)
from supervisor.cluster.rollout.core.progress import (
    NO_MEMBER,
    NOT_ACKNOWLEDGED,
    RolloutProgress,
    View,
    is_down_after_revert,
)
from supervisor.cluster.rollout.core.steps import (
    ACTIVE_STEPS,
    LocalState,
    MemberReport,
    RolloutStep,
    RunningState,
)
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.gossip.messages import MemberHealth, MemberId
from supervisor.model.messages.deploy import (
    HostOutcome,
    MemberProgress,
    PastRollout,
    RolloutFailure,
    RolloutState,
)
from supervisor.model.spec.update_policy import TrafficCheck
from supervisor.model.verdict import Level

EXAMPLES_MAX: Final = 3  # The number of hosts or reasons that a summary lists.
# How long a member must be unreachable before it is shown as blocking the rollout.
UNREACHABLE_BLOCKS_S = 15.0
UPDATING_NAMES_MAX: Final = 50  # This keeps the progress events of large batches small.
NOT_ROLLED_BACK: Final = "nothing was rolled back, because no earlier state has been healthy"
RUNNING_STATE_LABELS: Final = {
    RunningState.BASE: "old",
    RunningState.TARGET: "new",
    RunningState.OTHER: "other",
}

ROLLOUT_STATES: Final = tuple(RolloutState)


class RolloutSituation(Struct, frozen=True):
    """A rollout's state, the reason for it, and the host that it waits for, if any."""

    state: RolloutState
    reason: str
    blocking_host: str = ""


def assess_rollout(rollout: Rollout, view: View, stalled_s: float) -> RolloutSituation:
    """Return the state of a rollout as one member sees it.

    `stalled_s` is the time since the rollout last made progress.
    """
    if not rollout.open:
        return RolloutSituation(RolloutState(rollout.result), _describe_result(rollout))
    progress = RolloutProgress(rollout, NO_MEMBER, LocalState(), view)
    state, reason, host = _assess_progress(progress)
    if state == RolloutState.ROLLING_BACK and progress.keeps_failed_target:
        state = RolloutState.ROLLING
    if state in (RolloutState.PAUSED, RolloutState.ROLLED_BACK):
        return RolloutSituation(state, reason, host)
    if not rollout.roster:  # Clients do not wait for a halted rollout.
        return RolloutSituation(RolloutState.HALTED, reason)
    if stalled_s >= rollout.policy.progress_s:
        return RolloutSituation(
            RolloutState.HALTED,
            f"{reason}; no progress for {describe_duration(round(stalled_s))}; "
            "the rollout resumes automatically when the cause is fixed",
            host,
        )
    return RolloutSituation(state, reason, host)


def build_event(rollout: Rollout, view: View, situation: RolloutSituation) -> RolloutEvent:
    """Build a machine-readable event for the situation of an open rollout."""
    progress = RolloutProgress(rollout, NO_MEMBER, LocalState(), view)
    updating = [
        (entry.name, position)
        for position, entry in enumerate(rollout.roster, start=1)
        if progress.step(entry) is RolloutStep.SWITCHING
    ]
    is_finished = progress.is_settled if progress.is_rolling_back else progress.is_finished
    event = RolloutEvent(
        state=situation.state,
        updating=dict(updating[:UPDATING_NAMES_MAX]),
        finished=sum(is_finished(entry) for entry in rollout.roster),
        total=len(rollout.roster),
        traffic=summarize_traffic(rollout, view),
    )
    blocker = next(
        (entry for entry in rollout.roster if entry.name == situation.blocking_host), None
    )
    if blocker is None:
        return event
    report = progress.report(blocker)
    if report is None or blocker.id in view.unreachable_s:
        return structs.replace(
            event,
            host=blocker.name,
            can_skip=view.unreachable_s.get(blocker.id, 0) >= UNREACHABLE_BLOCKS_S,
        )
    return structs.replace(
        event,
        host=blocker.name,
        step=report.step,
        reason=report.reason,
        in_health_check=report.in_health_check_period,
    )


def summarize_traffic(rollout: Rollout, view: View) -> TrafficSummary | None:
    """Add up the members' responses, or return None if there is nothing to say about them."""
    tallies = {
        member: report.traffic
        for member, report in view.reports.items()
        if report.traffic is not None and rollout.is_same_attempt(report)
    }
    # Each member judges the responses of all, but an unreachable one cannot revise its verdict.
    levels = {
        tally.level
        for member, tally in tallies.items()
        if view.health.get(member, MemberHealth.DEAD) <= MemberHealth.SUSPECT
    }
    if not levels or rollout.mode in ROLLBACK_MODES or rollout.base_never_served:
        return None
    level = next((level for level in (Level.FAILED, Level.PASSED) if level in levels), None)
    is_checked = rollout.policy.traffic_check is not TrafficCheck.OFF
    is_in_effect = rollout.result in (Result.OPEN, Result.DONE)
    if level is not Level.FAILED and not (is_checked and is_in_effect):
        return None
    old = [side for tally in tallies.values() for side in (tally.baseline, tally.control)]
    return TrafficSummary(
        level=str(level or Level.UNVERIFIED),
        requests=sum(tally.candidate.requests for tally in tallies.values()),
        errors=sum(tally.candidate.errors for tally in tallies.values()),
        old_requests=sum(side.requests for side in old),
        old_errors=sum(side.errors for side in old),
    )


def find_failure(rollout: Rollout, view: View) -> RolloutFailure | None:
    """Return the command, alarm or first failed member that counts against a rollout."""
    if reason := rollout.forced_rollback_reason or rollout.alarm_reason:
        return RolloutFailure("", reason)
    for entry in rollout.roster:
        report = view.reports.get(entry.id)
        if report is not None and report.failed and rollout.is_same_attempt(report):
            return RolloutFailure(entry.name, report.reason)
    return None


def _describe_result(rollout: Rollout) -> str:
    """Explain how a finished rollout ended, grouping the hosts that failed for the same reason."""
    notable_steps = {
        RolloutStep.FAILED,
        RolloutStep.FAILED_AFTERWARDS,
        RolloutStep.REVERTED,
    }
    if rollout.result is Result.ABORTED:
        notable_steps.add(RolloutStep.WITHDRAWN)
    failed = [
        outcome
        for outcome in rollout.outcomes
        if outcome.reason
        and outcome.step in notable_steps
        and outcome.reason != rollout.alarm_reason
    ]
    parts = [rollout.alarm_reason] if rollout.alarm_reason else []
    hosts_by_reason: dict[str, list[str]] = {}
    # Hosts that have reverted because of another host repeat its reason.
    repeated = {f"failed on {failure.name}: {failure.reason}" for failure in failed}
    for failure in failed:
        if failure.reason not in repeated:
            hosts_by_reason.setdefault(failure.reason, []).append(failure.name)
    for reason, names in list(hosts_by_reason.items())[:EXAMPLES_MAX]:
        parts.append(f"{_abbreviate_names(names)}: {reason}")
    parts += [
        f"{skipped.name} was skipped: {skipped.reason}"
        for skipped in rollout.skipped[:EXAMPLES_MAX]
    ]
    left_out = [outcome for outcome in rollout.outcomes if outcome.step == RolloutStep.WITHDRAWN]
    left_out += [*rollout.skipped[EXAMPLES_MAX:], *rollout.left_out]
    if left_out and rollout.result is Result.DONE:
        parts.append(_describe_left_out(left_out))
    if rollout.unnamed_count:
        parts.append(f"hosts that were left out and are not listed: {rollout.unnamed_count}")
    if rollout.result is Result.ABORTED:
        parts.insert(0, rollout.command_reason)
    if rollout.result is Result.FAILED:
        parts.insert(0, NOT_ROLLED_BACK)
    return "; ".join(filter(None, parts))


def _describe_left_out(outcomes: Iterable[RolloutOutcome]) -> str:
    names_by_reason: dict[str, list[str]] = {}
    for outcome in outcomes:
        names_by_reason.setdefault(outcome.reason, []).append(outcome.name)
    entries = [
        f"{summarize_names(names)} ({reason})" if reason else summarize_names(names)
        for reason, names in names_by_reason.items()
    ]
    return f"left out {_abbreviate_names(entries)}"


def _abbreviate_names(names: Sequence[str]) -> str:
    return ", ".join(names[:EXAMPLES_MAX]) + (" …" if len(names) > EXAMPLES_MAX else "")


def _assess_progress(progress: RolloutProgress) -> tuple[RolloutState, str, str]:
    """Return the state of an open rollout, the reason, and the host that it waits for, if any."""
    rollout = progress.rollout
    unreachable = _find_unreachable(progress)
    if progress.is_rolling_back:
        return _assess_rollback(progress)
    if progress.exceeds_failure_budget:
        return (
            RolloutState.HALTED,
            f"{progress.describe_failure()}; auto-rollback is off",
            progress.failed_members[0].name if progress.failed_members else "",
        )
    if rollout.mode is Mode.PAUSED:
        return RolloutState.PAUSED, rollout.command_reason, ""
    if unreachable is not None:
        return (
            RolloutState.ROLLING if _has_begun(progress) else RolloutState.PREPARING,
            _describe_member(progress, unreachable),
            unreachable.name,
        )
    for entry in rollout.roster:
        if progress.step(entry) in (None, RolloutStep.PREPARING):
            return RolloutState.PREPARING, _describe_member(progress, entry), entry.name
    for entry in rollout.roster:
        if progress.step(entry) in ACTIVE_STEPS:
            return RolloutState.ROLLING, _describe_member(progress, entry), entry.name
    for position, entry in enumerate(rollout.roster):
        if progress.step(entry) is RolloutStep.PREPARED:
            reason, host = _explain_prepared_member(progress, position, entry)
            return RolloutState.ROLLING, f"{entry.name} is waiting: {reason}", host
    reason = "the rollout is finishing" if rollout.roster else "waiting for a host to join"
    return RolloutState.ROLLING, reason, ""


def _assess_rollback(progress: RolloutProgress) -> tuple[RolloutState, str, str]:
    rollout = progress.rollout
    reason = progress.describe_rollback_cause()
    if progress.is_rollback_halted:
        name = next(progress.entries(progress.where(is_down_after_revert))).name
        reason += (
            f"; {name} does not serve with {rollout.base}, so the other hosts are not rolled "
            f"back; next: correct it with stead config apply or stead rollout start, or run "
            f"stead rollout skip {rollout.group} {shlex.quote(name)}"
        )
        return RolloutState.HALTED, reason, name
    active = (member for member in rollout.roster if progress.step(member) in ACTIVE_STEPS)
    unsettled = (member for member in rollout.roster if not progress.is_settled(member))
    blocker = _find_unreachable(progress) or next(active, None) or next(unsettled, None)
    if blocker is None:
        return RolloutState.ROLLING_BACK, reason, ""
    reason += f"; {_describe_member(progress, blocker)}"
    return RolloutState.ROLLING_BACK, reason, blocker.name


def _explain_prepared_member(
    progress: RolloutProgress, position: int, entry: RosterEntry
) -> tuple[str, str]:
    """Return why a prepared member has not begun, and the host that the rollout waits for."""
    report = progress.reports[entry.id]
    inputs = MemberInputs(id=entry.id, local_state=LocalState(), running_state=RolloutTarget())
    reason = find_turn_blocker(progress, position, inputs) or report.reason
    if reason:
        return reason, entry.name
    if report.serving and (shortage := describe_capacity_shortage(progress, entry.id)):
        unavailable = next(progress.entries(find_not_serving(progress, entry.id)))
        return shortage, unavailable.name
    return "next in line", entry.name


def _has_begun(progress: RolloutProgress) -> bool:
    return any(
        progress.step(entry) not in (None, RolloutStep.PREPARING, RolloutStep.PREPARED)
        for entry in progress.rollout.roster
    )


def _find_unreachable(progress: RolloutProgress) -> RosterEntry | None:
    """Return the first unfinished member that has been unreachable for UNREACHABLE_BLOCKS_S."""
    for entry in progress.rollout.roster:
        if (
            not progress.is_finished(entry)
            and progress.view.unreachable_s.get(entry.id, 0.0) >= UNREACHABLE_BLOCKS_S
        ):
            return entry
    return None


def _describe_member(progress: RolloutProgress, entry: RosterEntry) -> str:
    step = progress.step(entry)
    unreachable_s = progress.view.unreachable_s.get(entry.id)
    report = progress.reports.get(entry.id)
    if unreachable_s is not None:
        text = f"{entry.name} {progress.describe_unreachability(entry)}"
        if unreachable_s >= UNREACHABLE_BLOCKS_S:
            command = f"stead rollout skip {progress.rollout.group} {shlex.quote(entry.name)}"
            text += f" ({command} continues without it)"
        return text
    if step is None:
        return f"waiting for {entry.name} to acknowledge"
    if report is not None and report.reason:
        return f"{entry.name} is {step}: {report.reason}"
    return f"{entry.name} is {step}"


def build_member_rows(rollout: Rollout, view: View) -> list[MemberProgress]:
    """Return one status row per member, in update order."""
    progress = RolloutProgress(rollout, NO_MEMBER, LocalState(), view)
    outcomes = {outcome.id: outcome for outcome in rollout.outcomes}
    roster_rows = [
        _build_roster_row(number, entry, progress, outcomes)
        for number, entry in enumerate(rollout.roster, start=1)
    ]
    skipped_rows = [
        _build_row(
            number=0,  # A skipped member has no position in the update order.
            member=outcome,
            step=outcome.step,
            report=None,
            reason=outcome.reason,
            health=view.health.get(outcome.id),
        )
        for outcome in (*rollout.skipped, *rollout.left_out)
    ]
    return roster_rows + skipped_rows


def _build_roster_row(
    number: int,
    entry: RosterEntry,
    progress: RolloutProgress,
    outcomes: dict[MemberId, RolloutOutcome],
) -> MemberProgress:
    """Build the row of the member that is updated as `number`, counting from 1."""
    health = progress.view.health.get(entry.id)
    last_report = progress.view.reports.get(entry.id)
    is_about_this_rollout = (
        last_report is not None and last_report.rollout_id == progress.rollout.id
    )
    current_report = last_report if is_about_this_rollout else None
    if entry.id in outcomes:  # Show the final outcome instead of the current step.
        outcome = outcomes[entry.id]
        return _build_row(number, entry, outcome.step, current_report, outcome.reason, health)
    report = progress.reports.get(entry.id)
    step = progress.step(entry)
    # The member finishes its active step before it acknowledges.
    if step is None and last_report is not None and last_report.step in ACTIVE_STEPS:
        return _build_row(
            number, entry, str(last_report.step), last_report, last_report.reason, health
        )
    if step is None and last_report is not None:
        return _build_row(
            number,
            entry,
            NOT_ACKNOWLEDGED,
            current_report,
            f"still {last_report.step} under revision {last_report.revision_id.revision}",
            health,
        )
    if report is not None and report.reason:
        reason = report.reason
    else:
        reason = _describe_wait(progress, number - 1, entry)
    return _build_row(number, entry, str(step or NOT_ACKNOWLEDGED), report, reason, health)


def _describe_wait(progress: RolloutProgress, position: int, entry: RosterEntry) -> str:
    """Describe what a member is waiting for.

    Return an empty string if it is not waiting or the rollout has ended.
    """
    if not progress.rollout.open:
        return ""
    if silence := progress.describe_unreachability(entry):
        return silence
    if progress.step(entry) is not RolloutStep.PREPARED or progress.is_rolling_back:
        return ""
    reason = find_turn_blocker(
        progress,
        position,
        MemberInputs(id=entry.id, local_state=LocalState(), running_state=RolloutTarget()),
    )
    if not reason and progress.reports[entry.id].serving:
        return describe_capacity_shortage(progress, entry.id)
    return reason


def _build_row(
    number: int,
    member: RosterEntry | RolloutOutcome,
    step: str,
    report: MemberReport | None,
    reason: str,
    health: MemberHealth | None,
) -> MemberProgress:
    is_reachable = health is not None and health <= MemberHealth.SUSPECT
    if is_reachable:
        reachability = "yes"
    elif health is not None:
        reachability = health.name.lower()
    else:
        reachability = "never"
    return MemberProgress(
        position=number or None,
        host=member.name,
        member=member.id.hex(),
        step=step,
        running_description=RUNNING_STATE_LABELS[report.running_state]
        if report is not None
        else "",
        is_serving=report.serving if report is not None and is_reachable else None,
        reachability=reachability,
        reason=reason,
    )


def summarize_steps(steps: Iterable[tuple[str, str]]) -> str:
    """Summarize (name, step) pairs, for example as `7 done, 1 failed (h3)`.

    Only members that need attention are named.
    """
    names: dict[str, list[str]] = {}
    for name, step in steps:
        names.setdefault(step, []).append(name)
    parts = []
    for step, hosts in names.items():
        if step in (RolloutStep.DONE, RolloutStep.REVERTED, RolloutStep.NOT_STARTED):
            parts.append(f"{len(hosts)} {step}")
        else:
            parts.append(f"{len(hosts)} {step} ({_abbreviate_names(hosts)})")
    return ", ".join(parts)


def build_history(
    revisions: Sequence[Rollout], format_time: Callable[[float], str]
) -> list[PastRollout]:
    """Return one row per rollout. Both `revisions` and the result are newest first.

    An open rollout that has a successor is reported as superseded.
    """
    entries: list[PastRollout] = []
    seen: set[str] = set()
    replaced_steps = ""
    for rollout in revisions:
        if rollout.id in seen:
            continue
        seen.add(rollout.id)
        if not rollout.open:
            result = str(rollout.result)
        elif entries:  # A newer rollout exists.
            result = str(Result.SUPERSEDED)
        else:
            result = "open"
        reason = rollout.command_reason if rollout.open else _describe_result(rollout)
        hosts = summarize_steps([(outcome.name, outcome.step) for outcome in rollout.all_outcomes])
        if result == Result.SUPERSEDED:
            reason = f"by the rollout of {entries[-1].to}"
            hosts = replaced_steps
        # Each rollout stores the progress of the rollout that it replaced. That older rollout is
        # the next row, so keep the summary for the next iteration.
        replaced_steps = rollout.replaced_steps_summary
        entries.append(
            PastRollout(
                rollout_id=rollout.id,
                revision=rollout.revision_id.revision,
                result=result,
                to=str(rollout.target),
                from_=str(rollout.base),
                by=rollout.author,
                operator_reason=rollout.proposal_reason,
                at=format_time(rollout.proposed_at) if rollout.proposed_at else "",
                ended=format_time(rollout.ended_at) if rollout.ended_at else "",
                reason=reason,
                members=hosts,
                hosts=[
                    HostOutcome(host=outcome.name, step=outcome.step, reason=outcome.reason)
                    for outcome in rollout.all_outcomes
                ],
            )
        )
    return entries
