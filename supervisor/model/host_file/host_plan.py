"""Plan the steps that take a host from its current state to the state in a host file.

In addition to the backup tables (see entries.py), a host file has these tables:

    [service.NAME]           spec file keys (ident, group, channel, binds, …), with defaults
    [config."NAME.GROUP"]    the group's complete configuration
    [keep]                   "NAME.GROUP" = ["key", …], for values to keep, such as secrets

Services that are not in the file are reported, but they are unloaded only on request. Groups that
are not in the file are left unchanged. If nothing needs to change, the plan is empty.

Each step corresponds to one command. Backup entries are restored first, because configuration and
services depend on them. Configuration is applied next, so that services have it when they first
start. Services then follow in start order, and unloading comes last.

This module performs no I/O.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Collection, Iterator, Mapping, Sequence
from enum import StrEnum
from typing import Any, Final

from msgspec import Struct, field
from msgspec.structs import replace

from hart.config.layers import dotted, get_path, key_path, merge
from hart.config.redacted import REDACTED
from hart.config.schema import redact
from hart.toml import dumps, loads
from steadlib.errors import ConfigError, FormatError, LimitError
from steadlib.limits import HOST_FILE_MAX, SERVICES_MAX
from steadlib.messages import to_plain
from steadlib.spelling import did_you_mean
from supervisor.base.text import to_serializable
from supervisor.model.groups.config_diff import diff_configs, values_equal
from supervisor.model.groups.config_form import flatten_leaves
from supervisor.model.groups.web_table import WEB_KEY, has_domains
from supervisor.model.host_file import entries
from supervisor.model.host_file.entries import EntryId, EntryKind, HostEntries, Restoration, Value
from supervisor.model.lifecycle.order import (
    describe_cycle,
    find_dependency_cycle,
    start_order,
    stop_order,
)
from supervisor.model.lifecycle.release_choice import needs_ring
from supervisor.model.messages.config_view import KeyChange
from supervisor.model.spec.spec import (
    SETTINGS,
    SPEC_KEYS,
    ReconcileAction,
    ServiceGroup,
    ServiceSpec,
    reconcile,
    validate_service_name,
)

TABLES: Final = ("service", "config", "keep", *EntryKind)


class HostAction(StrEnum):
    RESTORE = "restore"
    CONFIGURE = "configure"
    LOAD = "load"
    CHANGE = "change"
    START = "start"
    STOP = "stop"
    UNLOAD = "unload"


class DesiredHost(Struct, frozen=True, kw_only=True):
    """The desired state of a host, as described by a host file."""

    services: Mapping[str, ServiceSpec] = field(default_factory=dict)
    config: Mapping[ServiceGroup, Mapping[str, object]] = field(default_factory=dict)
    # The key paths whose current values are preserved.
    kept_key_paths: Mapping[ServiceGroup, Sequence[Sequence[str]]] = field(default_factory=dict)
    entries: Mapping[EntryId, Value] = field(default_factory=dict)  # The backup entries.


class AppliedConfig(Struct, frozen=True, kw_only=True):
    """The configuration that is currently applied to a group.

    `table` is None if the configuration cannot be read. `has_local_service` is true if a service of
    the group is loaded on this host. In that case the secret keys are known, provided that the
    package has a schema.
    """

    version: int
    table: Mapping[str, object] | None
    secret_keys: frozenset[str] = frozenset()
    # The keys that are exempt from a `*` wildcard in `secret_keys`.
    declared_keys: frozenset[str] = frozenset()
    has_local_service: bool = True
    has_schema: bool = True


class CurrentHost(Struct, frozen=True, kw_only=True):
    """The current state of a host.

    `groups_to_back_up` contains the groups whose configuration, files and secrets would be lost if
    this host were lost.
    """

    services: Mapping[str, ServiceSpec] = field(default_factory=dict)
    config: Mapping[ServiceGroup, AppliedConfig] = field(default_factory=dict)
    entries: HostEntries = field(default_factory=HostEntries)
    groups_to_back_up: frozenset[ServiceGroup] = frozenset()


class HostStep(Struct, frozen=True, kw_only=True):
    """A single step of a plan. Which optional fields are set depends on the action.

    - RESTORE sets `restoration`.
    - LOAD and CHANGE set `spec`. LOAD may also set `release`, the initial release to run.
    - CONFIGURE sets `config_table` to the complete configuration and `expected_version` to the
      version it replaces.

    `subject` is the service, group or backup entry that the action applies to, and `reason` is
    shown to the user.
    """

    action: HostAction
    subject: str
    reason: str
    changes: tuple[KeyChange, ...] = ()
    spec: ServiceSpec | None = None
    config_table: Mapping[str, object] | None = None
    expected_version: int = 0
    restoration: Restoration | None = None
    release: str = ""

    def to_json_row(self) -> dict[str, object]:
        return {
            "act": str(self.action),
            "subject": self.subject,
            "because": self.reason,
            "changes": to_plain(list(self.changes)),
        }


class HostPlan(Struct, frozen=True, kw_only=True):
    """The steps that bring a host to its desired state.

    `unlisted_services` lists the services that stay loaded although they are not in the file.
    `notes` holds warnings to show before asking for confirmation.
    """

    steps: tuple[HostStep, ...] = ()
    unlisted_services: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()


# Parsing and rendering of host files.


def parse(text: str | bytes, *, thing: str) -> DesiredHost:
    """Parse a host file, or raise a FormatError or ConfigError naming the table and key."""
    return parse_tables(loads(text, thing=thing, limit=HOST_FILE_MAX), thing)


def parse_tables(document: Mapping[str, object], thing: str) -> DesiredHost:
    for name in document:
        if name not in TABLES:
            raise FormatError(
                thing,
                f"has an unknown table {name!r}{did_you_mean(name, TABLES)}",
                next=f"use one of these tables: {', '.join(TABLES)}",
            )
    services = {
        name: parse_service(name, table, subject=thing)
        for name, table in get_subtables(document, "service", thing).items()
    }
    for name in services:
        if cycle := find_dependency_cycle(services, name):
            raise ConfigError(thing, f"{cycle[0]} would wait for {describe_cycle(cycle)}")
    config = {
        parse_group(name, thing): table
        for name, table in get_subtables(document, "config", thing).items()
    }
    keep = parse_keep_table(document, config, thing)
    return DesiredHost(
        services=services,
        config=config,
        kept_key_paths=keep,
        entries=entries.parse(document, thing),
    )


def refuse_empty(desired: DesiredHost, subject: str) -> None:
    """Raise FormatError if the file is empty, because --prune would unload every service.

    An empty file can be the result of a failed download.
    """
    if desired == DesiredHost():
        raise FormatError(
            subject,
            "is empty, and --prune would unload all services",
            next="to unload services, run stead svc unload NAME",
        )


def get_subtables(
    document: Mapping[str, object], name: str, subject: str
) -> Mapping[str, Mapping[str, object]]:
    section = document.get(name, {})
    if not isinstance(section, Mapping) or not all(
        isinstance(table, Mapping) for table in section.values()
    ):
        example = "[service.web]" if name == "service" else '[config."web.default"]'
        raise FormatError(
            subject, f"{name} must have a table for each name", next=f"write it as {example}"
        )
    return section


def parse_keep_table(
    document: Mapping[str, object], config: Mapping[ServiceGroup, object], subject: str
) -> dict[ServiceGroup, list[list[str]]]:
    section = document.get("keep", {})
    if not isinstance(section, Mapping):
        raise FormatError(
            subject,
            "keep is not a table",
            next='write a [keep] table with entries such as "web.default" = ["db.password"]',
        )
    keep = {}
    for name, keys in section.items():
        if not isinstance(keys, list) or not all(isinstance(key, str) for key in keys):
            raise FormatError(
                subject, f'[keep] entry {name} must be a list of keys, such as ["db.password"]'
            )
        group = parse_group(name, subject)
        if group not in config:
            raise FormatError(
                subject,
                f"{name} is in [keep] but not in [config]",
                next=f'add [config."{name}"], which may be empty',
            )
        keep[group] = [key_path(key) for key in keys]
    return keep


def parse_service(name: str, table: Mapping[str, object], *, subject: str) -> ServiceSpec:
    location = f"service {name} of {subject}"
    validate_service_name(name)
    if "name" in table:
        raise FormatError(
            location,
            "the name field is not allowed; the table name sets the service name",
            next=f"[service.{table['name']}]",
        )
    for key in table:
        if key not in SPEC_KEYS:
            raise FormatError(
                location,
                f"unknown field {key!r}{did_you_mean(key, SPEC_KEYS)}",
                next="use the keys in docs/reference/spec-file.md",
            )
    # Without `jobs`, a table with all of Habitat's keys would pass for an older host's spec file.
    defaults = {"jobs": SETTINGS["jobs"].default}
    spec = ServiceSpec.parse(dumps({**defaults, **table, "name": name}), thing=location)
    if spec.run_once:
        raise FormatError(
            location, "run_once is not allowed in a host file", next="stead svc run-once"
        )
    if spec.config_from is not None and not spec.config_from.startswith("/"):
        raise FormatError(location, f"config_from {spec.config_from} is not an absolute path")
    return spec


def parse_group(name: str, subject: str) -> ServiceGroup:
    try:
        return ServiceGroup.parse(name)
    except FormatError as error:
        example = f"{name.partition('.')[0]}.default"
        advice = f'name the group in quotes, as in [config."{example}"]'
        raise FormatError(subject, error.describe(), next=advice) from None


def render_host_file(host_state: CurrentHost, *, secrets: bool) -> tuple[str, list[str]]:
    """Render the current state as a host file, and return it with the omitted secret keys.

    The file omits default values and covers only the groups of the host's own services. If
    `secrets` is true, the file is a backup. It then also contains all backup entries and every
    group that would be lost with the host.
    """
    document: dict[str, Any] = {
        "service": {
            name: get_non_default_fields(host_state.services[name])
            for name in sorted(host_state.services)
        }
    }
    document["config"] = {}
    document["keep"] = {}
    groups = {spec.service_group for spec in host_state.services.values()}
    if secrets:
        document |= entries.render_entries(host_state.entries.values)
        groups |= host_state.groups_to_back_up
    omitted = []
    for service_group in sorted(groups):
        applied = host_state.config.get(service_group)
        if applied is None or applied.table is None or not applied.version:
            continue
        group, table = str(service_group), dict(applied.table)
        if not secrets:
            hidden = applied.secret_keys if applied.has_schema else list_possible_secrets(table)
            table, secret_paths = strip_secrets(table, hidden, applied.declared_keys)
            if secret_paths:
                document["keep"][group] = [dotted(path) for path in secret_paths]
                omitted += [f"{group}: {dotted(path)}" for path in secret_paths]
        document["config"][group] = table
    return dumps({name: table for name, table in document.items() if table}), omitted


def get_non_default_fields(spec: ServiceSpec) -> dict[str, object]:
    """Return a spec's non-default fields, excluding fields added by other programs."""
    table = loads(dataclasses.replace(spec, other={}).render(), thing="spec")
    defaults = loads(ServiceSpec(ident=spec.ident).render(), thing="spec")
    return {
        key: value
        for key, value in table.items()
        if key == "ident" or (key != "name" and value != defaults.get(key))
    }


def list_possible_secrets(
    table: Mapping[str, object], harmless: Collection[tuple[str, ...]] = ()
) -> frozenset[str]:
    """Return the keys that may be secret if no schema says which are. Routes are public."""
    paths = (path for path in flatten_leaves(table) if path not in harmless)
    return frozenset(
        dotted(path) for path in paths if not (path[0] == WEB_KEY and has_domains(table))
    )


def strip_secrets(
    table: Mapping[str, object], secrets: frozenset[str], declared: frozenset[str] = frozenset()
) -> tuple[dict[str, object], list[tuple[str, ...]]]:
    """Return a copy of the table without secrets, and the paths that were removed.

    A list that contains a secret is removed entirely.
    """
    redacted = redact(table, secrets, declared)
    removed_paths: list[tuple[str, ...]] = []

    def walk(
        subtable: Mapping[str, object],
        redacted_subtable: Mapping[str, object],
        path: tuple[str, ...],
    ) -> dict[str, object]:
        remaining: dict[str, object] = {}
        for key, value in subtable.items():
            redacted_value = redacted_subtable[key]
            if isinstance(value, Mapping) and isinstance(redacted_value, Mapping):
                remaining[key] = walk(value, redacted_value, (*path, key))
            elif redacted_value != value or redacted_value == REDACTED:
                removed_paths.append((*path, key))
            else:
                remaining[key] = value
        return remaining

    return walk(table, redacted, ()), removed_paths


# Planning.


def build_plan(desired: DesiredHost, host_state: CurrentHost, *, prune: bool = False) -> HostPlan:
    """Compute the steps that lead to the desired state.

    Raise LimitError if the host would exceed the service limit at any point during the plan.
    """
    if (service_count := len({*host_state.services, *desired.services})) > SERVICES_MAX:
        raise LimitError(
            "this host",
            f"would have {service_count} services; the maximum is {SERVICES_MAX}",
            next="unload some services first: stead svc unload NAME",
        )
    unlisted = [name for name in host_state.services if name not in desired.services]
    notes: list[str] = []
    steps = [
        HostStep(
            action=HostAction.RESTORE,
            subject=str(restoration.entry_id),
            reason=restoration.reason,
            restoration=restoration,
        )
        for restoration in entries.plan_restorations(desired.entries, host_state.entries, notes)
    ]
    steps += plan_config_steps(desired, host_state, notes)
    for name in start_order(desired.services):
        for step in plan_service_steps(host_state.services.get(name), desired.services[name]):
            steps.append(with_release(step, desired.entries))
    if prune:
        to_unload = {name: host_state.services[name] for name in unlisted}
        steps += [build_unload_step(name) for wave in stop_order(to_unload) for name in wave]
    final_services = set(desired.services)
    if not prune:
        final_services.update(unlisted)
    for spec in desired.services.values():
        notes += [
            f"{spec.name} requires {name}, which is not loaded and not in the file"
            for name in spec.requires_ready
            if name not in final_services
        ]
    return HostPlan(
        steps=tuple(steps),
        unlisted_services=() if prune else tuple(sorted(unlisted)),
        notes=tuple(notes),
    )


def depends_on_ring(desired: DesiredHost) -> bool:
    """Return whether the file can be compared and checked only once the ring's state is known."""
    if desired.config or desired.entries:
        return True
    return any(map(needs_ring, desired.services.values()))


def keep_group_config(
    desired: DesiredHost, host_state: CurrentHost
) -> tuple[DesiredHost, list[str]]:
    """Drop anything that would overwrite a group's configuration, files or secrets.

    Return the reduced desired state and notes for the user. The file of a new host provides only
    initial values, which operators may have changed since the file was written.
    """
    configured_groups = {
        str(group) for group, applied in host_state.config.items() if applied.version
    }
    notes = [
        f"{step.subject} keeps its configuration, which differs from the file; to change it: "
        f"stead config apply {step.subject}"
        for step in plan_config_steps(desired, host_state, notes=[])
        if step.subject in configured_groups
    ]
    config = {
        group: table
        for group, table in desired.config.items()
        if str(group) not in configured_groups
    }
    # Only files and secrets belong to a group. Leave the ring's copy alone if the group is already
    # configured or the entry already exists.
    preserved_ids = {
        entry_id
        for entry_id in desired.entries
        if entry_id.group in configured_groups
        or (entry_id.group and entry_id in host_state.entries.values)
    }
    initial_entries = {
        entry_id: value
        for entry_id, value in desired.entries.items()
        if entry_id not in preserved_ids
    }
    return replace(desired, config=config, entries=initial_entries), notes


def plan_config_steps(
    desired: DesiredHost, host_state: CurrentHost, notes: list[str]
) -> Iterator[HostStep]:
    """Yield a step for each group whose configuration differs, appending warnings to `notes`."""
    for group, file_config in sorted(desired.config.items()):
        # Version 0 means that the group has no configuration yet.
        applied = host_state.config.get(
            group, AppliedConfig(version=0, table={}, has_local_service=False)
        )
        current = applied.table if applied.table is not None else {}
        target = merge(file_config)  # This makes a copy, to which the kept values are added.
        for path in desired.kept_key_paths.get(group, ()):
            value = get_path(current, path)
            if value is None:
                notes.append(
                    f"{group} has no value for {dotted(path)} to keep; "
                    f"set it with stead config apply {group}"
                )
            else:
                set_path_default(target, path, value)
        if applied.table is None:
            reason = f"version {applied.version} cannot be read"
        elif values_equal(current, target) and (applied.version or not target):
            continue
        elif applied.version:
            reason = f"version {applied.version} differs"
        else:
            reason = "no configuration is applied"
        yield HostStep(
            action=HostAction.CONFIGURE,
            subject=str(group),
            reason=reason,
            changes=diff_config(current, target, applied),
            config_table=target,
            expected_version=applied.version,
        )


def plan_service_steps(
    current_spec: ServiceSpec | None, desired_spec: ServiceSpec
) -> Iterator[HostStep]:
    """Yield the step, if any, that gives a service its desired spec."""
    if current_spec is None:
        reason = (
            "is not loaded" if desired_spec.should_run else "is not loaded; it will not be started"
        )
        yield HostStep(
            action=HostAction.LOAD,
            subject=desired_spec.name,
            reason=reason,
            changes=tuple(diff_fields({}, get_non_default_fields(desired_spec))),
            spec=desired_spec,
        )
        return
    # A host file never removes the fields that other programs added, or turns off `share_data`.
    desired_spec = dataclasses.replace(
        desired_spec,
        other=current_spec.other,
        share_data=desired_spec.share_data or current_spec.share_data,
    )
    if current_spec == desired_spec:
        return
    reconciliation = reconcile(current_spec, desired_spec)
    # A spec's desired state says whether the service should be up or down.
    only_desired_state_differs = (
        dataclasses.replace(current_spec, desired=desired_spec.desired) == desired_spec
    )
    if only_desired_state_differs:
        yield HostStep(
            action=HostAction.START if desired_spec.should_run else HostAction.STOP,
            subject=desired_spec.name,
            reason=f"desired state: {desired_spec.desired}",
        )
        return
    yield _build_change_step(current_spec, desired_spec, reconciliation.action)


def _build_change_step(
    current_spec: ServiceSpec, desired_spec: ServiceSpec, reconcile_action: ReconcileAction
) -> HostStep:
    """Build the step that changes a spec, with its effect on the running service as the reason."""
    effects = {
        ReconcileAction.KEEP: "the service stays stopped",
        ReconcileAction.START: "the service will be started",
        ReconcileAction.STOP: "the service will be stopped",
        ReconcileAction.ADOPT_SPEC: "no restart is needed",
        ReconcileAction.REPLACE: "the service will be restarted",
    }
    changes = tuple(
        diff_fields(get_non_default_fields(current_spec), get_non_default_fields(desired_spec))
    )
    reason = f"{', '.join(change.key for change in changes)} differs; {effects[reconcile_action]}"
    return HostStep(
        action=HostAction.CHANGE,
        subject=desired_spec.name,
        reason=reason,
        changes=changes,
        spec=desired_spec,
    )


def with_release(step: HostStep, backup_entries: Mapping[EntryId, Value]) -> HostStep:
    """Make a LOAD step start with the release recorded in the backup, if there is one."""
    if step.action is not HostAction.LOAD:
        return step
    release = backup_entries.get(EntryId(EntryKind.RELEASE, "", step.subject))
    return replace(step, release=release) if isinstance(release, str) else step


def build_unload_step(name: str) -> HostStep:
    return HostStep(
        action=HostAction.UNLOAD,
        subject=name,
        reason="is not in the file; its data and logs are kept",
    )


def diff_config(
    before: Mapping[str, object], after: Mapping[str, object], applied: AppliedConfig
) -> tuple[KeyChange, ...]:
    """Return the differences between two configurations, with secrets redacted.

    All values are redacted if the group has no service on this host.
    """
    old = (
        redact(before, applied.secret_keys, applied.declared_keys)
        if applied.has_local_service
        else {}
    )
    new = (
        redact(after, applied.secret_keys, applied.declared_keys)
        if applied.has_local_service
        else {}
    )
    return tuple(diff_configs(old, new, before, after))


def diff_fields(before: Mapping[str, object], after: Mapping[str, object]) -> Iterator[KeyChange]:
    for key in sorted({*before, *after}):
        if before.get(key) != after.get(key):
            yield KeyChange(key, to_serializable(before.get(key)), to_serializable(after.get(key)))


def set_path_default(table: dict[str, object], path: Sequence[str], value: Any) -> None:
    """Set the value at a key path, unless the table already has a value there."""
    *parents, name = path
    node: Any = table
    for part in parents:
        node = node.setdefault(part, {})
        if not isinstance(node, dict):
            return
    node.setdefault(name, value)
