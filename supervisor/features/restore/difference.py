"""Build the preview of a restore by comparing each service group's current state with a past one.

Configuration values are redacted for the caller. A value is shown only if the schemas of both
releases allow it. If either release is not installed on this host, all values are hidden. Domains
and paths are always shown, because they are also public in the *census*, the list of each group's
members that all hosts of the ring share.

`CurrentGroup` and `GroupPlan` in core/plan.py explain their fields.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from hart.config.secret_reference import RING, new_references
from hart.ident import Ident
from steadlib.errors import ConflictError, InputError, ServiceError, SteadError, with_next
from supervisor.api.commands.configuration.config_change import check_earlier_config
from supervisor.base import clock
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.cluster.rollout.freeze import describe_freeze
from supervisor.features.restore.core.history import UnknownState
from supervisor.features.restore.core.plan import (
    CurrentGroup,
    GroupAction,
    GroupPlan,
    parse_config,
    plan_group,
)
from supervisor.features.restore.driver import is_quarantined_by_restore
from supervisor.features.restore.messages import Comparison, GroupDifference, KeyComparison
from supervisor.features.restore.recorder import read_history
from supervisor.model.groups.config_diff import diff_configs
from supervisor.model.groups.web_routes import iter_claims, iter_member_claims
from supervisor.model.groups.web_table import (
    WEB_KEY,
    has_web_table,
    read_web_table,
    without_web_table,
)
from supervisor.model.secrets import sealed
from supervisor.model.spec.spec import ServiceGroup, ServiceSpec, Strategy
from supervisor.model.spec.update_policy import Policy
from supervisor.model.spec.windows import explain_closed_windows
from supervisor.model.template_rendering.disclosure import Disclosure, redact_config
from supervisor.model.template_rendering.release import (
    PreparedRelease,
    defines_web_key,
    prepare_release,
)

if TYPE_CHECKING:
    from supervisor.api.host import Host

# The maximum number of changed keys shown per group. The reply for all groups must fit in
# CONTROL_REPLY_MAX.
RESTORE_KEYS_SHOWN: Final = 200
NOT_INSTALLED_NOTE: Final = (
    "values are hidden because one of the releases is not installed on this host; "
    "use --on HOST to view them from a member of the group"
)


def inspect_group(host: Host, group: ServiceGroup, policy: Policy) -> CurrentGroup:
    """Collect the facts about a group that a restore's plan depends on."""
    members = host.census.members(group)
    # This is the target of a rollout in progress, unless that rollout is rolling back.
    active_target = host.rollouts.get_active_target(group)
    now = clock.wall()
    history = read_history(host, group)
    active_target_text = None
    with suppress(SteadError):
        if active_target is not None:
            # The first candidate is the configuration that members would use with this target.
            document = host.group_configs.candidates(group, pinned_version=active_target.config)[0]
            active_target_text = document.text if document is not None else ""
    retained_releases = history.list_retained_releases(now)
    latest_rollout = host.rollouts.get_rollout(group)
    uses_rollouts = host.proposer.uses_rolling_strategy(group)
    freeze_reason = describe_freeze(host.records, group, now)
    delay_reason = freeze_reason or explain_closed_windows(policy.windows, now)
    return CurrentGroup(
        group=group,
        history=history,
        retained_releases=retained_releases,
        members=members,
        latest_rollout=latest_rollout,
        active_target=active_target,
        active_target_text=active_target_text,
        uses_rollouts=uses_rollouts,
        delay_reason=delay_reason,
        blocked_reason=_find_obstacle(host, group),
    )


def _find_obstacle(host: Host, group: ServiceGroup) -> str:
    """Return why no rollout can be started for a group, or "" if one can."""
    read_error = host.rollouts.get_read_error(group)
    if read_error:
        return f"this host cannot read the group's rollout: {read_error}"
    # A request is queued while it waits for a rollback to finish.
    queued = host.proposer.queue.get_request(group)
    if queued is not None:
        return f"a rollout to {queued.target} is queued; to cancel it: stead rollout abort {group}"
    for member in host.census.reachable_members(group):
        if member.strategy == Strategy.AT_ONCE:
            return (
                f"{member.sys.hostname} uses the at-once strategy and would update from its "
                "channel again"
            )
    try:
        # This raises an error if the group's members cannot take part in a rollout.
        host.proposer.check_members_can_roll_out(group)
    except SteadError as error:
        return with_next(error)
    return ""


def plan_for_caller(
    host: Host,
    current: CurrentGroup,
    past_state: RolloutTarget | UnknownState,
    *,
    privileged: bool,
    allow_quarantined: bool,
    **options: bool,
) -> GroupPlan:
    """Plan the restore of one group, taking the caller's permissions into account.

    `allow_quarantined` allows a release that is quarantined after a failed rollout. A release that
    only an earlier restore quarantined is always allowed. `options` are passed to `plan_group`.
    """
    ignore_quarantine = allow_quarantined
    if not ignore_quarantine and isinstance(past_state, RolloutTarget):
        ignore_quarantine = is_quarantined_by_restore(current.latest_rollout, past_state)
    plan = plan_group(
        current, past_state, clock.format_timestamp, ignore_quarantine=ignore_quarantine, **options
    )
    if plan.changes_group:
        reason = find_secrets_obstacle(host, plan, privileged=privileged)
        if reason:
            return plan.as_blocked(reason)
    return plan


def find_secrets_obstacle(host: Host, plan: GroupPlan, *, privileged: bool) -> str:
    """Return why the old secret references cannot be restored, or "" if they can."""
    current_config, past_config = _read_configs(plan)
    try:
        check_earlier_config(host, plan.current.group, past_config)
    except ConflictError as error:
        return with_next(error)
    # The open rollout may finish before this group's step starts.
    pending_config = parse_config(plan.current.active_target_text)
    if pending_config is None:
        pending_config = current_config
    added_now = new_references(current_config, past_config)
    added_later = new_references(pending_config, past_config)
    for key, reference in (added_now | added_later).items():
        if not privileged:
            return f"restoring the secret reference in {key} requires the administer role"
        group, _, name = reference.name.partition("/")
        if reference.source == RING and name not in sealed.list_secret_names(host.records, group):
            return (
                f"{key} refers to {reference}, which no longer exists in the ring: "
                f"stead config apply --secret {group} {name}"
            )
    return ""


def _read_configs(plan: GroupPlan) -> tuple[dict[str, object], dict[str, object]]:
    """Return the group's current configuration and its configuration at the target time."""
    history = plan.current.history
    current = parse_config(history.get_config_text(plan.current.state.config)) or {}
    if plan.past_state is None:
        return current, current
    return current, parse_config(history.get_config_text(plan.past_state.config)) or {}


def _list_published_routes(current: CurrentGroup) -> list[str]:
    """Return the domains and paths that the group's reachable members serve."""
    return sorted(
        {
            domain + path
            for member in current.members
            if member.is_reachable
            for domain, path in iter_member_claims(member)
        }
    )


def _build_notes(
    plan: GroupPlan, published_routes: list[str], *, changed_key_count: int, is_schema_missing: bool
) -> list[str]:
    """Return the plan's notes, followed by those about what the preview omits."""
    notes = list(plan.notes)
    if is_schema_missing:
        notes.append(NOT_INSTALLED_NOTE)
    if changed_key_count > RESTORE_KEYS_SHOWN:
        notes.append(f"{changed_key_count - RESTORE_KEYS_SHOWN} more keys differ")
    if plan.verdict is GroupAction.LEFT and published_routes:
        notes.append(f"the group keeps its routes: {', '.join(published_routes)}")
    return notes


def build_row(
    host: Host, plan: GroupPlan, stage: int | None, disclosure: Disclosure
) -> GroupDifference:
    """Build the preview row for one group."""
    current_state = plan.current.state
    past_state = plan.past_state
    current_config, past_config = _read_configs(plan)
    should_compare = past_state is not None and plan.verdict is not GroupAction.UNCHANGED
    # The current and the past release, whose schemas mark the secrets. None means not installed.
    prepared_releases: list[PreparedRelease | None] = []
    if should_compare and past_state is not None:
        releases = dict.fromkeys([current_state.release, past_state.release])
        prepared_releases = [_prepare_if_installed(host, release) for release in releases]
    published_routes = _list_published_routes(plan.current)
    current_routes = past_routes = published_routes
    # A configuration's `[web]` table holds the group's routes, unless the package uses that key
    # itself. The routes are compared separately from the other keys.
    if should_compare and not any(
        prepared is not None and defines_web_key(prepared) for prepared in prepared_releases
    ):
        current_routes = _list_routes(current_config)
        past_routes = _list_routes(past_config)
        current_config, past_config = (
            without_web_table(table) if has_web_table(table) else table
            for table in (current_config, past_config)
        )
    changed_keys = (
        diff_configs(
            _redact(prepared_releases, current_config, disclosure),
            _redact(prepared_releases, past_config, disclosure),
            current_config,
            past_config,
        )
        if should_compare
        else []
    )
    is_schema_missing = (
        bool(changed_keys) and None in prepared_releases and disclosure is not Disclosure.ALL
    )
    notes = _build_notes(
        plan,
        published_routes,
        changed_key_count=len(changed_keys),
        is_schema_missing=is_schema_missing,
    )
    return GroupDifference(
        group=str(plan.current.group),
        action=str(plan.verdict),
        reason=plan.reason,
        stage=stage,
        hosts=len(host.census.reachable_members(plan.current.group)),
        release=Comparison(
            now=_format_release(current_state.release),
            then=_format_release(past_state.release if past_state is not None else None),
        ),
        version=Comparison(
            now=current_state.config, then=past_state.config if past_state is not None else None
        ),
        config=[
            KeyComparison(change.key, change.before, change.after)
            for change in changed_keys[:RESTORE_KEYS_SHOWN]
        ],
        schema_missing=is_schema_missing,
        routes=Comparison(now=current_routes, then=past_routes),
        notes=notes,
    )


def _format_release(release: Ident | None) -> str | None:
    return str(release) if release is not None else None


def _prepare_if_installed(host: Host, release: Ident | None) -> PreparedRelease | None:
    with suppress(InputError, ServiceError):
        if release is not None and (package := host.installed_packages.find(release)) is not None:
            return prepare_release(host, ServiceSpec(ident=release.family), package)
    return None


def _redact(
    prepared_releases: Sequence[PreparedRelease | None],
    table: Mapping[str, object],
    disclosure: Disclosure,
) -> Mapping[str, object]:
    for prepared in prepared_releases:
        if prepared is None and disclosure is not Disclosure.ALL:
            # Without the release's schema, any value could be a secret.
            table = redact_config(prepared, table, Disclosure.PUBLIC)
        else:
            table = redact_config(prepared, table, disclosure)
    return table


def _list_routes(table: Mapping[str, Any]) -> list[str]:
    with suppress(InputError):
        if has_web_table(table):
            return sorted(
                domain + path
                for domain, path in iter_claims(read_web_table(table[WEB_KEY], WEB_KEY))
            )
    return []
