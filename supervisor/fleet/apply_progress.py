"""Describe the progress of a revision for a waiting command, with one event for each group.

An event is one line of progress, such as `web` with 1 of 3 hosts finished. A group's *findings* are
what keeps it from matching the file, most important first. Its *step* is the rollout that applies
the edit to it, and begins once the steps of all earlier *stages* have passed.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from msgspec.structs import replace

from steadlib.listing import summarize_names
from supervisor.api.commands.deploy_view import get_situation
from supervisor.base.control.progress import GroupState, RolloutEvent
from supervisor.cluster.rollout.core import status
from supervisor.cluster.rollout.core.fleet_mark import StepState
from supervisor.fleet.core.apply_outcome import Finding, Kind, describe
from supervisor.fleet.core.status_types import Convergence
from supervisor.fleet.fleet_view import FleetView
from supervisor.model.spec.spec import ServiceGroup

# The findings that waiting can resolve.
OPEN_KINDS = frozenset({Kind.UNDOING, Kind.FAILED, Kind.BLOCKED, Kind.PENDING, Kind.QUEUED})


def list_group_events(
    view: FleetView, findings: Sequence[Finding], followed: Collection[str]
) -> dict[str, RolloutEvent]:
    """Return the event of each service that is changing, or is done and among the `followed`."""
    groups = {name: item.parse().service_group for name, item in view.declaration.services.items()}
    names = {str(group): name for name, group in groups.items()}
    findings_by_service: dict[str, list[Finding]] = {}
    for finding in findings:
        if finding.kind is not Kind.NOTICE:
            # In a finding about a group, the field `host` has the group's name.
            name = finding.service or names.get(finding.host, "")
            findings_by_service.setdefault(name, []).append(finding)
    events = {}
    for name, group in groups.items():
        own = findings_by_service.get(name, [])
        if unresolved := [finding for finding in own if finding.kind in OPEN_KINDS]:
            events[name] = _describe_group(view, group, unresolved)
        elif name in followed and not own:
            total = len(view.list_assigned(name))
            events[name] = RolloutEvent(state=GroupState.DONE, finished=total, total=total)
    return {name: _blame_binds(view, name, events) for name in events}


def _blame_binds(view: FleetView, name: str, events: Mapping[str, RolloutEvent]) -> RolloutEvent:
    """Return a service's event, as queued while it starts and none of its servers has."""
    spec, event = view.declaration.services[name].parse(), events[name]
    if event.state != GroupState.STARTING or event.is_blocked:
        return event
    servers = sorted({ServiceGroup.parse(bind.group).service for bind in spec.binds} - {name})
    awaited = [server for server in servers if server in events and not events[server].finished]
    return _queue(event, awaited) if awaited else event


def _queue(event: RolloutEvent, awaited: Sequence[str]) -> RolloutEvent:
    detail = f"waiting for {summarize_names(awaited)}"
    return replace(event, state=GroupState.QUEUED, finished=0, detail=detail)


def _describe_group(
    view: FleetView, group: ServiceGroup, findings: Sequence[Finding]
) -> RolloutEvent:
    first = findings[0]
    is_blocked = first.kind is Kind.BLOCKED
    _, step = view.find_step(str(group)) or (None, None)
    rollout = view.host.rollouts.get_rollout(group)
    is_rolling = step is not None and step.state in (StepState.RUNNING, StepState.RETURNING)
    if is_rolling and rollout is not None and rollout.open:
        situation = get_situation(view.host, rollout)
        event = status.build_event(rollout, view.host.rollouts.view(group), situation)
        # An obstacle that a host reports says more than the state of the rollout.
        is_explained = event.needs_operator or event.can_skip or not is_blocked
        detail = situation.reason if is_explained else _describe_first(findings, group)
        return replace(event, detail=detail, is_blocked=is_blocked)
    statuses = view.list_start_statuses(str(group)).values()
    counts = RolloutEvent(
        state=GroupState.SETTLING,
        finished=sum(item.state is Convergence.CONVERGED for item in statuses),
        total=len(statuses),
        detail=_describe_first(findings, group),
        is_blocked=is_blocked,
    )
    if awaited := _list_awaited(view, group):
        return _queue(counts, awaited)
    if first.kind in (Kind.UNDOING, Kind.FAILED):
        return replace(counts, state=GroupState.FAILING)
    if first.kind is Kind.QUEUED:
        return replace(counts, state=GroupState.QUEUED)
    if step is not None and step.step.is_addition and step.state is not StepState.DONE:
        return replace(counts, state=GroupState.STARTING)
    if step is not None and step.state is StepState.WAITING:
        return replace(counts, state="preparing", finished=0)
    return counts


def _describe_first(findings: Sequence[Finding], group: ServiceGroup) -> str:
    """Describe the most important finding with its hosts, but without the group's name."""
    if not findings[0].service:
        return findings[0].text
    shortened = [
        replace(finding, text=finding.text.removeprefix(group.service).lstrip(": "))
        for finding in findings
    ]
    return describe(shortened)[0]


def _list_awaited(view: FleetView, group: ServiceGroup) -> list[str]:
    """Return the services that must finish their change before a group's may begin."""
    change, own = view.find_step(str(group)) or (None, None)
    if change is None or own is None or own.state is not StepState.WAITING or change.has_failed:
        return []
    return [
        ServiceGroup.parse(other.step.group).service
        for other in change.steps
        if other.step.stage < own.step.stage and not other.is_passed
    ]
