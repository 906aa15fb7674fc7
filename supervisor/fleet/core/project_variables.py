"""Decide which keys of a project's configuration `stead set` and a rollback change.

The *variables* are the keys of the application's configuration that the file does not own.

- The file owns what Stead has *implied*, such as a generated secret or a chosen port. Such a key
  becomes a variable once a user sets it.
- The *fixed* tables have the routes and the database connections. A user cannot set the file's keys
  in them, and a rollback keeps them as they are.

A key is given as its path, such as `("env", "MOOD")`.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any

from msgspec.structs import replace

from steadlib.errors import ConfigError
from supervisor.fleet.core.declaration import ConfigScope, Declaration
from supervisor.fleet.core.declared_keys import KeyPath
from supervisor.fleet.core.project_reverts import unflatten
from supervisor.model.groups.config_diff import values_equal
from supervisor.model.groups.config_form import flatten_leaves
from supervisor.model.groups.web_table import WEB_KEY
from supervisor.model.spec.spec import ServiceSpec

Table = Mapping[str, Any]


def name_key(path: KeyPath) -> str:
    return ".".join(path).removeprefix("env.")


def list_changed_keys(before: Table, after: Table) -> list[str]:
    """Return the names of the keys that were added, changed or removed."""
    old, new = _read_values(before), _read_values(after)
    paths = old.keys() | new.keys()
    return sorted(
        name_key(path) for path in paths if not values_equal(old.get(path), new.get(path))
    )


def _read_values(table: Table) -> dict[KeyPath, Any]:
    return {path: value for path, value in flatten_leaves(table).items() if value != {}}


def list_owned(scope: ConfigScope) -> set[KeyPath]:
    return {*scope.implied_keys, *(tuple(key.split(".")) for key in scope.secret_keys)}


def _is_fixed(path: KeyPath, spec: ServiceSpec) -> bool:
    return path[0] == WEB_KEY or any(bind.name == path[0] for bind in spec.binds)


def _overlaps(path: KeyPath, others: Collection[KeyPath]) -> bool:
    """Return whether a key is one of the others, or lies above or below one."""
    return any(path[: len(other)] == other[: len(path)] for other in others)


def hand_over(
    declaration: Declaration, spec: ServiceSpec, paths: Collection[KeyPath]
) -> Declaration:
    """Return a declaration that no longer owns these keys, or raise ConfigError for a fixed one."""
    group = str(spec.service_group)
    scope = declaration.config_scopes.get(group, ConfigScope())
    taken = {path for path in list_owned(scope) if _overlaps(path, paths)}
    if fixed := sorted(name_key(path) for path in taken if _is_fixed(path, spec)):
        raise ConfigError(
            ", ".join(fixed),
            "cannot be set, because Stead derives the value from stead.toml and the plan",
            next="change that file, and deploy",
        )
    if not taken:
        return declaration
    keys = {".".join(path) for path in taken}
    scope = replace(
        scope,
        implied_keys=tuple(path for path in scope.implied_keys if path not in taken),
        secret_keys=tuple(key for key in scope.secret_keys if key not in keys),
    )
    locations = {f"{group}:{key}" for key in keys}
    names = {key: name for key, name in declaration.secret_names.items() if key not in locations}
    unused = set(declaration.secret_names.values()).difference(names.values())
    return replace(
        declaration,
        config_scopes=declaration.config_scopes | {group: scope},
        secret_names=names,
        implied_secrets=tuple(name for name in declaration.implied_secrets if name not in unused),
    )


def keep_owning(scope: ConfigScope, paths: Collection[KeyPath]) -> ConfigScope:
    """Return a scope that also owns the keys which a failed deployment was to remove."""
    further = set(paths) - list_owned(scope)
    return replace(scope, implied_keys=tuple(sorted({*scope.implied_keys, *further})))


def build_rollback_config(
    current: Table, target: Table, scope: ConfigScope, spec: ServiceSpec
) -> dict[str, Any]:
    """Return the target's variables, with the present fixed tables and keys of the file."""
    owned = list_owned(scope)

    def is_kept(path: KeyPath) -> bool:
        return _is_fixed(path, spec) or _overlaps(path, owned)

    values = {path: value for path, value in _read_values(target).items() if not is_kept(path)}
    values |= {path: value for path, value in _read_values(current).items() if is_kept(path)}
    return unflatten(values)
