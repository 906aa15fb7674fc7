"""Handle `config apply` and `config revert`, which reconfigure a service group on all hosts.

- A document must be TOML within the size limit, match the schemas of all group members on this
  host, and render with their templates and current binds. Otherwise it is rejected and nothing
  changes.
- The ring assigns the next version by compare-and-set. After a conflict, the values are merged
  again.
- The response is sent once every reachable member has reported its result.
- A group without members accepts any document without nan or inf. Members validate the document
  when they start.

A *document* is one version of a group's configuration, stored in the ring (the cluster of
supervisors). A document reaches the members either all at once or in batches, through a rollout.
`host.proposer` starts rollouts, and `host.census` lists each group's members.
See config_change.py for how the new document is built, config_fallback.py for what a member
does if it cannot use a version, and config_view.py for displaying configuration.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from contextlib import nullcontext, suppress
from functools import partial
from typing import Any, Final

from msgspec import Struct, structs
from msgspec.structs import replace

from hart.config.secret_reference import SecretReference, references
from hart.ident import Ident
from hart.installed.tree import InstalledPackage
from steadlib import legacy_text
from steadlib.errors import (
    ConflictError,
    ErrorCode,
    InputError,
    NotFoundError,
    ServiceError,
)
from steadlib.limits import RING_CONFIG_KEPT
from supervisor.api.commands import update_view
from supervisor.api.commands.configuration.config_change import (
    ConfigEdit,
    build_conflict_error,
    compose_document,
    contains_edit,
    describe_empty_input,
    find_hidden_keys,
)
from supervisor.api.commands.deploy_view import resolve_config_group, wait_for_rollout
from supervisor.api.commands.handlers import handler
from supervisor.api.host import Host
from supervisor.api.waiter import include_trial, wait_for_change, warn_about_unpermitted
from supervisor.base import clock
from supervisor.base.control.client import ProgressCallback
from supervisor.base.control.messages import Request
from supervisor.base.text import summarize_names
from supervisor.cluster.rollout.core.document import Mode, Rollout
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.model.groups import acknowledgements
from supervisor.model.groups.change_outcome import (
    CONFIG_CODES,
    ChangeOutcome,
    ChangeState,
    judge_tally,
)
from supervisor.model.groups.config import NO_REVISION, ConfigDocument, make_config_key
from supervisor.model.groups.config_diff import diff_configs
from supervisor.model.groups.web_routes import describe_shared_claims
from supervisor.model.lifecycle.events import BACKOFF_STATES, UP_STATES
from supervisor.model.messages.config import (
    ApplyConfig,
    ConfigChange,
    ConfigResult,
    RevertConfig,
    ServiceEffect,
)
from supervisor.model.messages.config_view import KeyChange
from supervisor.model.messages.deploy import RolloutStatus
from supervisor.model.spec import update_policy
from supervisor.model.spec.spec import ServiceGroup, ServiceSpec
from supervisor.model.spec.update_policy import Policy
from supervisor.model.template_rendering.core import restart_or_reload
from supervisor.model.template_rendering.core.binds import NotFedError, resolve_binds
from supervisor.model.template_rendering.core.restart_or_reload import FileAction
from supervisor.model.template_rendering.disclosure import Disclosure, redact_config
from supervisor.model.template_rendering.release import (
    PreparedRelease,
    Rendering,
    build_web_table,
    configure_newest,
    merge_and_validate_config,
    prepare_release,
)
from supervisor.model.template_rendering.rendering import render_release
from supervisor.ring.lock.sessions import get_signer
from supervisor.ring.write_retry import is_stale, retry_on_stale_write
from supervisor.service.depot.release_check import check_release
from supervisor.service.instance import Service
from supervisor.service.logs.query import suggest_log_command

RETRY_HINT: Final = "stead config history {}; then repeat the command"


class Effect(Struct, frozen=True, kw_only=True):
    """The effect of a configuration document on one group member.

    `rendering` is None if the member's binds are not satisfied. In that case the document was only
    validated against the schema.
    """

    service: Service
    action: FileAction | None  # What the service does, or None if nothing until its next start.
    reason: str  # The reason for that action.
    changed_keys: list[KeyChange]
    rendering: Rendering | None

    def to_row(self) -> ServiceEffect:
        return ServiceEffect(
            service=self.service.name,
            effect=str(self.action) if self.action is not None else "at its next start",
            reason=self.reason,
            changed=self.changed_keys,
        )


@handler(allows_empty_group=True)
async def apply(host: Host, request: ApplyConfig, say: ProgressCallback) -> ConfigResult:
    group = resolve_config_group(host, request.group)
    prepared = find_release_to_configure(host, group)
    edit = ConfigEdit(
        group=group,
        body=request.body,
        schema=prepared.schema if prepared is not None else None,
        default_config=prepared.default_config if prepared is not None else "",
        is_from_command_line=request.is_from_command_line,
        replaces_all=request.replace,
        unset_keys=tuple(request.unset),
        version=request.version,
        expected_version=request.expected_version,
        by=format_author(host, request),
        reason=request.operator_reason,
        privileged=request.is_privileged,
    )
    return await apply_change(host, edit, request, say)


@handler()
async def revert(host: Host, request: RevertConfig, say: ProgressCallback) -> ConfigResult:
    """Apply the contents of an earlier version as a new version."""
    group = resolve_config_group(host, request.group)
    version = request.version
    old_document = host.group_configs.get_document(group, version)
    old_document.parse_table(group)  # This raises an error if the old version cannot be parsed.
    is_recent = old_document in host.group_configs.list_stored(group)[: RING_CONFIG_KEPT - 2]
    reason = f"revert to version {version}"
    if request.operator_reason:
        reason += f": {request.operator_reason}"
    edit = ConfigEdit(
        group=group,
        body=old_document.text.encode(),
        # An active version that is leaving the history is stored again, although nothing changes.
        version=None if is_recent else host.group_configs.current_version(group) + 1,
        replaces_all=True,
        expected_version=request.expected_version,
        by=format_author(host, request),
        reason=reason,
        privileged=request.is_privileged,
    )
    return await apply_change(host, edit, request, say)


def resolve_policy(host: Host, group: ServiceGroup, options: Mapping[str, object] | None) -> Policy:
    """Return the group's update policy, overridden by the options for this rollout."""
    return update_policy.validate_policy(
        update_policy.read(options or {}, "policy", host.proposer.policy_of(group)), "policy"
    )


def refuse_rollout_options(
    request: ConfigChange, subject: str, reason: str, extra_hint: str = ""
) -> None:
    """Raise ConflictError if the request has rollout options.

    Call this when the change will not start a rollout, because the user would otherwise rely on
    limits that are not enforced.
    """
    if options := [f"--{key.replace('_', '-')}" for key in sorted(request.policy or {})]:
        option_names = " and ".join(options)
        raise ConflictError(
            subject,
            f"{option_names} would have no effect because this change does not start a rollout: "
            f"{reason}",
            next=f"omit {option_names}{extra_hint}",
        )


def refuse_options_unless_rolling(host: Host, group: ServiceGroup, request: ConfigChange) -> None:
    if host.census.reachable_members(group) and not host.proposer.uses_rolling_strategy(group):
        rolling_hint = (
            f", or on each host: stead svc load ORIGIN/{group.service} --force --strategy rolling"
        )
        refuse_rollout_options(
            request,
            f"configuration of {group}",
            "no member uses the rolling strategy",
            rolling_hint,
        )


def format_author(host: Host, request: Request[Any]) -> str:
    """Return the author of a change, for the history."""
    return f"{request.by or 'somebody'}@{host.sys.hostname}"


def choose_disclosure(request: Request[Any], *, reveal: bool = False) -> Disclosure:
    """Return how much of a configuration the caller may see."""
    if not request.is_privileged:
        return Disclosure.PUBLIC
    return Disclosure.ALL if reveal else Disclosure.UNMARKED


async def apply_change(
    host: Host, edit: ConfigEdit, request: ConfigChange, say: ProgressCallback
) -> ConfigResult:
    """Validate and store a change, start its rollout if needed, and wait for the members."""
    group = edit.group
    policy = resolve_policy(host, group, request.policy) if request.policy is not None else None
    refuse_options_unless_rolling(host, group, request)
    if policy is not None and not host.proposer.uses_rolling_strategy(group):
        say(
            f"no service is running in {group}, so no rollout will start and the rollout options "
            "have no effect"
        )
    if notice := describe_empty_input(edit, get_base_document(host, edit)):
        say(notice)
    dry_run = request.dry_run
    with host.journal.redactor.restore_in_errors(privileged=request.is_privileged):
        # Reading secrets can be slow, so do it before taking the group's lock.
        attempted_secrets = (
            set() if dry_run else await read_secrets(host, group, preview_document(host, edit))
        )
    async with nullcontext() if dry_run else host.proposer.config_lock(group):
        with host.journal.redactor.restore_in_errors(privileged=request.is_privileged):
            document, effects, is_new = await store(
                host,
                edit,
                say,
                choose_disclosure(request),
                dry_run=dry_run,
                attempted_secrets=attempted_secrets,
            )
        result = ConfigResult(
            group=str(group),
            version=document.version,
            effects=[effect.to_row() for effect in effects],
            applied=not dry_run,
            changed=is_new,
        )
        if dry_run:
            report_dry_run_limits(host, group, document, say)
            return result
        if is_new:
            _announce_version(host, edit, document, effects)
        _report_effects(host, effects, say)
        rollout = None
        if is_new and document.uses_rollout:
            rollout = await roll_out(host, edit, document, policy, say)
    result = await _wait_for_members(host, edit, rollout, result, request, say)
    refuse_overwritten(host, edit, document)
    return result


def _announce_version(
    host: Host, edit: ConfigEdit, document: ConfigDocument, effects: list[Effect]
) -> None:
    """Record a new version in the journal and notify the local services."""
    host.journal.write(
        "config",
        str(edit.group),
        f"version {document.version} applied",
        by=edit.by,
        why=edit.reason,
        effects=[effect.to_row().effect for effect in effects],
    )
    host.sync.notify_services_soon()


def _report_effects(host: Host, effects: list[Effect], say: ProgressCallback) -> None:
    for effect in effects:
        say(f"{effect.service.name}: {effect.to_row().effect}: {effect.reason}")
    for warning in find_shared_domains(host, effects):
        say(warning)


async def _wait_for_members(
    host: Host,
    edit: ConfigEdit,
    rollout: Rollout | None,
    result: ConfigResult,
    request: ConfigChange,
    say: ProgressCallback,
) -> ConfigResult:
    """Add the rollout's status to the result or, without a rollout, the members' reports."""
    wait_s = request.wait_s
    if rollout is not None:
        rollout_wait_s = 0 if rollout.mode is Mode.PAUSED else wait_s
        rollout_status = await wait_for_config_rollout(host, edit, rollout, rollout_wait_s, say)
        return structs.replace(result, rollout=rollout_status)
    if wait_s > 0:
        if not host.census.reachable_members(edit.group):
            say(
                f"no service is running in {edit.group}; the configuration will be validated when "
                "a service starts"
            )
        observe = partial(observe_edit, host, edit, result.version)
        is_harmless = {effect.effect for effect in result.effects} == {FileAction.NOTHING}
        observe_outcome = (
            include_trial(observe) if request.awaits_trial and not is_harmless else observe
        )
        warn_about_unpermitted(host, str(edit.group), say)
        tally = (await wait_for_change(host, observe_outcome, wait_s, say)).tally
        return structs.replace(
            result,
            hosts=tally.host_count,
            accepted=len(tally.accepted),
            rendered=len(tally.rendered),
            failed=[],  # A failure would have raised an error.
            superseded=list(tally.superseded),
            awaited_members=list(tally.pending),
        )
    return result


async def wait_for_config_rollout(
    host: Host, edit: ConfigEdit, rollout: Rollout, wait_s: float, say: ProgressCallback
) -> RolloutStatus:
    """Wait for a rollout and return its status, like `wait_for_rollout`.

    If the rollout is superseded by one that also contains the requested values, wait for the new
    rollout instead.
    """
    deadline = clock.now() + wait_s
    while True:
        try:
            return await wait_for_rollout(host, rollout, wait_s, say)
        except ConflictError as error:
            if error.error_code != ErrorCode.ROLLOUT_SUPERSEDED:
                raise
            successor = host.rollouts.get_rollout(edit.group)
            if successor is None:
                raise
            if not contains_edit(host.proposer.latest_config(edit.group), edit):
                raise ConflictError(
                    error.thing,
                    f"{error.cause}; the new rollout does not include your change",
                    next=RETRY_HINT.format(edit.group),
                ) from None
            say(
                f"your change is included in {successor.target}, which {successor.author} is "
                "rolling out instead"
            )
            rollout = successor
            wait_s = max(1, round(deadline - clock.now()))


def refuse_overwritten(host: Host, edit: ConfigEdit, document: ConfigDocument) -> None:
    """Raise ConflictError if a concurrent change on another host replaced this version."""
    stored = next(
        (
            candidate
            for candidate in host.group_configs.documents(edit.group)
            if candidate.version == document.version
        ),
        document,
    )
    if stored.text != document.text and not contains_edit(
        host.proposer.latest_config(edit.group), edit
    ):
        cause = (
            f"your change was not applied because {stored.author} applied a different "
            f"configuration as version {stored.version} at the same time"
        )
        if not host.ring.lock.is_locked:
            cause += "; it is applied in a few seconds unless both have changed the same key"
        raise ConflictError(f"configuration of {edit.group}", cause, next="stead ring conflicts")


def find_shared_domains(host: Host, effects: list[Effect]) -> list[str]:
    """Return a warning for each configured domain that another service also claims."""
    warnings = dict[str, None]()
    for effect in effects:
        prepared = effect.service.run.prepared
        if effect.rendering is None or prepared is None:
            continue
        table = build_web_table(effect.service.spec, prepared, effect.rendering.cfg)
        group = str(effect.service.spec.service_group)
        if table is not None:
            warnings |= dict.fromkeys(describe_shared_claims(host.census, group, table))
    return list(warnings)


def report_dry_run_limits(
    host: Host, group: ServiceGroup, document: ConfigDocument, say: ProgressCallback
) -> None:
    """Tell the user what a dry run cannot check."""
    other_hosts = [
        member.sys.hostname
        for member in host.census.reachable_members(group)
        if member.sys.member_id != host.sys.member_id
    ]
    if other_hosts:
        say(
            f"checked on this host only; {', '.join(other_hosts)} may have different ports and "
            "local values"
        )
    rollout = host.rollouts.get_rollout(group)
    active_target = host.rollouts.get_active_target(group)
    if (
        document.uses_rollout
        and rollout is not None
        and active_target is not None
        and active_target.release != rollout.base.release
    ):
        say(
            f"this change would be rolled out together with {active_target.release}, whose rollout "
            "is in progress"
        )


async def roll_out(
    host: Host,
    edit: ConfigEdit,
    document: ConfigDocument,
    policy: Policy | None,
    say: ProgressCallback,
) -> Rollout:
    """Start rolling out a configuration to the group's members in batches.

    If a release is already being rolled out, the configuration joins that rollout.
    """
    group = edit.group
    reason = edit.reason or f"configuration {document.version}"
    # The proposer calls this if it has to store the values again under a later version.
    store_again = partial(
        store_for_release, host, replace(edit, version=None, expected_version=None), release=None
    )
    rollout = await retry_on_stale_write(host.proposer.propose)(
        group,
        RolloutTarget(release=None, config=document.version),
        by=edit.by,
        why=reason,
        policy=policy,
        renew=store_again,
    )
    release_note = ""
    if rollout.target.release != rollout.base.release:
        release_note = f" together with {rollout.target.release}, whose rollout is in progress"
    pause_note = ""
    if rollout.mode is Mode.PAUSED:
        pause_note = f"; {rollout.command_reason}: stead rollout resume {group}"
    if not rollout.roster:
        say(f"{group} has no members now; its next host will roll out version {document.version}")
    elif not host.proposer.is_queued(rollout):
        say(
            f"rolling out version {document.version} to {len(rollout.roster)} "
            f"members{release_note}: {rollout.policy.describe()}{pause_note}"
        )
    return rollout


def get_base_document(host: Host, edit: ConfigEdit) -> ConfigDocument | None:
    """Return the document that a change is merged into.

    If this host lacks that version, a file counts as the complete configuration. Raise
    NotFoundError for a change of single keys, which would delete all other keys.
    """
    try:
        return host.proposer.latest_config(edit.group)
    except NotFoundError as error:
        is_file = bool(edit.body.strip()) and not edit.is_from_command_line and not edit.unset_keys
        if edit.replaces_all or is_file:
            return None
        raise NotFoundError(
            error.thing,
            error.cause,
            next=(
                "reconnect a host that has it, or pass the complete configuration: "
                f"stead config apply {edit.group} FILE"
            ),
        ) from None


def preview_document(host: Host, edit: ConfigEdit) -> ConfigDocument:
    """Return the document that would result from applying the change now."""
    return compose_document(
        edit, get_base_document(host, edit), host.group_configs.current_version(edit.group)
    )


async def read_secrets(
    host: Host,
    group: ServiceGroup,
    document: ConfigDocument,
    exclude: Collection[SecretReference] = (),
) -> set[SecretReference]:
    """Try to read the secrets that local members need and return their references."""
    if not list_local_services(host, group):
        return set()
    needed = {
        reference
        for reference in references(document.parse_table(group)).values()
        if reference not in exclude
    }
    await host.secrets.read(needed)
    return needed


async def ensure_package(
    host: Host, service: Service, release: Ident | None
) -> InstalledPackage | None:
    """Return the package for a release, installing it from the depot if necessary.

    The release defaults to the service's current release.
    """
    ident = release or service.release
    if ident is None:
        return None
    signer = get_signer()
    if signer is None or signer.release != str(ident):
        await check_release(host, service.spec, ident)
    return host.installed_packages.find(ident) or await host.depots.install(
        service.spec.url, ident, channel=service.spec.channel
    )


async def install_for_check(host: Host, edit: ConfigEdit, release: Ident | None) -> None:
    """Download the packages that `store_for_release` will need.

    Downloads can be slow, so this is done before taking the group's lock.
    """
    current_document = get_base_document(host, edit)
    new_document = compose_document(
        edit, current_document, host.group_configs.current_version(edit.group)
    )
    if new_document is not current_document:
        for service in list_local_services(host, edit.group):
            await ensure_package(host, service, release)


async def store_for_release(host: Host, edit: ConfigEdit, release: Ident | None) -> int:
    """Store a configuration to be rolled out with a release and return its version.

    The configuration is validated against that release rather than the running one.
    """
    group = edit.group
    current_version = host.group_configs.current_version(group)
    current_document = get_base_document(host, edit)
    document = compose_document(edit, current_document, current_version)
    if document is current_document:
        return document.version
    newest_document = host.group_configs.current(group)
    if (
        newest_document is not None
        and newest_document.uses_rollout
        and newest_document.text == document.text
    ):
        return newest_document.version  # An earlier attempt has already stored this text.
    refuse_to_evict_active_version(host, group, document)
    for service in list_local_services(host, group):
        if (package := await ensure_package(host, service, release)) is not None:
            with host.journal.redactor.restore_in_errors(privileged=edit.privileged):
                merge_and_validate_config(
                    host, service.spec, prepare_release(host, service.spec, package), document
                )
    await host.ring.put(
        make_config_key(group),
        replace(document, uses_rollout=True).encode_body(),
        expect=current_version,
        requested=True,
    )
    host.journal.write(
        "config",
        str(group),
        f"version {document.version} stored for a rollout",
        by=edit.by,
        why=edit.reason,
    )
    return document.version


def refuse_to_evict_active_version(
    host: Host, group: ServiceGroup, document: ConfigDocument
) -> None:
    """Raise ConflictError if storing a document could evict the active version.

    The history keeps only the last RING_CONFIG_KEPT versions. The active version is the one that
    the members should run, and it must remain there no matter how many later versions have failed.
    """
    active_version = host.rollouts.get_desired_state(group).config
    stored_versions = [stored.version for stored in host.group_configs.list_stored(group)]
    if not active_version or active_version not in stored_versions:
        return
    newer_versions = [version for version in stored_versions if version > active_version]
    if (
        # Leave room in the history for the active version and the new one.
        len(newer_versions) >= RING_CONFIG_KEPT - 2
        and document.text != host.group_configs.get_document(group, active_version).text
    ):
        raise ConflictError(
            f"configuration of {group}",
            f"{len(newer_versions)} versions are already stored after the active version "
            f"{active_version}, and another could evict it from the history",
            next=(
                f"make the active version the latest first: stead config revert {group} "
                f"{active_version}"
            ),
        )


@retry_on_stale_write
async def store(
    host: Host,
    edit: ConfigEdit,
    say: ProgressCallback,
    disclosure: Disclosure,
    *,
    dry_run: bool,
    attempted_secrets: Collection[SecretReference] = (),
) -> tuple[ConfigDocument, list[Effect], bool]:
    """Merge, validate and store a configuration document.

    Return the document, its effect on each local member, and whether it is a new version.
    If another version is stored first, the operation is retried unless the request specified a
    version.
    """
    group = edit.group
    current_version = host.group_configs.current_version(group)
    current_document = get_base_document(host, edit)
    hidden_keys = []
    if dry_run and not edit.privileged:
        hidden_keys = find_hidden_keys(
            edit,
            current_document,
            partial(redact_config, find_group_release(host, group), disclosure=disclosure),
        )
    versioned_edit = edit
    if hidden_keys and edit.version is None:
        # Force a new version, because reporting no change would confirm a guessed hidden value.
        versioned_edit = replace(edit, version=current_version + 1)
    document = compose_document(versioned_edit, current_document, current_version)
    is_new = document is not current_document
    if is_new and host.proposer.uses_rolling_strategy(group):
        document = replace(document, uses_rollout=True)
        refuse_to_evict_active_version(host, group, document)
        host.proposer.check_members_can_roll_out(group)
    local_services = list_local_services(host, group)
    await read_secrets(host, group, document, exclude=attempted_secrets)
    effects = [
        predict_effect(host, service, document, disclosure, hidden_keys)
        for service in local_services
    ]
    if is_new and not dry_run:
        try:
            await host.ring.put(
                make_config_key(group),
                document.encode_body(),
                expect=current_version,
                revision=edit.version,
                requested=True,
            )
        except ConflictError as error:
            if not is_stale(error) or edit.expected_version is not None or edit.version is not None:
                raise build_conflict_error(group, error.data.get("current")) from None
            say(f"{group} was modified concurrently; retrying")
            raise  # The decorator calls this function again.
    return document, effects, is_new


def list_local_services(host: Host, group: ServiceGroup) -> list[Service]:
    """Return the services on this host that belong to the group."""
    return [
        service
        for service in host.services.values()
        if service.spec.service_group == group and not service.is_unloading
    ]


def predict_effect(
    host: Host,
    service: Service,
    document: ConfigDocument,
    disclosure: Disclosure,
    hidden_keys: Sequence[str] = (),
) -> Effect:
    """Validate a document for one member and return the effect it would have.

    Validation errors propagate. The keys in `hidden_keys` are always reported as changed.
    """
    prepared = service.run.prepared or prepare_installed_release(host, service.spec)
    old_cfg = service.run.cfg
    if old_cfg is None:
        old_cfg, _ = configure_newest(host, service.spec, prepared, host.group_configs).result
    secrets = service.secrets.get_values(starting=False)
    cfg, _ = merge_and_validate_config(host, service.spec, prepared, document, secrets)
    changed_keys = diff_configs(
        redact_config(prepared, old_cfg, disclosure),
        redact_config(prepared, cfg, disclosure),
        old_cfg,
        cfg,
        always_include=hidden_keys,
    )
    try:
        bound, _ = resolve_binds(
            service.spec,
            prepared.package.metadata,
            host.census,
            service.run.bound_members,
            is_waiting_to_start=False,
        )
        rendering = render_release(
            host,
            service.spec,
            prepared,
            document=document,
            census=host.census,
            binds=bound,
            secrets=secrets,
        )
    except NotFedError as error:  # A bind, which is a dependency on another group, is unsatisfied.
        return Effect(
            service=service,
            action=None,
            reason=error.cause,
            changed_keys=changed_keys,
            rendering=None,
        )
    action, reason = _predict_action(service, rendering, hidden_keys)
    return Effect(
        service=service,
        action=action,
        reason=reason,
        changed_keys=changed_keys,
        rendering=rendering,
    )


def _predict_action(
    service: Service, rendering: Rendering, hidden_keys: Sequence[str]
) -> tuple[FileAction | None, str]:
    """Return what a service would do with newly rendered files, and the reason."""
    if service.machine.state in BACKOFF_STATES:
        return (
            FileAction.RESTART,
            "the service is waiting after a failure and is retried immediately",
        )
    if service.machine.state not in UP_STATES:
        return None, f"the service is {service.machine.state}"
    if hidden_keys:
        return FileAction.RESTART, (
            f"worst case: comparing the hidden value of {summarize_names(hidden_keys)} requires "
            "the administer role"
        )
    # Compare the files and inputs with which the service is running to the new ones.
    last_run = service.records.current.run
    verdict = restart_or_reload.choose_file_action(
        last_run.applied, rendering.digests, last_run.basis, rendering.inputs
    )
    return verdict.action, verdict.reason


def find_group_release(host: Host, group: ServiceGroup) -> PreparedRelease | None:
    """Return the group's prepared release, or None if it is not installed on this host.

    A local member's release takes precedence over the releases that other hosts run.
    """
    for service in list_local_services(host, group):
        return service.run.prepared or prepare_installed_release(host, service.spec)
    for release in dict.fromkeys(member.pkg for member in host.census.members(group)):
        with suppress(InputError, ServiceError):
            if (package := host.installed_packages.find(release)) is not None:
                return prepare_release(host, ServiceSpec(ident=release.family), package)
    return None


def find_release_to_configure(host: Host, group: ServiceGroup) -> PreparedRelease | None:
    """Return the release whose schema and defaults determine the types of the group's values.

    If the group's release is not known yet, use the installed package that has the service's name,
    provided there is exactly one.
    """
    prepared = find_group_release(host, group)
    if prepared is None:
        families = {
            package.ident.family
            for package in host.installed_packages.list()
            if package.ident.name == group.service
        }
        if len(families) == 1:
            ident = families.pop()
            prepared = prepare_release(
                host, ServiceSpec(ident=ident), host.installed_packages.get(ident)
            )
    return prepared


def prepare_installed_release(host: Host, spec: ServiceSpec) -> PreparedRelease:
    return prepare_release(host, spec, host.installed_packages.get(spec.ident))


def observe_edit(host: Host, edit: ConfigEdit, version: int) -> ChangeOutcome:
    """Return the outcome of a version, or of a successor that also has the requested values."""
    outcome = observe_config(host, edit.group, version)
    if outcome.state is ChangeState.SUPERSEDED:
        latest = host.proposer.latest_config(edit.group)
        if latest is not None and contains_edit(latest, edit):
            return observe_config(host, edit.group, latest.version)
    return outcome


def observe_config(host: Host, group: ServiceGroup, version: int) -> ChangeOutcome:
    """Return the outcome of a version that is applied without a rollout."""
    tally = acknowledgements.tally_acknowledgements(host.census.members(group), version)
    state, reason = judge_tally(tally), str(tally)
    hint = f"to see which hosts use this version: stead config history {group}"
    if (rollback := find_rollback(host, group, version)) is not None:
        if rollback.failure:
            failure, hook = rollback.failure, rollback.failed_hook
        else:  # Older hosts describe the failure only in the document's reason.
            failure, hook = legacy_text.parse_config_failure(rollback.reason, version)
        state, reason = (
            ChangeState.ROLLED_BACK,
            f"{failure}; rolled back as version {rollback.version}",
        )
        hint = get_failure_hint(host, group, rollback) or suggest_log_command(group.service, hook)
    elif tally.failed:
        working_version = find_last_working_version(host, group, version)
        undo = f"stead config revert {group} {working_version}, or " if working_version else ""
        reason, hint = f"{tally}; it was not rolled back", f"{undo}apply a corrected configuration"
    elif tally.superseded and host.group_configs.current_version(group) <= version:
        state = ChangeState.PENDING  # The newer version may be a rollback that has yet to arrive.
    elif tally.superseded:
        state = ChangeState.SUPERSEDED
        reason = f"was replaced by version {host.group_configs.current_version(group)}"
    data = {"version": version, "accepted": len(tally.accepted), "rendered": len(tally.rendered)}
    subject = f"configuration {version} of {group}"
    return ChangeOutcome(state, subject, reason, hint, tally, CONFIG_CODES, data)


def find_rollback(host: Host, group: ServiceGroup, version: int) -> ConfigDocument | None:
    """Return the document that rolled back the given version, if any."""
    for document in host.group_configs.documents(group):
        if version != NO_REVISION and document.reverted_version == version:
            return document
    return None


def get_failure_hint(host: Host, group: ServiceGroup, rollback: ConfigDocument) -> str:
    """Return the local service's troubleshooting hint if this host made the rollback."""
    service = update_view.find_local_service(host, group)
    if service is not None and rollback.author == f"stead@{host.sys.hostname}":
        return service.config_trial.suggested_command
    return ""


def find_last_working_version(host: Host, group: ServiceGroup, version: int) -> int | None:
    """Return the last earlier version that worked on this host, if it is still stored."""
    service = update_view.find_local_service(host, group)
    working_version = service.records.current.proven if service is not None else None
    if (
        working_version
        and working_version < version
        and working_version in host.group_configs.versions(group)
    ):
        return working_version
    return None
