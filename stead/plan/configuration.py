"""Work out the configuration that a fleet file gives each of its groups.

- A `[config]` table is the group's complete configuration, except for the keys in `[keep]`.
- A group without a table keeps its configuration, except for the keys that an earlier file has set.
- Each key of a `[secret]` table becomes a reference to a version of its value. Any other
  reference to that key's value gets the same version.
- The values that the file implies are added in either case. For example, a service's
  `domains = ["shop.example"]` implies the key `web.domains` in its group's configuration.

A group's *scope* records which keys the file owns, and its *draft* is its spec and configuration as
the file would leave them. Its *facts* are what the ring stores now. Among them, `file_keys` are the
keys that an earlier file has set.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from hart.config.layers import dotted, merge
from hart.config.secret_reference import KEY, RING, SecretReference, is_reference, references
from hart.toml import dumps, loads
from stead.files.completed_fleet import CompletedFleet
from stead.files.fleet_file import FleetFile, SecretKey
from stead.plan.ring_state import RingState
from steadlib.listing import summarize_names
from supervisor.fleet.core.declaration import ConfigScope
from supervisor.fleet.core.group_comparison import Standing, is_same_config, without_keys
from supervisor.fleet.planning_messages import GroupDraft, GroupFacts
from supervisor.model.host_file.host_plan import AppliedConfig, CurrentHost, plan_config_steps
from supervisor.model.reverse_proxy import PROXY_GROUP
from supervisor.model.secrets.versions import split_name
from supervisor.model.secrets.webhook import SECRETS_GROUP
from supervisor.model.site_access import get_password_path
from supervisor.model.spec.spec import ServiceGroup
from supervisor.model.template_rendering.disclosure import nest_value


def read_config(facts: GroupFacts) -> dict[str, object]:
    return loads(facts.config or "", thing="the stored configuration")


def build_reference(key: SecretKey) -> dict[str, str]:
    """Return the table that stands for a secret's value in a configuration."""
    return {KEY: str(SecretReference(RING, f"{key.group}/{key.stored_name}"))}


def list_secret_keys(fleet: FleetFile, group: str) -> list[SecretKey]:
    return [key for key in fleet.secret_keys if key.group == group and key.is_configured]


def build_scopes(fleet: CompletedFleet, state: RingState) -> dict[str, ConfigScope]:
    """Return which keys the file owns, for each group that it configures."""
    tables = {str(group): group for group in fleet.desired.config}
    groups = {*tables, *fleet.implied_values}
    groups.update(key.group for key in fleet.secret_keys if key.is_configured)
    groups.discard(SECRETS_GROUP)
    scopes = {
        name: ConfigScope(
            has_table=name in tables,
            kept=tuple(map(tuple, fleet.desired.kept_key_paths.get(ServiceGroup.parse(name), ()))),
            secret_keys=tuple(sorted(key.key for key in list_secret_keys(fleet, name))),
            implied_keys=tuple(sorted(fleet.implied_values.get(name, ()))),
            changeable_keys=_list_password_paths(fleet) if name == PROXY_GROUP else (),
        )
        for name in groups
    }
    # The file has stopped configuring a group whose service was loaded by hand. An empty scope
    # keeps the group in the declaration, so that a rollout can still remove the file's former keys.
    before = state.fleet.declaration
    for name in before.config_scopes.keys() - groups:
        facts = state.get_group(name)
        is_unfinished = bool(facts.file_keys) or facts.standing is Standing.CHANGING
        if before.find_service(name) is None and is_unfinished:
            scopes[name] = ConfigScope()
    return dict(sorted(scopes.items()))


def _list_password_paths(fleet: FleetFile) -> tuple[tuple[str, ...], ...]:
    names = (name for name, service in fleet.services.items() if service.site.requires_password)
    return tuple(map(get_password_path, sorted(names)))


def build_drafts(fleet: CompletedFleet, state: RingState) -> dict[str, GroupDraft]:
    """Return the draft of each group of the file."""
    specs = {str(spec.service_group): spec for spec in fleet.desired.services.values()}
    scopes, tables = build_scopes(fleet, state), _build_tables(fleet, state)
    drafts = {}
    for name in sorted({*specs, *scopes}):
        facts, scope = state.get_group(name), scopes.get(name, ConfigScope())
        if scope.has_table:
            table = tables.get(name, read_config(facts))
        elif name in fleet.restored_variables:
            table = fleet.restored_variables[name]
        else:
            table = without_keys(read_config(facts), facts.file_keys)
        keys = list_secret_keys(fleet, name)
        table = _follow_versions(table, {f"{name}/{key.key}": key for key in keys})
        table = merge(table, *(nest_value(key.key, build_reference(key)) for key in keys))
        for path, value in fleet.implied_values.get(name, {}).items():
            table = merge(table, nest(path, value))
        config, stored = dumps(table), facts.config or ""
        drafts[name] = GroupDraft(
            spec=specs[name].render() if name in specs else "",
            config=stored if is_same_config(config, stored) else config,
            scope=scope,
            has_variables=name in fleet.restored_variables,
        )
    return drafts


def _follow_versions(value: Any, keys: Mapping[str, SecretKey]) -> Any:
    """Return a value whose references to these GROUP/KEY name the versions that the file has."""
    if is_reference(value):
        source, _, name = value[KEY].partition(":")
        key = keys.get(split_name(name)[0]) if source == RING else None
        return value if key is None else build_reference(key)
    if isinstance(value, Mapping):
        return {name: _follow_versions(item, keys) for name, item in value.items()}
    return [_follow_versions(item, keys) for item in value] if isinstance(value, list) else value


def nest(path: Sequence[str], value: object) -> dict[str, object]:
    """Return a table with one value, such as {"a": {"b": 1}} for the path ("a", "b")."""
    name, *rest = path
    return {name: nest(rest, value) if rest else value}


def _build_tables(fleet: FleetFile, state: RingState) -> dict[str, dict[str, object]]:
    """Return the `[config]` tables that differ from the stored ones, with their kept values."""
    stored = {}
    for group in fleet.desired.config:
        facts = state.get_group(group)
        table = None if facts.config is None else read_config(facts)
        stored[group] = AppliedConfig(version=facts.version, table=table)
    # unknown_names.py judges the kept keys that have no value.
    steps = plan_config_steps(fleet.desired, CurrentHost(config=stored), notes=[])
    return {step.subject: dict(step.config_table or {}) for step in steps}


def describe_unowned_keys(fleet: CompletedFleet, state: RingState) -> Iterator[str]:
    """Yield a note if an older Stead may have set a group's keys from a deleted table."""
    groups = {str(spec.service_group) for spec in fleet.desired.services.values()}
    groups.update(build_scopes(fleet, state))
    for name in sorted(groups.difference(map(str, fleet.desired.config))):
        scope, facts = state.fleet.declaration.config_scopes.get(name), state.get_group(name)
        # `has_table` is True or False, or None if an older Stead has applied the last file.
        if scope is None or scope.has_table is not None:
            continue
        table = without_keys(read_config(facts), facts.file_keys)
        if plain := without_keys(table, [list(map(str, path)) for path in references(table)]):
            keys = summarize_names([dotted([key]) for key in sorted(plain)])
            yield (
                f"{name} keeps {keys}, because an older version of Stead did not record whether "
                f'the file has set them; next: to remove them, add an empty [config."{name}"] table'
            )
