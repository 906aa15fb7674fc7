"""Handle the requests that publish a fleet file as the next revision of the ring's declaration.

A request has a size limit, so the client first *stages* the groups' configurations. This host holds
them in memory, and the request to publish names them by their hashes.

- A file that the ring already has publishes nothing, whichever revision the client has seen. The
  exceptions are a locked ring that needs other permits, and a ring that has lost a later revision.
- A changed file is refused if the fleet, or a group that it changes, has changed since the client
  made its plan. So is a new share for a service whose certificate has been restricted since then,
  and a name, port or domain that another owner has.
- A dry run only checks the declaration and its size.
- A client or a reachable member whose Stead is too old is refused. So is a revision whose format
  a member could not read.

The revision has a *step*, a rollout, for each group that changes, which the group's hosts carry
out. They leave a *mark* with the revision's number in the group's rollout document.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Mapping
from contextlib import suppress
from typing import Final

from msgspec.structs import replace

from steadlib.errors import ConflictError, FormatError, LimitError, SteadError
from steadlib.limits import FACT_NAME_MAX, SERVICES_MAX
from steadlib.listing import summarize_names
from steadlib.version_check import build_too_old_error
from supervisor.api.commands.configuration.config_change import build_conflict_error
from supervisor.api.commands.handlers import handler
from supervisor.api.commands.services import admission
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.control.client import ProgressCallback
from supervisor.base.part import HostPart
from supervisor.base.text import one_line
from supervisor.certificates.core.documents import list_restricted_domains
from supervisor.fleet import permits
from supervisor.fleet.claim_reading import refuse_taken_claims
from supervisor.fleet.convergers import Convergers
from supervisor.fleet.core.change import StepAction
from supervisor.fleet.core.declaration import ConfigScope, Declaration
from supervisor.fleet.core.declaration_validation import SUBJECT, validate
from supervisor.fleet.core.document import FORMAT, Content, encode_document, is_taken_over, revise
from supervisor.fleet.core.host_reports import read_report
from supervisor.fleet.core.owner_lookup import list_owners
from supervisor.fleet.core.owners import (
    FLEET_FILE,
    PROJECTS_MAX,
    build_taken_over_error,
    describe_revision,
)
from supervisor.fleet.core.project_history import Command
from supervisor.fleet.core.release_choice import GroupState, list_candidates
from supervisor.fleet.fleet_view import FleetView, read_view
from supervisor.fleet.group_edits import WantedGroup
from supervisor.fleet.messages import (
    APPLY_AGAIN,
    PublishFleet,
    StageConfigs,
    build_format_error,
)
from supervisor.fleet.project_states import record_revision
from supervisor.fleet.revision_building import PausedRestore, Publication
from supervisor.fleet.step_rollouts import StepRollouts
from supervisor.model.groups.config import hash_text
from supervisor.model.groups.member_versions import require_supported_members
from supervisor.model.lock.scopes import get_declaration_key
from supervisor.model.secrets.sealed import list_secret_names
from supervisor.model.spec.spec import ServiceGroup
from supervisor.ring.lock.core.proofs import Approval
from supervisor.ring.write_retry import is_stale

# The document keeps a summary for each revision of its history.
SUMMARY_MAX: Final = 200
STAGED_MAX: Final = 4 * SERVICES_MAX  # The oldest texts are dropped beyond this number.


class Publisher(HostPart):
    """The configurations that clients have sent, and the lock that one publication holds."""

    name = "fleet publisher"

    def __init__(self) -> None:
        self.lock = asyncio.Lock()
        self._staged: dict[str, str] = {}  # By hash, oldest first.

    def stage(self, text: str) -> None:
        self._staged.pop(hash_text(text), None)
        self._staged[hash_text(text)] = text
        if len(self._staged) > STAGED_MAX:
            del self._staged[next(iter(self._staged))]

    def find_staged(self, text_hash: str) -> str | None:
        return self._staged.get(text_hash)


@handler()
async def stage_configs(host: Host, request: StageConfigs, _: ProgressCallback) -> None:
    for text in request.texts:
        host.parts[Publisher].stage(text)


@handler()
async def publish_fleet(host: Host, request: PublishFleet, say: ProgressCallback) -> int:
    is_restore = any(group.has_variables for group in (request.groups or {}).values())
    command = Command.RESTORE if is_restore else request.command
    return await publish_checked(host, request, say, command=command)


async def publish_checked(
    host: Host,
    request: PublishFleet,
    say: ProgressCallback,
    paused: PausedRestore | None = None,
    command: Command = Command.UP,
) -> int:
    check_declaration(request.declaration, say)
    if request.groups is None and not request.dry_run:
        raise build_too_old_error("your machine")
    await admission.await_ring(host, say)
    require_supported_members(host.records, host.ring.members.list_live_members())
    async with host.parts[Publisher].lock:  # It also orders the claims of different owners.
        view = read_view(host, request.declaration.owner)
        if is_taken_over(host.records, view.owner):
            raise build_taken_over_error(view.owner)
        if request.declaration.needs_third_format or paused is not None:
            require_newest_format(view, request.declaration)
        request = replace(request, by=one_line(request.by, FACT_NAME_MAX))
        if request.dry_run:
            revision = choose_revision(view, request.declaration)
            encode_body(revise(view.document, request.declaration, revision), request)
            return revision
        revision = await publish(view, request, paused, Command.RESTORE if paused else command)
        if host.records.is_locked:
            await permits.record(
                host, request.declaration, view.declaration, view.other_declarations
            )
        return revision


def check_declaration(declaration: Declaration, say: ProgressCallback) -> None:
    validate(declaration)
    for service in declaration.services.values():
        admission.check_policy(service.parse(), say)
    if declaration.depot_authority:
        try:
            ssl.create_default_context(cadata=declaration.depot_authority)
        except ssl.SSLError, TypeError:
            raise FormatError("the depot's CA certificate", "is not in PEM format") from None


def require_newest_format(view: FleetView, declaration: Declaration) -> None:
    """Refuse the first revision in the newest format while a member cannot read that."""
    if view.owner == FLEET_FILE and view.document.format == FORMAT:
        return
    # A project does not wait for the upgrade of a host that only runs an older project.
    declarations = (declaration, *view.other_declarations)
    listed = set[str]().union(*(item.list_member_ids() for item in declarations))
    for member in view.hosts:
        if view.owner != FLEET_FILE and member.member_id not in listed:
            continue
        report = read_report(view.host.records, bytes.fromhex(member.member_id), FLEET_FILE)
        if member.is_reachable and report is not None and report.format < FORMAT:
            raise build_format_error(member.label)


async def publish(
    view: FleetView, request: PublishFleet, paused: PausedRestore | None, command: Command
) -> int:
    """Write a revision unless the ring has the file, and return the current revision."""
    host, parent = view.host, view.document
    if request.declaration.defaults_version < view.declaration.defaults_version:
        cause = "was last applied by a newer Stead, whose defaults this command would undo"
        raise ConflictError(SUBJECT, cause, next="upgrade Stead on this machine")
    groups = read_groups(view, request)
    publication = Publication(view, request, groups, paused)
    # In a locked ring, a host may run a group only with a permit that the operator has signed.
    signed = sign_permits(view, request.declaration) if host.records.is_locked else ()
    # After a restore, a host may have followed a later revision than the ring has. It ignores the
    # older one, so even an unchanged file must be published again.
    has_lost_revision = any(
        member.is_reachable and member.revision > parent.revision for member in view.hosts
    )
    if publication.is_unchanged and signed == view.content.permits and not has_lost_revision:
        return parent.revision
    if not publication.is_unchanged:
        require_planned_state(view, request, publication)
        refuse_restricted_keys_on_shares(host, request.declaration)
        refuse_taken_claims(view, request.declaration, groups)
        refuse_further_project(view)
    revision = choose_revision(view, request.declaration)
    content = await publication.build_content(revision, list_releases(view, request, groups))
    if request.earlier_entries is not None:
        content = replace(content, entries=request.earlier_entries)
    elif view.owner != FLEET_FILE:
        content = record_revision(view, content, revision, command)
    body = encode_body(replace(content, permits=signed), request)
    try:
        key = get_declaration_key(view.owner)
        await host.ring.put(key, body, expect=parent.revision, revision=revision, requested=True)
    except ConflictError as error:
        if not is_stale(error):
            raise
        cause, current = "has just been changed by another command", error.data.get("current")
        raise ConflictError(SUBJECT, cause, next=APPLY_AGAIN, current=current) from None
    host.journal.write("ring", "fleet", f"published {describe_revision(view.owner, revision)}")
    await begin_steps_without_hosts(host, view.owner)
    host.sync.notify_services_soon()
    return revision


def refuse_further_project(view: FleetView) -> None:
    project_count = len(list_owners(view.host.records)) - 1
    if view.owner != FLEET_FILE and not view.content.id and project_count >= PROJECTS_MAX:
        cause = f"already has {PROJECTS_MAX} projects and environments, which is the limit"
        raise LimitError("the ring", cause, next="deploy to other hosts")


def sign_permits(view: FleetView, declaration: Declaration) -> tuple[Approval, ...]:
    """Sign the permits. If a service changes its group, a new host first joins the former one."""
    former_groups = _list_former_groups(view, declaration)
    return permits.sign(view.host, declaration, view.content, former_groups)


def has_outdated_permits(view: FleetView) -> bool:
    """Return whether the declared file would get other permits if it were published again."""
    if not view.host.records.is_locked:
        return bool(view.content.permits)
    former_groups = _list_former_groups(view, view.declaration)
    return not permits.are_current(view.host, view.declaration, view.content, former_groups)


def _list_former_groups(view: FleetView, declaration: Declaration) -> dict[str, str]:
    former_groups = {}
    for name, service in declaration.services.items():
        group, good = service.parse().service_group, view.states.find_good_service(name)
        if good is not None and good.group != group:
            former_groups[str(group)] = str(good.group)
    return former_groups


async def begin_steps_without_hosts(host: Host, owner: str) -> None:
    """Give the groups that no host runs their new state now, so that commands see it.

    If this fails, the group's first host does it.
    """
    view = read_view(host, owner)
    for change in view.changes:
        actions = change.list_actions()
        for step in change.change.steps:
            has_members = bool(view.list_members(ServiceGroup.parse(step.group)))
            is_unattended = not has_members and not view.list_group_hosts(step.group)
            if actions.get(step.group) is StepAction.BEGIN and is_unattended:
                with suppress(SteadError):
                    await StepRollouts(view, change.change, step).begin()


def read_groups(view: FleetView, request: PublishFleet) -> dict[str, WantedGroup]:
    """Return the wanted groups, each with its staged configuration or else its current one."""
    declaration, requests, groups = request.declaration, request.groups or {}, {}
    for name in declaration.list_groups():
        current = view.read_record(name).current_config
        text: str | None = current.values_text
        if name in requests and requests[name].config_hash != hash_text(current.values_text):
            text = view.host.parts[Publisher].find_staged(requests[name].config_hash)
        hashes = requests[name].interim_hashes if name in requests else ()
        interim_configs = tuple(filter(None, map(view.host.parts[Publisher].find_staged, hashes)))
        # The client stages only texts that the ring lacks, so the ring's has probably changed.
        if text is None or len(interim_configs) < len(hashes):
            raise build_conflict_error(ServiceGroup.parse(name), current.version)
        service = declaration.find_service(name)
        groups[name] = WantedGroup(
            name=name,
            spec=service.spec if service is not None else None,
            config=text,
            scope=declaration.config_scopes.get(name, ConfigScope()),
            interim_configs=interim_configs,
            is_hurried=name in requests and requests[name].is_hurried,
            is_overlapping=name in requests and requests[name].is_overlapping,
            has_variables=name in requests and requests[name].has_variables,
        )
    return groups


def list_releases(
    view: FleetView, request: PublishFleet, groups: Mapping[str, WantedGroup]
) -> dict[str, str | None]:
    """Return each group's release: the client's choice, or this host's if it has made none."""
    requests = request.groups or {}
    return {
        name: requests[name].release if name in requests else choose_release(view, item)
        for name, item in groups.items()
    }


def choose_release(view: FleetView, wanted: WantedGroup) -> str | None:
    """Return the release to roll out, or None to leave that to the group's hosts."""
    if wanted.spec is None:
        return None
    state = GroupState(release=None, spec=wanted.spec, config=wanted.config)
    history = view.states.read_history(wanted.group)
    release = list_candidates(state, history, does_newest_need_edit=False)[0]
    return str(release) if release.is_full or history[-1].release is not None else None


def require_planned_state(view: FleetView, request: PublishFleet, publication: Publication) -> None:
    """Raise ConflictError if the fleet is no longer what the client has planned with."""
    revision = view.document.revision
    if request.expected_revision != revision:
        cause = f"is at revision {revision}, not {request.expected_revision}"
        raise ConflictError(SUBJECT, cause, next=APPLY_AGAIN, current=revision)
    for name, group in (request.groups or {}).items():
        version = view.read_record(name).current_config.version
        if name in publication.changing and version != group.seen_version:
            raise build_conflict_error(ServiceGroup.parse(name), version)


def refuse_restricted_keys_on_shares(host: Host, declaration: Declaration) -> None:
    """Raise ConflictError if a key that only some hosts may read would move to a share."""
    for name, service in declaration.services.items():
        if name not in declaration.data or declaration.data[name].share is None:
            continue
        group = str(service.parse().service_group)
        domains = list_restricted_domains(list_secret_names(host.records, group))
        if domains and not host.data_guard.uses_share(group):
            cause = (
                "cannot get shared-data, because only some hosts may now read the key of "
                f"{summarize_names(domains)}"
            )
            raise ConflictError(name, cause, next=APPLY_AGAIN)


def choose_revision(view: FleetView, declaration: Declaration) -> int:
    """Return a number above every revision that this host or one of the groups has followed."""
    host = view.host
    # After the ring was restored, this host's memory or a mark may know of a later revision.
    memory = host.parts[Convergers].get(view.owner).memory.current
    revisions = [view.document.revision, memory.revision]
    for name in declaration.list_groups():
        rollout = host.rollouts.get_rollout(ServiceGroup.parse(name))
        if rollout and rollout.mark and rollout.mark.is_newer_than(revisions[0]):
            revisions.append(rollout.mark.revision)
    return max(revisions) + 1


def encode_body(content: Content, request: PublishFleet) -> bytes:
    summary = one_line(request.summary, SUMMARY_MAX)
    return encode_document(
        content, by=request.by, at=clock.wall(), summary=summary, checkout=request.checkout
    )
