"""Convert the user's input in a configuration form into a `ConfigEdit`.

An edit includes only the keys that differ from what was shown, so a redacted value is preserved
unless the user replaces it. A new value that contains `***` is rejected, because it is most likely
a redacted value that was moved or partly edited.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping, Sequence
from typing import Any

from msgspec import Struct

from hart.config.layers import dotted, key_path, merge
from hart.config.redacted import REDACTED
from hart.config.secret_reference import KEY, is_reference
from hart.toml import dumps, loads
from steadlib.cli.text_layout import escape_document
from steadlib.errors import FormatError, InputError
from steadlib.limits import GROUP_CONFIG_MAX
from supervisor.model.groups.config_diff import values_equal
from supervisor.model.groups.config_form import FieldKind, KeyPath, flatten_leaves
from supervisor.model.messages.config import FormField


class ConfigEdit(Struct, frozen=True, kw_only=True):
    """The input for `config apply`: the values to merge and the dotted keys to unset."""

    values: Mapping[str, Any]
    unset: Sequence[str]

    def __bool__(self) -> bool:
        return bool(self.values or self.unset)


def format_config(config: Mapping[str, Any]) -> str:
    """Format a configuration as TOML with only printable characters."""
    return escape_document(dumps(config), "utf-8", toml=True)


def build_edit_from_fields(
    fields: Sequence[FormField],
    submitted: Mapping[str, str],
    unset: Collection[str],
    group_keys: Collection[str],
) -> ConfigEdit:
    """Build an edit from submitted form fields. Raise InputError for invalid input.

    `submitted` maps the keys of the changed fields to their text. `group_keys` contains the keys
    that the service group sets itself, which are the only ones that can be unset.
    """
    values: dict[KeyPath, Any] = {}
    removed = [field.key for field in fields if field.key in unset]
    for field in fields:
        if field.key in submitted and field.key not in unset:
            if field.kind in (FieldKind.TEXT, FieldKind.LINES):
                values[tuple(key_path(field.key))] = submitted[field.key]
            elif submitted[field.key].strip():
                values[tuple(key_path(field.key))] = _parse_value(field.key, submitted[field.key])
            else:
                removed.append(field.key)
    return _build_edit(values, removed, group_keys)


def _parse_value(key: str, text: str) -> Any:
    try:
        (value,) = loads(f"value = {text}", thing=key, limit=GROUP_CONFIG_MAX).values()
    except InputError, ValueError:
        raise FormatError(
            key,
            "is not a single valid TOML value",
            next='enter a value such as 8080, 0.5, "text", ["a", "b"] or {name = "text"}',
        ) from None
    return value


def build_edit_from_text(
    config: Mapping[str, Any], text: str, group_keys: Collection[str]
) -> ConfigEdit:
    """Build an edit from a modified TOML document. Keys missing from the text are unset.

    See `build_edit_from_fields()` for `group_keys` and the errors raised.
    """
    before = flatten_leaves(config)
    after = flatten_leaves(loads(text, thing="configuration", limit=GROUP_CONFIG_MAX))
    # An empty table in place of a secret reference means that the user deleted the reference's
    # line.
    after = {
        path: value
        for path, value in after.items()
        if not (value == {} and is_reference(before.get(path)))
    }
    tables_before, tables_after = _list_parent_paths(before), _list_parent_paths(after)
    # Keep the changed values. An empty table is not a new value if the table existed before.
    values = {
        path: value
        for path, value in after.items()
        if not (value == {} and path in tables_before)
        and not (path in before and values_equal(before[path], value))
    }
    kept_paths = {
        *after,
        *tables_after,
        *((*path, KEY) for path, value in after.items() if is_reference(value)),
    }
    removed_keys = _list_removed_keys(before, kept_paths, values)
    # If a secret reference has become an ordinary table, the key that marks it as a reference must
    # be unset. Otherwise, merging would keep that key.
    stale_reference_keys = [
        dotted((*path, KEY))
        for path, value in before.items()
        if is_reference(value)
        and path in tables_after
        and (*path, KEY) not in kept_paths
        and dotted(path) in group_keys
    ]
    return _build_edit(
        values, [*removed_keys, *stale_reference_keys], {*group_keys, *stale_reference_keys}
    )


def _list_removed_keys(
    old_paths: Collection[KeyPath],
    kept_paths: Collection[KeyPath],
    new_values: Mapping[KeyPath, Any],
) -> list[str]:
    """Return the dotted keys that the user deleted and that must be unset explicitly."""
    # A new value that is not a table replaces the old table with all its keys, so those need not be
    # unset. A secret reference is a table and is merged into the old one instead.
    replaced_paths = {path for path, value in new_values.items() if not isinstance(value, Mapping)}
    return [
        dotted(path)
        for path in old_paths
        if path not in kept_paths
        and not any(path[:end] in replaced_paths for end in range(len(path)))
    ]


def _list_parent_paths(paths: Collection[KeyPath]) -> set[KeyPath]:
    """Return the paths of all tables that contain the given paths."""
    return {path[:end] for path in paths for end in range(1, len(path))}


def _build_edit(
    values: Mapping[KeyPath, Any], unset: Sequence[str], group_keys: Collection[str]
) -> ConfigEdit:
    for key in unset:
        if key not in group_keys:
            raise FormatError(
                key,
                "cannot be removed: it comes from the package or the host",
                next="set a different value, or leave it unchanged",
            )
    tables = []
    for path, value in values.items():
        if REDACTED in json.dumps(value, default=str):
            cause = f"contains {REDACTED}, the placeholder for a hidden value"
            raise FormatError(
                dotted(path),
                cause,
                next="enter the full value including the hidden parts, or leave it unchanged",
            )
        table = value
        for key in reversed(path):
            table = {key: table}
        tables.append(table)
    return ConfigEdit(values=merge(*tables), unset=unset)
