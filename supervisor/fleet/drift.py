"""List everything that keeps the fleet from matching its declaration.

`stead fleet status`, the dashboard, the plan of `stead apply` and its wait all use this list. Each
entry is a *finding*, such as `web.default: waiting for other groups to change`, of the kind QUEUED.

    QUEUED, PENDING   The hosts are waiting for their turn, or are working on it.
    UNDOING           A rollback is under way.
    UNDONE            The declared state was rolled back, and is not tried again by itself.
    BLOCKED           The hosts probably need the operator, as when a rollout is paused.
    FAILED            A service does not start, or too many members of a rollout have failed.
    MANUAL            An operator has changed something by hand.
    NOTICE            This only informs.

There are findings about hosts, electorates (the hosts that elect a group's leader), concurrent
applies, and these:

- A *change* applies one edit of the file, with a step for each affected group. If a step fails,
  the groups return to their earlier states, and the change holds them and its removals until the
  file changes.
- A group without an unfinished step may have been rolled back, or changed by hand.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from supervisor.api.commands.deploy_view import get_situation
from supervisor.cluster.rollout.core.document import Mode, Rollout
from supervisor.cluster.rollout.core.fleet_mark import StepState
from supervisor.cluster.rollout.core.status import UNREACHABLE_BLOCKS_S
from supervisor.cluster.rollout.core.steps import ACTIVE_STEPS, RolloutStep
from supervisor.fleet import electors
from supervisor.fleet.core import apply_outcome, host_reports
from supervisor.fleet.core.apply_outcome import Finding, Kind
from supervisor.fleet.core.change import ChangeProgress, GroupStep, StepAction, StepProgress
from supervisor.fleet.core.group_comparison import Standing
from supervisor.fleet.core.owners import describe_owner
from supervisor.fleet.core.start_verdict import Start, judge_start
from supervisor.fleet.fleet_view import FleetView
from supervisor.fleet.secrets.certificate_authority import examine_switch
from supervisor.fleet.service_observer import is_about_to_change
from supervisor.fleet.service_replacements import is_data_returning
from supervisor.gossip.concurrency.conflicts import list_open_conflicts
from supervisor.model.lock.scopes import get_declaration_key
from supervisor.model.messages.deploy import RolloutState
from supervisor.model.spec.spec import ServiceGroup

RETRY_HINT: Final = "correct the file and apply it, or repeat the command with --retry"


def list_findings(view: FleetView) -> list[Finding]:
    """Return all findings, most important first."""
    host_findings = apply_outcome.list_findings(view.declaration, view.list_concerned_hosts())
    stuck, queued = _list_stuck_services(view), _list_queued_services(view)
    latecomers = _list_latecomers(view)

    def reconsider(finding: Finding) -> Finding:
        """Correct the kind of a host's finding with what is known about the group's step."""
        if finding.kind is Kind.PENDING and finding.service in stuck:
            return replace(finding, kind=Kind.FAILED)
        # In a locked ring, a host shows its permit only once it has loaded the service. While the
        # group awaits its turn, a missing permit is therefore no reason to call the operator.
        if finding.service in queued and finding.next_step == host_reports.NO_PERMIT.next_step:
            return replace(finding, kind=Kind.QUEUED)
        is_obstacle = finding.kind in (Kind.FAILED, Kind.BLOCKED)
        if is_obstacle and (finding.host, finding.service) in latecomers:
            return replace(finding, kind=Kind.QUEUED)
        return finding

    other_findings = [*list_group_findings(view), *electors.list_differences(view)]
    return sorted([*map(reconsider, host_findings), *other_findings])


def _list_queued_services(view: FleetView) -> set[str]:
    """Return the services whose step waits for other groups to change."""
    return {
        progress.step.group.partition(".")[0]
        for change in view.changes
        if not change.has_failed
        for progress in change.steps
        if progress.state is StepState.WAITING and progress.step.group not in change.list_actions()
    }


def _list_latecomers(view: FleetView) -> set[tuple[str, str]]:
    """Return the hosts, each with a service, that are outside a group which is about to change.

    Such a host keeps trying the group's former state until the members have finished the rollout.
    Its error thus says nothing about the new state, which may be the correction.
    """
    latecomers = set()
    for progress in (progress for change in view.changes for progress in change.steps):
        group = ServiceGroup.parse(progress.step.group)
        member_ids = {member.sys.member_id for member in view.list_members(group)}
        if member_ids and is_about_to_change(view, group):
            outsiders = (host for host in view.hosts if host.member_id not in member_ids)
            latecomers |= {(host.label, group.service) for host in outsiders}
    return latecomers


def _list_stuck_services(view: FleetView) -> set[str]:
    """Return the new services that have failed to start. Their hosts try again without end."""
    return {
        progress.step.group.partition(".")[0]
        for change in view.changes
        for progress in change.steps
        if progress.step.is_addition
        and progress.state is StepState.FAILED
        and not change.is_withdrawn(progress)
    }


def list_group_findings(view: FleetView) -> list[Finding]:
    """Return the findings that are not about a single host."""
    findings = list(examine_switch(view))
    for change in view.changes:
        findings += _examine_change(view, change)
    for group in view.declaration.list_groups():
        findings += _examine_group(view, group)
    for name in view.declaration.services:
        if (rival := view.find_rival(name)) is not None:
            text = f"is left as it is, because {describe_owner(rival)} declares it too"
            findings.append(Finding(Kind.BLOCKED, text, name, "rename it in one of them"))
    for conflict in list_open_conflicts(view.host.records):
        if conflict.key == get_declaration_key(view.owner):
            hint = (
                f"apply the right file, and run stead ring resolve {conflict.id[:8]} --keep current"
            )
            text = f"a concurrent apply was lost, and may have had effects; next: {hint}"
            findings.append(Finding(Kind.NOTICE, text, "the fleet", hint))
    return sorted(findings)


def _examine_group(view: FleetView, group: str) -> Iterator[Finding]:
    # A group is UNDONE if it was rolled back from the declared state, and DRIFTED if it differs for
    # another reason.
    comparison = view.compare(group)
    change, progress = view.find_step(group) or (None, None)
    version = view.declaration.config_versions.get(group, 0)
    is_about_config = comparison.has_other_config and not comparison.has_other_spec
    if comparison.standing is Standing.DRIFTED and comparison.has_other_spec:
        yield Finding(Kind.MANUAL, "its settings differ from the file", group, "apply it again")
    elif comparison.standing is Standing.DRIFTED and comparison.has_other_config:
        text = f"the configuration differs from the file's version {version}"
        yield Finding(Kind.MANUAL, text, group, "apply the file again")
    elif comparison.standing is Standing.UNDONE:
        culprit = ""
        if change is not None and progress is not None and change.has_failed:
            culprit = _find_culprit(change, progress)
            text = _describe_failed_step(change, progress, culprit)
        # Only a document in format 1 has rejections.
        elif reason := view.states.rejections.get(group.partition(".")[0]):
            text = f"was rolled back: {reason}"
        else:
            text = f"was rolled back from the file's version {version}"
        service = ServiceGroup.parse(culprit or group).service
        next_step = f"stead logs {service}; then {RETRY_HINT}"
        yield Finding(Kind.UNDONE, text, group, next_step, is_about_config)


def _find_culprit(change: ChangeProgress, progress: StepProgress) -> str:
    """Return the group whose failure has undone a step, or "" if it is not known."""
    culprit = progress if progress.has_failed_by_itself else change.find_culprit()
    return culprit.step.group if culprit is not None else ""


def _describe_failed_step(change: ChangeProgress, progress: StepProgress, culprit: str) -> str:
    if culprit == progress.step.group:
        return f"was rolled back: {progress.reason}"
    # A step `is_ahead` if an unfinished earlier change had already changed the group.
    has_begun = progress.state is not StepState.WAITING or progress.step.is_ahead
    outcome_text = "was rolled back" if has_begun else "was not changed"
    if progress.state is StepState.STAYS:
        outcome_text = "has stopped halfway"
    cause = f"{culprit} has failed" if culprit else change.describe_failure()
    return f"{outcome_text}, because {cause}"


def _examine_change(view: FleetView, change: ChangeProgress) -> Iterator[Finding]:
    """Yield the findings for the steps of a change that are not finished, or not undone yet."""
    actions, is_holding = change.list_actions(), view.is_holding(change)
    for progress in change.steps:
        group = progress.step.group
        if progress.state is StepState.STAYS:  # Its return has failed.
            text = f"keeps its new state, because it cannot go back: {progress.reason}"
            yield Finding(Kind.UNDONE if is_holding else Kind.NOTICE, text, group, RETRY_HINT)
        elif change.has_failed and progress.is_unsettled:  # It is returning, or has yet to.
            obstacle = _find_obstacle(view, progress.step) if group in actions else None
            text = _describe_return(view, progress)
            yield obstacle or Finding(Kind.UNDOING, text, group, _hint(group))
        elif change.is_withdrawn(progress):
            parsed = ServiceGroup.parse(group)
            if not view.is_stopped(parsed) or is_data_returning(view, parsed.service):
                yield Finding(Kind.UNDOING, "is being withdrawn", group, _hint(group))
        elif progress.is_passed:  # It is done, or has no hosts to wait for.
            continue
        elif group in actions:
            yield from _examine_action(view, change, progress, actions[group])
        elif progress.state is StepState.WAITING and not change.has_failed:
            yield Finding(Kind.QUEUED, "waiting for other groups to change", group)
    if is_holding and not change.is_returning:
        yield from _examine_held_removals(view, change)


def _examine_held_removals(view: FleetView, change: ChangeProgress) -> Iterator[Finding]:
    """Yield a finding for each service or key that a failed change has not removed."""
    groups = (progress.step.group for progress in change.steps)
    # A group that was rolled back has its own finding, which already gives the cause.
    is_explained = any(view.compare(group).standing is Standing.UNDONE for group in groups)
    cause = "its change has failed" if is_explained else change.describe_failure()
    for subject in change.change.list_removals():
        yield Finding(Kind.UNDONE, f"is not removed, because {cause}", subject, RETRY_HINT)


def _describe_return(view: FleetView, progress: StepProgress) -> str:
    rollout = view.host.rollouts.get_rollout(ServiceGroup.parse(progress.step.group))
    if rollout is None or not rollout.open:
        return "waiting to roll back"
    return f"rolling back: {get_situation(view.host, rollout).reason}"


def _examine_action(
    view: FleetView, change: ChangeProgress, progress: StepProgress, action: StepAction
) -> Iterator[Finding]:
    """Yield the finding for a step that is due.

    The action is to BEGIN its rollout, to WATCH the running one, or to CONFIRM the start of a group
    that no rollout checks.
    """
    group = progress.step.group
    rollout = view.host.rollouts.get_rollout(ServiceGroup.parse(group))
    if action is StepAction.WATCH and rollout is not None:
        yield _find_obstacle(view, progress.step) or _examine_rollout(view, rollout)
        return
    if (obstacle := _find_obstacle(view, progress.step)) is not None:
        yield obstacle
        return
    statuses = view.list_start_statuses(group)
    verdict = judge_start(statuses, needs_all=change.adds_successor(progress))
    # A failed start causes a rollback only if there is something to undo or to hold back.
    has_other_parts = len(change.steps) > 1 or bool(change.change.retained_services)
    may_undo = (has_other_parts or progress.step.may_return) and not change.has_failed
    if action is StepAction.CONFIRM and verdict.start is Start.FAILING and may_undo:
        yield Finding(Kind.UNDOING, verdict.reason, group, _hint(group))
    elif not statuses:
        yield Finding(Kind.QUEUED, "waiting for its hosts", group, "stead ring members")
    elif action is StepAction.BEGIN or verdict.start is Start.SUCCEEDED:
        yield Finding(Kind.PENDING, "starting", group, _hint(group))


def _find_obstacle(view: FleetView, step: GroupStep) -> Finding | None:
    """Return why the group's hosts cannot take the action that is due, if one of them says so."""
    for member_id in sorted(view.list_group_hosts(step.group)):
        obstacles = host_reports.read_obstacles(
            view.host.records, bytes.fromhex(member_id), view.owner
        )
        if (obstacle := obstacles.get(step.id)) is not None:
            kind = Kind.BLOCKED if obstacle.is_blocked else Kind.PENDING
            return Finding(
                kind, obstacle.reason, step.group, obstacle.next_step or _hint(step.group)
            )
    return None


def _examine_rollout(view: FleetView, rollout: Rollout) -> Finding:
    """Return the finding for a step's open rollout."""
    group, rollouts = str(rollout.group), view.host.rollouts
    situation, progress = get_situation(view.host, rollout), rollouts.progress(rollout)
    member_reports = progress.reports.values()
    is_active = any(report.step in ACTIVE_STEPS for report in member_reports)
    # A prepared member gives a reason only if a freeze, a window or an alarm delays its turn.
    is_forbidden = any(item.step is RolloutStep.PREPARED and item.reason for item in member_reports)
    unreachable_s = max(progress.view.unreachable_s.values(), default=0.0)
    is_stopped = rollout.mode is Mode.PAUSED or situation.state is RolloutState.HALTED
    if progress.is_rolling_back:
        kind = Kind.UNDOING
    elif progress.exceeds_failure_budget:
        kind = Kind.FAILED
    elif is_stopped or (not is_active and (is_forbidden or unreachable_s >= UNREACHABLE_BLOCKS_S)):
        kind = Kind.BLOCKED
    else:
        kind = Kind.PENDING
    text = f"is {situation.state}: {situation.reason}"
    return Finding(kind, text, group, _hint(group))


def _hint(group: str) -> str:
    return f"stead rollout status {group}"
