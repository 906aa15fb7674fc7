"""Handle the requests of an operator's restore. core/restore_rules.py has the rules.

The command first has each further service staged on its host. Its last request goes to the *lead*,
which stages its own service and then restores all of them.
"""

from __future__ import annotations

import secrets
from collections.abc import Mapping
from functools import partial
from math import inf

from msgspec.structs import replace

from steadlib.errors import ConflictError
from steadlib.listing import summarize_names
from supervisor.api.commands.configuration.config import format_author
from supervisor.api.commands.handlers import handler
from supervisor.api.commands.services import admission
from supervisor.api.host import Host
from supervisor.api.waiter import wait_for_change
from supervisor.base import clock
from supervisor.base.control.client import ProgressCallback
from supervisor.cluster.rollout.freeze import describe_freeze
from supervisor.fleet import publisher
from supervisor.fleet.core.change import ChangeRestore
from supervisor.fleet.core.owners import validate_owner
from supervisor.fleet.core.restore_rules import has_returned
from supervisor.fleet.data.handlers import require_backups
from supervisor.fleet.data.keeper import DataKeeper
from supervisor.fleet.data.messages import RestoreService, RestoreTogether, StageRestore
from supervisor.fleet.data.restore_lead import Wish
from supervisor.fleet.data.restore_part import find_change
from supervisor.fleet.data.restore_watch import observe_service
from supervisor.fleet.data.source_handlers import complete_source
from supervisor.fleet.fleet_view import read_view
from supervisor.fleet.messages import PublishFleet
from supervisor.fleet.project_messages import RecordRestore
from supervisor.fleet.revision_building import PausedRestore
from supervisor.model.backups.tasks import RestorePoint, Stage
from supervisor.model.backups.undo_ids import is_undo_id
from supervisor.model.groups.change_outcome import ChangeOutcome, ChangeState
from supervisor.model.lock.scopes import get_restore_key
from supervisor.model.spec.windows import explain_closed_windows


def build_stage(host: Host, request: RestoreService) -> Stage:
    name = request.service
    if request.source is None and not is_undo_id(request.backup_id):
        require_backups(host, name)
    return Stage(
        service=name,
        backup_id=request.backup_id,
        at=inf if request.is_latest else request.at,
        allows_differences=request.allows_differences,
        dry_run=request.dry_run,
        source=request.source and complete_source(host, request.source),
    )


@handler()
async def record_restore(host: Host, request: RecordRestore, say: ProgressCallback) -> None:
    await admission.await_ring(host, say)
    body = request.restore.encode() if request.restore is not None else None
    await host.ring.put(get_restore_key(validate_owner(request.owner)), body, expect=None)


@handler()
async def stage_restore(host: Host, request: StageRestore, say: ProgressCallback) -> RestorePoint:
    data, task = host.parts[DataKeeper].find(request.service), build_stage(host, request)
    async with data.stage_restore(task, request.restore_id, say) as (point, pending):
        if not request.dry_run:
            data.await_lead(replace(pending, lead=request.lead, lead_host=request.lead_host))
    return point


@handler()
async def restore(host: Host, request: RestoreService, say: ProgressCallback) -> RestorePoint:
    wish = Wish(job_wait_s=request.job_wait_s, may_return=request.may_return)
    return await lead_restore(host, request, secrets.token_hex(8), wish, say)


@handler()
async def restore_together(
    host: Host, request: RestoreTogether, say: ProgressCallback
) -> RestorePoint:
    wish = Wish(
        followers=request.followers, job_wait_s=request.job_wait_s, may_return=request.may_return
    )
    if (publication := request.publication) is not None:
        declaration = publication.declaration
        publisher.require_newest_format(read_view(host, declaration.owner), declaration)
        require_open_rollouts(host, publication, (request.service, *request.followers))
        publication = replace(publication, by=request.by)
        wish = replace(wish, publish=partial(publish, host, publication, say))
    return await lead_restore(host, request, request.restore_id, wish, say)


def require_open_rollouts(host: Host, publication: PublishFleet, parts: tuple[str, ...]) -> None:
    """Refuse a restore whose paused services would have to wait for their rollouts."""
    declaration, now = publication.declaration, clock.wall()
    names = set(parts).union(*map(declaration.list_clients, parts))
    for name in sorted(names.intersection(declaration.services)):
        spec = declaration.services[name].parse()
        blocker = describe_freeze(host.records, spec.service_group, now)
        blocker = blocker or explain_closed_windows(spec.policy.windows, now)
        if spec.policy.approve:
            blocker = blocker or "it would be stopped until its rollout is approved"
        if blocker:
            cause = f"cannot return to its earlier release now: {blocker}"
            advice = "run stead rollback first, and then restore only the data with --at"
            raise ConflictError(f"service {name}", cause, next=advice)


async def publish(
    host: Host,
    publication: PublishFleet,
    say: ProgressCallback,
    restore: ChangeRestore,
    paused_groups: frozenset[str],
) -> None:
    await publisher.publish_checked(host, publication, say, PausedRestore(restore, paused_groups))


async def lead_restore(
    host: Host, request: RestoreService, restore_id: str, wish: Wish, say: ProgressCallback
) -> RestorePoint:
    keeper, name = host.parts[DataKeeper], request.service
    data, task = keeper.find(name), build_stage(host, request)
    async with data.stage_restore(task, restore_id, say) as (point, pending):
        if request.dry_run:
            return point
        await data.restore_lead.begin(pending, wish, say)
    message = "restore requested"
    if point.undo_id:  # The restore may stay although the command fails or is interrupted.
        naming = f"the replaced data gets the ID {point.undo_id}"
        message += f"; {naming}"
        say(naming)
    host.journal.write("service", name, message, by=format_author(host, request))
    keeper.step()
    if request.wait_s:
        hosts = {name: host.sys.member_id, **wish.followers}
        observe = partial(observe_restore, host, restore_id, hosts)
        await wait_for_change(host, observe, request.wait_s, say)
    return point


def observe_restore(host: Host, restore_id: str, hosts: Mapping[str, str]) -> ChangeOutcome:
    """Return whether the application serves with the restored data, or with the former data."""
    keeper, lead = host.parts[DataKeeper], next(iter(hosts))
    data, view = keeper.find(lead), keeper.read_view(lead)
    subject = f"the restore of {summarize_names(list(hosts))}"
    is_returned = has_returned(view.known, restore_id)
    outcome = observe_parts(host, hosts, skips_lost_hosts=is_returned)
    pending = view.records.get(lead).restore
    if (obstacle := data.find_obstacle()) is not None and obstacle.needs_operator:
        return ChangeOutcome(ChangeState.FAILED, subject, obstacle.reason, obstacle.next_step)
    _, change = find_change(host, restore_id)
    if (
        pending is not None
        and pending.id == restore_id
        and outcome.state is not ChangeState.PENDING
    ):
        is_led = change is None or data.restore_lead.is_active
        reason = data.restore_lead.progress if is_led else "is waiting for the rollouts"
        return ChangeOutcome(ChangeState.PENDING, subject, reason, "stead fleet status")
    if not is_returned or outcome.state is ChangeState.PENDING:
        return outcome
    if change is not None and (change.is_returning or not change.has_failed):
        reason = "has failed, and the releases are returning"
        return ChangeOutcome(ChangeState.PENDING, subject, reason, "stead fleet status")
    assert view.known is not None
    advice = "choose another backup, or add --force to keep data with which the application fails"
    reason = f"has failed; the former data was {view.known.origin}"
    return ChangeOutcome(ChangeState.ROLLED_BACK, subject, reason, advice)


def observe_parts(host: Host, hosts: Mapping[str, str], *, skips_lost_hosts: bool) -> ChangeOutcome:
    """Return the outcome of the first part that has not finished."""
    outcome = ChangeOutcome(ChangeState.APPLIED)
    for name, member_id in hosts.items():
        view = host.parts[DataKeeper].read_view(name)
        if skips_lost_hosts and not view.is_reachable(member_id):
            continue
        outcome = observe_service(view, member_id)
        report = view.read_report(member_id, name)
        if outcome.state is ChangeState.APPLIED and report and report.restore_reply:
            reason = "is watching for failures"
            outcome = ChangeOutcome(ChangeState.PENDING, outcome.subject, reason)
        if outcome.state is not ChangeState.APPLIED:
            break
    return outcome
