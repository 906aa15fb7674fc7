"""Handle the requests that change a project's variables, roll it back or stop it, without its file.

Such an *edit* starts from the project's declaration, and is published like a file. It changes only
the release and the configuration of the application, or the desired states.

If the last change has failed, the declaration has what the hosts have undone. The edit then
declares what they run instead, so that it does not try the failed release or value again.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from msgspec.structs import replace

from hart.config.layers import key_path, merge
from hart.config.secret_reference import RING, references
from hart.ident import Ident
from hart.toml import dumps
from steadlib.errors import ConflictError, DeniedError, NotFoundError
from steadlib.listing import summarize_names
from supervisor.api.commands.configuration.config_change import remove_keys
from supervisor.api.commands.handlers import handler
from supervisor.api.commands.services import admission
from supervisor.api.host import Host
from supervisor.base.control.client import ProgressCallback
from supervisor.fleet import project_states
from supervisor.fleet.core import project_history, project_variables
from supervisor.fleet.core.declaration import ConfigScope, Declaration
from supervisor.fleet.core.group_comparison import Standing, is_same_config, read_table
from supervisor.fleet.core.owners import (
    FLEET_FILE,
    describe_owner,
    format_command,
    name_application,
)
from supervisor.fleet.core.project_history import Command, Entry, build_refusal
from supervisor.fleet.core.status_types import Checkout
from supervisor.fleet.data.keeper import DataKeeper
from supervisor.fleet.fleet_view import FleetView, read_view
from supervisor.fleet.group_validation import GroupCheck
from supervisor.fleet.messages import GroupRequest, PublishFleet
from supervisor.fleet.package_needs import read_needs
from supervisor.fleet.planning_messages import CheckGroups, GroupDraft
from supervisor.fleet.project_messages import (
    EditResult,
    GetProjectHistory,
    ProjectEdit,
    ProjectHistory,
    RollBackProject,
    SetVariables,
    StopProject,
)
from supervisor.fleet.publisher import Publisher, publish_checked
from supervisor.fleet.ring_inspection import list_file_keys
from supervisor.model.groups.config import hash_text, parse_document
from supervisor.model.groups.config_form import flatten_leaves
from supervisor.model.secrets.sealed import list_secret_names
from supervisor.model.spec.spec import DesiredState


@handler()
async def get_history(
    host: Host, request: GetProjectHistory, _: ProgressCallback
) -> ProjectHistory:
    view = read_project(host, request.owner)
    history, target = project_states.read_history(view), None
    if project_history.is_simply_revertible(history):
        with suppress(ConflictError):
            target = choose_target(view, history, None)
    return ProjectHistory(
        revision=view.document.revision,
        entries=[omit_values(entry) for entry in project_history.select_shown(history)],
        is_changing=project_states.is_changing(view),
        revertible_to=target and omit_values(target),
    )


def omit_values(entry: Entry) -> Entry:
    """Omit the variables, and their hash, against which the role `view` could test guesses."""
    return replace(entry, config=entry.config._replace(hash=""), former_values=None)


@handler()
async def set_variables(host: Host, request: SetVariables, say: ProgressCallback) -> EditResult:
    await admission.await_ring(host, say)
    edit = Edit(read_project(host, request.owner), request)
    refuse_emptied_data(host, edit.declaration)
    values = parse_document(edit.group, 1, request.body).parse_table(edit.group)
    paths = [*flatten_leaves(values), *(tuple(key_path(key)) for key in request.unset)]
    edit.declaration = project_variables.hand_over(edit.declaration, edit.spec, paths)
    config = remove_keys(merge(edit.config, values), request.unset, edit.group)
    if missing := edit.list_missing_secrets(values):
        advice = "run the command again"
        raise NotFoundError(f"the value of {missing[0]}", "is not stored", next=advice)
    return await edit.publish(config, Command.SET, say, is_overlapping=request.may_skip_turns)


@handler()
async def roll_back(host: Host, request: RollBackProject, say: ProgressCallback) -> EditResult:
    await admission.await_ring(host, say)
    view = read_project(host, request.owner)
    edit, history = Edit(view, request), project_states.read_history(view)
    is_simple = request.number is None and project_history.is_simply_revertible(history)
    if not (request.is_privileged or is_simple):
        cause = "requires the administer role, unless it reverts only the last code or variables"
        raise DeniedError("this rollback", cause, next="ask an administrator", status=403)
    if not edit.spec.should_run or view.is_stopped(edit.group):
        raise NotFoundError(edit.spec.name, "is not running", next=format_command(view.owner, "up"))
    refuse_emptied_data(host, edit.declaration)
    target = choose_target(view, history, request.number)
    if (earlier := project_states.read_variables(view, edit.group, history, target)) is None:
        raise build_refusal(view.owner, target, "has variables that are no longer stored")
    scope = edit.declaration.config_scopes.get(str(edit.group), ConfigScope())
    config = project_variables.build_rollback_config(edit.config, earlier, scope, edit.spec)
    if missing := edit.list_missing_secrets(config):
        cause = f"needs a value of {summarize_names(missing)} that is no longer stored"
        raise build_refusal(view.owner, target, cause)
    if not await edit.change_release(target.release):
        raise build_refusal(view.owner, target, "is no longer stored")
    source = target.checkout if project_history.has_same_settings(history, target) else None
    result = await edit.publish(config, Command.ROLLBACK, say, source=source)
    return replace(result, commit=target.commit)


@handler()
async def stop_project(host: Host, request: StopProject, say: ProgressCallback) -> EditResult:
    await admission.await_ring(host, say)
    view = read_project(host, request.owner)
    declaration = declare_running(view)
    specs = {name: service.parse() for name, service in declaration.services.items()}
    services = {
        name: replace(
            service, spec=dataclasses.replace(specs[name], desired=DesiredState.DOWN).render()
        )
        for name, service in declaration.services.items()
    }
    publication = build_publication(view, request, replace(declaration, services=services), "down")
    revision = await publish_checked(host, publication, say, command=Command.SET)
    release = str(specs[name_application(view.owner)].ident)
    return EditResult(revision=revision, release=release, changed=[])


def build_publication(
    view: FleetView, request: ProjectEdit, declaration: Declaration, summary: str
) -> PublishFleet:
    """Return the request for a declaration whose groups keep their configurations."""
    # The last checkout stays in the history, so that an outdated clone is still noticed.
    checkouts = (entry.checkout for entry in reversed(view.list_history()) if not entry.has_failed)
    return PublishFleet(
        by=request.by if request.is_remote else request.author or request.by,
        declaration=declaration,
        expected_revision=request.expected_revision,
        summary=summary,
        checkout=next(filter(None, checkouts), None),
        groups={},
        retry=True,
    )


def read_project(host: Host, owner: str) -> FleetView:
    view = read_view(host, owner)
    if owner == FLEET_FILE or name_application(owner) not in view.declaration.services:
        raise NotFoundError(describe_owner(owner), "has no deployed application")
    return view


def refuse_emptied_data(host: Host, declaration: Declaration) -> None:
    """Refuse an edit while a service runs without its files, because it would not start again."""
    for name in sorted(declaration.services):
        if hosts := host.parts[DataKeeper].build_status(name).emptied_on:
            restoring = format_command(declaration.owner, "restore ID")
            accepting = format_command(declaration.owner, f"--on {hosts[0]} svc accept-data {name}")
            raise ConflictError(
                name,
                f"has lost or deleted its files on {summarize_names(hosts)}",
                next=f"run {restoring} with an earlier backup, or {accepting}",
            )


def choose_target(view: FleetView, history: tuple[Entry, ...], number: int | None) -> Entry:
    builds = {build.release for build in view.declaration.builds}
    return project_history.choose_target(view.owner, history, number, builds)


class Edit:
    """One edit. `declaration`, `spec` and `config` begin as what the project runs."""

    def __init__(self, view: FleetView, request: ProjectEdit) -> None:
        if request.expected_revision != view.document.revision:
            cause = "was changed by another command in the meantime; nothing was changed"
            advice = format_command(view.owner, "releases")
            raise ConflictError(name_application(view.owner), cause, next=advice)
        refuse_unfinished_removals(view)
        self._view, self._request = view, request
        self.declaration = declare_running(view)
        self.spec = self.declaration.services[name_application(view.owner)].parse()
        self.group = self.spec.service_group
        self.config = view.read_record(str(self.group)).current_config.parse_table(self.group)

    def list_missing_secrets(self, config: Mapping[str, Any]) -> list[str]:
        """Return the keys that refer to a secret of the group which the ring does not have."""
        prefix = f"{self.group}/"
        stored = set(list_secret_names(self._view.host.records, str(self.group)))
        return sorted(
            project_variables.name_key(tuple(map(str, path)))
            for path, secret in references(config).items()
            if secret.source == RING and secret.name.startswith(prefix)
            if secret.name.removeprefix(prefix) not in stored
        )

    async def change_release(self, release: str) -> bool:
        """Declare another release, and return whether its package can be read."""
        if release == str(self.spec.ident):
            return True
        self.spec = dataclasses.replace(self.spec, ident=Ident.parse(release))
        if (package := await self._prepare_check("").find_likely_release()) is None:
            return False
        name, declaration = self.spec.name, self.declaration
        service = replace(declaration.services[name], spec=self.spec.render())
        self.declaration = replace(
            declaration,
            services=declaration.services | {name: service},
            needs=declaration.needs | {name: read_needs(package).without_literals()},
        )
        return True

    def _prepare_check(self, config: str) -> GroupCheck:
        request = CheckGroups(
            drafts={str(self.group): GroupDraft(spec=self.spec.render(), config=config)},
            depot_url=self.declaration.depot_url,
            depot_authority=self.declaration.depot_authority,
            origin_keys=self.declaration.origin_keys,
        )
        return GroupCheck(self._view, str(self.group), request)

    async def publish(
        self,
        config: Mapping[str, Any],
        command: Command,
        say: ProgressCallback,
        *,
        is_overlapping: bool = False,
        source: Checkout | None = None,
    ) -> EditResult:
        """Validate the application's new configuration against its release, and publish both.

        `source` replaces the commit that a clone must include from now on.
        """
        view, request = self._view, self._request
        verdict = await self._prepare_check(dumps(config)).run()
        changed = project_variables.list_changed_keys(self.config, read_table(verdict.config))
        summary = f"{command} {summarize_names(changed) if changed else self.spec.name}"
        group = replace(self._stage(verdict.config, verdict.release), is_overlapping=is_overlapping)
        publication = replace(
            build_publication(view, request, self.declaration, summary),
            groups={str(self.group): group},
        )
        if source is not None:
            publication = replace(publication, checkout=source)
        revision = await publish_checked(view.host, publication, say, command=command)
        return EditResult(revision=revision, release=str(self.spec.ident), changed=changed)

    def _stage(self, text: str, release: str | None) -> GroupRequest:
        current = self._view.read_record(str(self.group)).current_config
        if is_same_config(text, current.values_text):
            text = current.values_text
        self._view.host.parts[Publisher].stage(text)
        return GroupRequest(
            config_hash=hash_text(text),
            release=release,
            seen_version=current.version,
            has_variables=True,
        )


def refuse_unfinished_removals(view: FleetView) -> None:
    """Refuse an edit that would inherit a removal, although the running release needs that."""
    advice = format_command(view.owner, "up")
    for progress in view.changes:
        if progress.has_failed and (retained := sorted(progress.change.retained_services)):
            cause = f"its failed deployment has yet to remove or move {summarize_names(retained)}"
            raise ConflictError(describe_owner(view.owner), cause, next=f"first complete {advice}")


def declare_running(view: FleetView) -> Declaration:
    """Return the declaration with the specs and keys to which a failed change has returned."""
    declaration, advice = view.declaration, format_command(view.owner, "up")
    services, scopes = dict(declaration.services), dict(declaration.config_scopes)
    for name, service in declaration.services.items():
        group = service.parse().service_group
        if view.compare(str(group)).standing is not Standing.UNDONE:
            continue
        spec = view.read_record(str(group)).current_spec or service.spec
        if not view.content.approves_spec(str(group), spec):
            raise ConflictError(name, "runs with settings that were not deployed", next=advice)
        services[name] = replace(service, spec=spec)
        if file_keys := list_file_keys(view, group, Standing.UNDONE):
            scope = scopes.get(str(group), ConfigScope())
            scopes[str(group)] = project_variables.keep_owning(scope, file_keys)
    return replace(declaration, services=services, config_scopes=scopes)
