"""Present a configuration as form fields.

This module works only on the redacted configuration that the user is allowed to see, so no field
contains a secret.

A node is one JSON Schema object. Several nodes can apply to one value, through `$ref` or `allOf`. A
secret reference is a table with the key `KEY`, which stands for the value of a secret.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from datetime import date, time
from enum import StrEnum
from typing import Any, Final

from hart.config.declared_types import get_allowed_types
from hart.config.layers import dotted
from hart.config.redacted import REDACTED
from hart.config.schema_document import SchemaDocument
from hart.config.schema_rules import Node
from hart.config.secret_reference import is_reference
from steadlib.cli.text_layout import escape_document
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
