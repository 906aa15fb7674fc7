"""Handle `config apply` and `config revert`, which reconfigure a service group on all hosts.

- A document must be TOML within the size limit, match the schemas of all group members on this
  host, and render with their templates and current binds. Otherwise it is rejected and nothing
  changes.
- The ring assigns the next version by compare-and-set. After a conflict, the values are merged
  again.
- The response is sent once every reachable member has reported its result.
- A group without members accepts any document without nan or inf. Members validate the document
  when they start.

A *document* is one version of a group's configuration, stored in the ring. A document reaches the
members either all at once or in batches, through a rollout. `host.proposer` starts rollouts, and
`host.census` lists each group's members. See config_change.py for how the new document is built,
config_store.py for its validation, config_wait.py for the members' results, config_fallback.py for
what a member does if it cannot use a version, and config_view.py for displaying configuration.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import nullcontext
from functools import partial
from typing import Any

from msgspec.structs import replace

from steadlib.errors import ConflictError
from steadlib.limits import RING_CONFIG_KEPT
from supervisor.api.commands.configuration.config_change import (
    ConfigEdit,
    check_earlier_config,
    contains_edit,
    describe_empty_input,
)
from supervisor.api.commands.configuration.config_store import (
    Effect,
    find_release_to_configure,
    get_base_document,
    preview_document,
    read_secrets,
    store,
    store_for_release,
)
from supervisor.api.commands.configuration.config_wait import wait_for_members
from supervisor.api.commands.deploy_view import resolve_config_group
from supervisor.api.commands.handlers import handler
from supervisor.api.host import Host
from supervisor.base.control.client import ProgressCallback
from supervisor.base.control.messages import Request
from supervisor.cluster.rollout.core.document import Mode, Rollout
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.model.groups.config import ConfigDocument
from supervisor.model.groups.web_routes import describe_shared_claims
from supervisor.model.messages.config import ApplyConfig, ConfigChange, ConfigResult, RevertConfig
from supervisor.model.spec import update_policy
from supervisor.model.spec.spec import ServiceGroup
from supervisor.model.spec.update_policy import Policy
from supervisor.model.template_rendering.disclosure import Disclosure
from supervisor.model.template_rendering.release import build_web_table
from supervisor.ring.write_retry import retry_on_stale_write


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
    check_earlier_config(host, group, old_document.parse_table(group))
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
    result = await wait_for_members(host, edit, rollout, result, request, say)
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
