"""Handle `stead rollout restore`. Any member of the ring can respond.

A restore returns service groups to the releases and configurations that they ran at an earlier
*moment*. It is stored as a document in the ring, with one step per group. The steps run in numbered
*stages*, which follow the dependencies between the groups. A restore is *open* until it has a
result.
- Nothing is changed if any group is blocked or if the planned changes differ from the preview that
  the caller saw.
- A new restore replaces the previous one and takes over its rollouts, so repeating the command
  completes an unfinished restore.
"""

from __future__ import annotations

import asyncio
import secrets
from collections import Counter
from functools import partial
from typing import Final

from msgspec import Struct

from steadlib.cli.duration import describe_duration
from steadlib.errors import ConflictError, LimitError, NotFoundError, ServiceError, UnavailableError
from steadlib.limits import HISTORY_GROUPS, RESTORE_POLL_S
from steadlib.messages import to_plain
from supervisor.api.commands.configuration.config import (
    choose_disclosure,
    format_author,
    resolve_policy,
)
from supervisor.api.commands.deploy_view import (
    NUMBER_PATTERN,
    redact_reason,
    resolve_group,
    resolve_known_group,
)
from supervisor.api.commands.handlers import handler
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.control.client import ProgressCallback
from supervisor.base.control.names import normalize_group_name
from supervisor.cluster.rollout.core.document import Mode, Rollout
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.features.restore import difference
from supervisor.features.restore.core import document, history
from supervisor.features.restore.core.document import Restore, RestoreStep, StepState
from supervisor.features.restore.core.history import UnknownState
from supervisor.features.restore.core.moment import parse_moment
from supervisor.features.restore.core.plan import (
    GroupAction,
    GroupPlan,
    compute_digest,
    format_names,
)
from supervisor.features.restore.driver import RestoreDriver, format_title, refresh_progress
from supervisor.features.restore.messages import (
    GetRestore,
    PreviewRestore,
    RestoredGroup,
    RestoreDifference,
    RestoreObstacle,
    RestoreStatus,
    StartRestore,
)
from supervisor.features.restore.recorder import list_job_groups
from supervisor.model.groups.stages import assign_stages
from supervisor.model.spec.spec import ServiceGroup
from supervisor.ring.write_retry import retry_on_stale_write

# The most groups that one restore may change, since its document is limited to RING_CONFIG_MAX
# bytes.
RESTORE_GROUPS_MAX: Final = 100
FOLLOW_COMMAND: Final = "stead rollout restore --wait 600"


class RestorePlan(Struct, frozen=True, kw_only=True):
    """The planned changes of a restore.

    `stages` maps the name of each changed group to its stage. `last_restore` is the ring's previous
    restore, and `revision` is the revision of its document. `is_undo` means that this restore
    reverses the previous one.
    """

    moment: float
    is_undo: bool
    group_plans: list[GroupPlan]
    stages: dict[str, int]
    last_restore: Restore | None
    revision: int

    @property
    def obstacle(self) -> ConflictError | None:
        """The error that prevents this restore from starting, or None."""
        action = "undo of the restore" if self.is_undo else "restore"
        subject = f"{action} to {clock.format_timestamp(self.moment)}"
        blocked_error = self._check_blocked_groups(subject)
        if blocked_error is not None:
            return blocked_error
        if all(plan.verdict is GroupAction.LEFT for plan in self.group_plans):
            cause = (
                f"{self.group_plans[0].current.group}: {self.group_plans[0].reason}"
                if self.group_plans
                else "there is no group to restore"
            )
            return ConflictError(subject, cause, next="list groups with `stead rollout status`")
        return self._check_abandoned_steps(subject)

    def _check_blocked_groups(self, subject: str) -> ConflictError | None:
        """Return an error if any group is blocked."""
        reasons_by_group = {
            str(plan.current.group): plan.reason
            for plan in self.group_plans
            if plan.verdict is GroupAction.BLOCKED
        }
        if not reasons_by_group:
            return None
        name, *other_names = reasons_by_group
        reason = reasons_by_group[name]
        also_blocked = f"; also blocked: {format_names(other_names)}" if other_names else ""
        if len(reasons_by_group) < len(self.group_plans):
            options = " ".join(f"--except {group_name}" for group_name in reasons_by_group)
            hint = f"to restore the other groups: {options}"
        else:
            hint = f"stead rollout history {name}"
        return ConflictError(
            subject,
            f"nothing was changed: {name}: {reason}{also_blocked}",
            next=hint,
            blocked=[*reasons_by_group],
        )

    def _check_abandoned_steps(self, subject: str) -> ConflictError | None:
        """Return an error if this plan would drop steps that an open restore has yet to start."""
        if self.last_restore is None or not self.last_restore.is_open or self.is_undo:
            return None
        planned_groups = {plan.current.group for plan in self.group_plans}
        pending_groups = [
            str(step.group)
            for step in self.last_restore.steps
            if step.state is StepState.WAITING and step.group not in planned_groups
        ]
        if not pending_groups:
            return None
        return ConflictError(
            subject,
            f"the {format_title(self.last_restore)} by {self.last_restore.by} has not reached "
            f"{format_names(pending_groups)} yet",
            next=FOLLOW_COMMAND,
        )


def get_last_restore(host: Host) -> Restore | None:
    restore = document.parse_restore(host.records.get(document.RESTORE_KEY))
    return refresh_progress(host, restore) if restore is not None else None


def require_last_restore(host: Host) -> Restore:
    if (last := get_last_restore(host)) is None:
        raise NotFoundError(
            "restore",
            "no restore has been run in this ring",
            next="stead rollout restore --at 2h --dry-run",
        )
    return last


def split_groups(text: str) -> list[str]:
    return [normalize_group_name(name) for name in text.split(",") if name]


def _select_groups(
    host: Host, request: PreviewRestore | StartRestore, all_groups: list[ServiceGroup]
) -> list[ServiceGroup]:
    """Return the groups that the request names (by default all), except those that it excludes."""
    named_groups = [resolve_known_group(host, name) for name in split_groups(request.groups)]
    chosen_groups = named_groups or all_groups
    excluded = {resolve_group(host, name) for name in split_groups(request.excluded_groups)}
    # An undo can only apply to the groups of the restore that it reverses.
    must_be_known = excluded.union(chosen_groups) if request.undo else excluded
    if unknown_groups := sorted(must_be_known - set(all_groups)):
        raise NotFoundError(
            f"group {unknown_groups[0]}",
            "is not part of this restore",
            next="list the groups with `stead rollout restore --dry-run`",
        )
    return [group for group in dict.fromkeys(chosen_groups) if group not in excluded]


def _was_recording_histories(host: Host, moment: float) -> bool:
    """Return whether every group that ran at `moment` is certain to have a history."""
    histories = [
        history.parse_history(host.records.get(key))
        for key in host.records.keys(history.KEY_PREFIX)
    ]
    # A history may be missing if one is unreadable (None) or if their number is at its limit.
    are_histories_complete = None not in histories and len(histories) < HISTORY_GROUPS
    return are_histories_complete and any(
        group_history is not None and 0 < group_history.first_stored_at <= moment
        for group_history in histories
    )


def _assign_stages(host: Host, plans: list[GroupPlan]) -> dict[str, int]:
    """Return the stage of each group that changes, or raise LimitError if there are too many."""
    changed_groups = [str(plan.current.group) for plan in plans if plan.changes_group]
    if len(changed_groups) > RESTORE_GROUPS_MAX:
        raise LimitError(
            "restore",
            f"would change {len(changed_groups)} groups, but the limit is {RESTORE_GROUPS_MAX}",
            next="specify fewer groups",
        )
    dependencies = {
        name: frozenset(bound_group for member in members for bound_group in member.binds)
        for name, members in host.census.groups.items()
    }
    return assign_stages(dependencies, changed_groups)


def make_plan(host: Host, request: PreviewRestore | StartRestore) -> RestorePlan:
    """Plan a restore to the requested moment, or the undo of the last restore."""
    undo = request.undo
    record = host.records.get(document.RESTORE_KEY)
    last_restore = require_last_restore(host) if undo else get_last_restore(host)
    states_before_restore = None
    if last_restore is not None and undo:
        states_before_restore = last_restore.previous_states
        moment = last_restore.target_time
        all_groups = list(last_restore.previous_states)
    else:
        moment = parse_moment(request.at, clock.wall())
        service_groups = host.census.groups.keys() - list_job_groups(host)
        all_groups = [ServiceGroup.parse(name) for name in sorted(service_groups)]
    selected_groups = _select_groups(host, request, all_groups)
    was_recording = _was_recording_histories(host, moment)
    plans: list[GroupPlan] = []
    for group in selected_groups:
        current = difference.inspect_group(host, group, resolve_policy(host, group, request.policy))
        past_state: RolloutTarget | UnknownState = (
            states_before_restore[group]
            if states_before_restore is not None
            else current.history.state_at(moment)
        )
        if not isinstance(past_state, UnknownState) and past_state.release is None:
            past_state = UnknownState(history.UnknownReason.MIXED)
        plans.append(
            difference.plan_for_caller(
                host,
                current,
                past_state,
                recorded=was_recording,
                urgent=request.ignore_windows,
                allow_quarantined=request.allow_quarantined,
                privileged=request.is_privileged,
            )
        )
    stages = _assign_stages(host, plans)
    revision = record.version.major if record is not None else 0
    return RestorePlan(
        moment=moment,
        is_undo=undo,
        group_plans=plans,
        stages=stages,
        last_restore=last_restore,
        revision=revision,
    )


@handler()
async def show_difference(
    host: Host, request: PreviewRestore, _: ProgressCallback
) -> RestoreDifference:
    """Return what a restore would change, without writing anything."""
    plan = make_plan(host, request)
    rows = [
        difference.build_row(
            host,
            group_plan,
            plan.stages.get(str(group_plan.current.group)),
            choose_disclosure(request, reveal=request.reveal),
        )
        for group_plan in plan.group_plans
    ]
    obstacle = plan.obstacle
    # Blocked groups come first, then the changed groups by stage, and then all others.
    rows.sort(
        key=lambda row: (row.action != GroupAction.BLOCKED, row.stage is None, row.stage, row.group)
    )
    return RestoreDifference(
        at=clock.format_timestamp(plan.moment),
        ago=describe_duration(round(clock.wall() - plan.moment)),
        undo=plan.is_undo,
        digest=compute_digest(plan.group_plans),
        changes=len(plan.stages),
        replaces=format_title(plan.last_restore)
        if plan.last_restore is not None and plan.last_restore.is_open
        else None,
        obstacle=(
            RestoreObstacle(obstacle.thing, obstacle.cause, obstacle.next) if obstacle else None
        ),
        groups=rows,
    )


@handler()
async def start(host: Host, request: StartRestore, say: ProgressCallback) -> RestoreStatus:
    """Start a restore by storing it in the ring, whose members then carry it out."""
    if host.ring.departure_reason:
        raise ConflictError(
            "this host",
            f"is not a member of the ring: {host.ring.departure_reason}",
            next="run the command on another host",
        )
    plan, restore = await plan_and_store_restore(host, request)
    if restore is None:
        return describe_restore(host, build_restore(host, request, plan))
    host.journal.write(
        "change",
        "restore",
        f"{format_title(restore)} of {format_names([*plan.stages]) or 'no group'}",
        by=restore.by,
        why=restore.reason,
    )
    for group_plan in plan.group_plans:
        if group_plan.joins_rollout:
            await join_rollout(host, restore, group_plan.current.group)
    host.changed.notify_all()
    return await wait_for_restore(host, restore, request.wait_s, say)


@retry_on_stale_write
async def plan_and_store_restore(
    host: Host, request: StartRestore
) -> tuple[RestorePlan, Restore | None]:
    """Plan and store a restore, and return both the plan and the restore.

    The restore is None if there is nothing to change and no open restore to replace.
    """
    plan = make_plan(host, request)
    if (obstacle := plan.obstacle) is not None:
        raise obstacle
    # A caller that has not seen a preview sends an empty digest.
    if request.digest not in ("", compute_digest(plan.group_plans)):
        raise ConflictError(
            "the ring",
            "has changed since the preview; nothing was restored",
            next="preview the restore again",
        )
    restore = build_restore(host, request, plan)
    if not restore.steps and (plan.last_restore is None or not plan.last_restore.is_open):
        return plan, None
    await host.ring.put(document.RESTORE_KEY, restore.body(), expect=plan.revision, requested=True)
    if host.records.is_locked:
        host.parts[RestoreDriver].keep_signer(restore.id)
    return plan, restore


@retry_on_stale_write
async def join_rollout(host: Host, restore: Restore, group: ServiceGroup) -> None:
    """Resume or expedite an open rollout that already has the restore's target."""
    rollout = host.rollouts.get_rollout(group)
    if rollout is None or not rollout.open:
        return
    needs_expediting = restore.urgent and not rollout.urgent
    if rollout.mode is Mode.PAUSED or needs_expediting:
        await host.proposer.write_command(rollout, partial(continue_rollout, restore))


def continue_rollout(restore: Restore, rollout: Rollout) -> Rollout:
    """Return the revision of a rollout that lets it continue as part of the restore."""
    return rollout.with_command(
        f"continued by {restore.by}: {format_title(restore)}",
        mode=Mode.FORWARD,
        urgent=rollout.urgent or restore.urgent,
    )


def _build_step(
    host: Host, group_plan: GroupPlan, target: RolloutTarget, stage: int
) -> RestoreStep:
    group = group_plan.current.group
    current_rollout = group_plan.current.latest_rollout
    current_rollout_id = current_rollout.id if current_rollout is not None else ""
    if group_plan.verdict is GroupAction.AT_ONCE:
        rollout_id = ""  # The configuration is applied without a rollout.
    elif group_plan.joins_rollout:
        rollout_id = current_rollout_id
    else:
        rollout_id = secrets.token_hex(8)
    return RestoreStep(
        group=group,
        stage=stage,
        target=target,
        rollout_id=rollout_id,
        previewed_rollout_id=current_rollout_id,
        previewed_version=host.group_configs.current_version(group),
    )


def build_restore(host: Host, request: StartRestore, plan: RestorePlan) -> Restore:
    """Build the restore's document, with its steps and the states that an undo returns to."""
    steps: list[RestoreStep] = []
    for group_plan in plan.group_plans:
        if group_plan.changes_group and group_plan.past_state is not None:
            stage = plan.stages[str(group_plan.current.group)]
            steps.append(_build_step(host, group_plan, group_plan.past_state, stage))
    previous_states = {
        group_plan.current.group: group_plan.current.state
        for group_plan in plan.group_plans
        if group_plan.changes_group
    }
    last_restore = plan.last_restore
    if last_restore is not None and plan.is_undo:
        previous_states = dict(last_restore.previous_states)
    elif last_restore is not None and not last_restore.is_undo:
        repeats_stopped_restore = (
            last_restore.has_failed and last_restore.target_time == plan.moment
        )
        if last_restore.is_open or repeats_stopped_restore:
            # This restore completes the previous one, so keep its original states.
            previous_states |= last_restore.previous_states
    return Restore(
        id=secrets.token_hex(4),
        target_time=plan.moment,
        steps=tuple(sorted(steps, key=lambda step: (step.stage, step.group))),
        previous_states=previous_states,
        is_undo=plan.is_undo,
        by=format_author(host, request),
        reason=redact_reason(host, request.operator_reason),
        started_at=clock.wall(),
        policy=request.policy,
        urgent=request.ignore_windows,
        ignore_quarantine=request.allow_quarantined,
    )


@handler()
async def status(host: Host, request: GetRestore, say: ProgressCallback) -> RestoreStatus:
    """Return the status of the ring's last restore."""
    return await wait_for_restore(host, require_last_restore(host), request.wait_s, say)


def _report_steps(
    restore: Restore, reported: dict[ServiceGroup, str], say: ProgressCallback
) -> None:
    """Report each step whose text differs from the one in `reported`, and update `reported`."""
    for step in restore.steps:
        text = ": ".join(filter(None, [str(step.group), str(step.state), step.reason]))
        text_without_timers = NUMBER_PATTERN.sub("", text)
        is_worth_reporting = step.reason or step.state is not StepState.WAITING
        if is_worth_reporting and reported.get(step.group) != text_without_timers:
            reported[step.group] = text_without_timers
            say(text)


async def wait_for_restore(
    host: Host, restore: Restore, wait_s: float, say: ProgressCallback
) -> RestoreStatus:
    """Wait for a restore to finish, reporting progress, and return its status.

    Return immediately if `wait_s` is zero. Otherwise, any result other than `done` is an error.
    """
    deadline = clock.now() + wait_s
    reported: dict[ServiceGroup, str] = {}
    while True:
        current = require_last_restore(host)
        if current.id != restore.id:
            raise ConflictError(
                format_title(restore),
                f"was superseded by the {format_title(current)}, started by {current.by}",
                next=FOLLOW_COMMAND,
            )
        if wait_s <= 0:
            return describe_restore(host, current)
        _report_steps(current, reported, say)
        if not current.is_open or clock.now() >= deadline:
            break
        await asyncio.sleep(RESTORE_POLL_S)
    reply = describe_restore(host, current)
    summary = "; ".join(
        f"{row.group} ({row.state}) runs {row.running_description}" for row in reply.groups
    )
    if current.is_open:
        raise UnavailableError(
            format_title(current),
            f"has not finished after {wait_s:g} s and is still running: {summary}",
            next=FOLLOW_COMMAND,
            groups=to_plain(reply.groups),
        )
    failed = next((step for step in current.steps if step.state is StepState.FAILED), None)
    if failed is not None:
        cause = f"stopped at {failed.group}: {failed.reason}; {summary}"
        raise ServiceError(
            format_title(current), cause, next=reply.next, groups=to_plain(reply.groups)
        )
    return reply


def describe_restore(host: Host, restore: Restore) -> RestoreStatus:
    """Describe a restore, including what each of its groups currently runs."""
    retry_option = (
        "--undo" if restore.is_undo else f"--at {clock.format_timestamp(restore.target_time)}"
    )
    unfinished = " ".join(
        str(step.group) for step in restore.steps if step.state is not StepState.DONE
    )
    undo_hint = "" if restore.is_undo else "; to undo it: stead rollout restore --undo"
    next_step = ""
    if restore.is_open:
        next_step = FOLLOW_COMMAND
    elif restore.has_failed:
        next_step = f"to complete it: stead rollout restore {retry_option} {unfinished}{undo_hint}"
    return RestoreStatus(
        result=restore.result,
        is_unfinished=restore.is_open,
        at=clock.format_timestamp(restore.target_time),
        undo=restore.is_undo,
        by=restore.by,
        operator_reason=restore.reason,
        began=clock.format_timestamp(restore.started_at),
        next=next_step,
        groups=[
            RestoredGroup(
                stage=step.stage,
                group=str(step.group),
                state=str(step.state),
                running_description=describe_running_state(host, step),
                reason=step.reason,
            )
            for step in restore.steps
        ],
    )


def describe_running_state(host: Host, step: RestoreStep) -> str:
    states = Counter(
        RolloutTarget(member.pkg, member.config_report.active_revision)
        for member in host.census.reachable_members(step.group)
    )
    descriptions: list[str] = []
    for state, count in states.most_common(3):
        noun = "hosts" if count > 1 else "host"
        descriptions.append(f"{state} on {count} {noun}")
    return ", ".join(descriptions) or "nothing"
