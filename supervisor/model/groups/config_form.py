"""Present a configuration as form fields, and convert the user's input into a `ConfigEdit`.

This module works only on the redacted configuration that the user is allowed to see, so no field
contains a secret.

An edit includes only the keys that differ from what was shown, so a redacted value is preserved
unless the user replaces it. A new value that contains `***` is rejected, because it is most likely
a redacted value that was moved or partly edited.

A node is one JSON Schema object. Several nodes can apply to one value, through `$ref` or `allOf`. A
secret reference is a table with the key `KEY`, which stands for the value of a secret.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterator, Mapping, Sequence
from datetime import date, time
from enum import StrEnum
from typing import Any, Final

from msgspec import Struct

from hart.config.declared_types import get_allowed_types
from hart.config.layers import dotted, key_path, merge
from hart.config.redacted import REDACTED
from hart.config.schema_document import SchemaDocument
from hart.config.schema_rules import Node
from hart.config.secret_reference import KEY, is_reference
from hart.toml import dumps, loads
from steadlib.cli.text_layout import escape_document
from steadlib.errors import FormatError, InputError
from steadlib.limits import GROUP_CONFIG_MAX
from supervisor.model.groups.config_diff import values_equal
from supervisor.model.messages.config import FormField

KeyPath = tuple[str, ...]
BOUND_TEMPLATES: Final = {
    "minimum": "at least {}",
    "maximum": "at most {}",
    "maxLength": "at most {} characters",
    "format": "format: {}",
}
TYPE_LABELS: Final = {
    "string": "text",
    "integer": "integer",
    "boolean": "true or false",
    "array": "list",
    "object": "table",
}


class FieldKind(StrEnum):
    TEXT = "text"  # A string, used exactly as entered.
    LINES = "lines"  # A multiline string, used exactly as entered.
    CHOICE = "choice"  # One of a fixed set of TOML values.
    TOML = "toml"  # A number, list or table as inline TOML.


class ConfigEdit(Struct, frozen=True, kw_only=True):
    """The input for `config apply`: the values to merge and the dotted keys to unset."""

    values: Mapping[str, Any]
    unset: Sequence[str]

    def __bool__(self) -> bool:
        return bool(self.values or self.unset)


def build_form_fields(schema: SchemaDocument, config: Mapping[str, Any]) -> list[FormField]:
    """Return a field for each key in the schema or the configuration, in schema order."""
    root_nodes = schema.in_place([schema.root])  # All schemas that apply to the top-level table.
    return list(_iter_fields(schema, root_nodes, config, path=(), secret=False))


def _iter_fields(
    schema: SchemaDocument,
    table_nodes: list[Node],
    table: Mapping[str, Any],
    path: KeyPath,
    *,
    secret: bool,
) -> Iterator[FormField]:
    """Yield the fields of a table recursively. `table_nodes` are the schemas that apply to it."""
    declared = schema.properties(table_nodes)
    secret = secret or _is_secret(table_nodes)
    for key in {**declared, **table}:
        # A key that is not declared is governed by `additionalProperties`.
        nodes = schema.in_place(declared.get(key, schema.others(table_nodes)))
        value = table.get(key)
        if _is_table(value) or (value in (None, {}) and schema.properties(nodes)):
            yield from _iter_fields(schema, nodes, value or {}, (*path, key), secret=secret)
        else:
            is_unset_secret = value is None and (secret or _is_secret(nodes))
            is_hidden = value == REDACTED or is_unset_secret
            yield _build_field(dotted((*path, key)), nodes, value, hidden=is_hidden)


def _is_secret(nodes: list[Node]) -> bool:
    return any(node.get("secret") is True for node in nodes)


def _list_choices(nodes: list[Node]) -> list[Any]:
    """Return the values that the schemas enumerate, or [] if any schema also allows others."""
    choices = list[Any]()
    for node in nodes:
        if "enum" in node or "const" in node:
            choices += node.get("enum", [node.get("const")])
            continue
        types = get_allowed_types([node]) - {"null"}
        has_constraints = bool(node.keys() & {"pattern", "minLength", *BOUND_TEMPLATES})
        if types == {"boolean"}:
            choices += [True, False]
        elif types or has_constraints:
            return []
    return [choice for choice in choices if choice is not None]


def _build_field(key: str, nodes: list[Node], value: Any, *, hidden: bool) -> FormField:
    """Build the field for one value. The value of a `hidden` field is never shown."""
    types = get_allowed_types(nodes) - {"null"}
    allowed_values = [] if hidden or is_reference(value) else _list_choices(nodes)
    text = "" if hidden or value is None else format_inline_toml(value)
    is_printable_string = isinstance(value, str) and value.replace("\n", "").isprintable()
    choices: list[str] = []
    if allowed_values:
        kind = FieldKind.CHOICE
        # The current value is always one of the choices. `fromkeys` removes duplicates.
        choices = list(dict.fromkeys([*map(format_inline_toml, allowed_values), text]))
    elif types == {"string"} and not text:
        kind = FieldKind.TEXT
    elif types <= {"string"} and not hidden and is_printable_string:
        kind = FieldKind.LINES if "\n" in value else FieldKind.TEXT
        text = value
    else:
        kind = FieldKind.TOML
    return FormField(
        key=key,
        kind=str(kind),
        text=text,
        hidden=hidden,
        description=next(
            (node[name] for name in ("description", "title") for node in nodes if name in node), ""
        ),
        rules=_describe_rules(nodes, types, kind),
        choices=choices,
    )


def _describe_rules(nodes: list[Node], types: set[str], kind: FieldKind) -> str:
    """Return the hint shown next to a field, such as `integer, at least 1`."""
    bounds = [
        template.format(node[name])
        for node in nodes
        for name, template in BOUND_TEMPLATES.items()
        if name in node
    ]
    type_text = " or ".join(TYPE_LABELS.get(type_name, type_name) for type_name in sorted(types))
    rules = [type_text, *bounds]
    if kind is FieldKind.TOML and not types & {"integer", "number"}:
        rules.append("TOML syntax")
    return ", ".join(filter(None, rules))


def format_inline_toml(value: Any) -> str:
    """Format a value as a single line of TOML with only printable characters."""
    if isinstance(value, Mapping):
        items = (f"{dotted([key])} = {format_inline_toml(inner)}" for key, inner in value.items())
        return "{" + ", ".join(items) + "}"
    if isinstance(value, list):
        return f"[{', '.join(map(format_inline_toml, value))}]"
    if isinstance(value, date | time):
        return value.isoformat()
    return escape_document(json.dumps(value, ensure_ascii=False), "utf-8", toml=True)


def format_config(config: Mapping[str, Any]) -> str:
    """Format a configuration as TOML with only printable characters."""
    return escape_document(dumps(config), "utf-8", toml=True)


def flatten_leaves(table: Mapping[str, Any], path: KeyPath = ()) -> dict[KeyPath, Any]:
    """Flatten a table into a mapping from key paths to values.

    Lists, empty tables and secret references are treated as single values.
    """
    values: dict[KeyPath, Any] = {}
    for key, value in table.items():
        values |= flatten_leaves(value, (*path, key)) if _is_table(value) else {(*path, key): value}
    return values


def _is_table(value: Any) -> bool:
    return isinstance(value, Mapping) and bool(value) and not is_reference(value)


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
    except (InputError, ValueError):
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
