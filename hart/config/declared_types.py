"""Convert configuration values to the types that a schema declares.

Only lossless conversions are made. For example, 10 and true can become strings, "8080" can become a
number, and 8080.0 (as spreadsheet converters write it) can become an integer. A float never becomes
a string, because TOML parses 3.10 as 3.1. A value that cannot be converted is left for schema
validation to reject.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from typing import Any, Final

from hart.config.schema import Schema
from hart.config.schema_rules import Node

# Numbers of limited length and without leading zeros, such as `-42` and `0.25`.
INTEGER: Final = re.compile(r"0|-?[1-9][0-9]{0,17}")
DECIMAL: Final = re.compile(r"-?(?:0|[1-9][0-9]{0,14})\.[0-9]{1,15}")
BOOLEANS: Final = {"true": True, "false": False}
JSON_TYPE_NAMES: Final = {bool: "boolean", int: "integer", float: "number", str: "string"}
VARIABLE: Final = re.compile(r"[A-Z_][A-Z0-9_]*")  # For example, `SHOP_NAME`.


def convert_to_declared_types(
    config: Mapping[str, Any], schema: Schema, *, from_command_line: bool = False
) -> dict[str, Any]:
    """Return a copy of `config` with values converted to the schema's types if possible.

    Set `from_command_line` if the values come from a command line, where "a,b" may represent a
    list.
    """
    document = schema.document

    def convert(value: Any, nodes: list[Node]) -> Any:
        # `nodes` holds the subschemas that describe `value`. Add those that `$ref`, `allOf` and
        # similar keywords apply to it.
        applicable = document.in_place(nodes)
        if isinstance(value, Mapping):
            schemas_by_key = document.properties(applicable)
            undeclared_key_schemas = document.others(applicable)
            return {
                key: convert(item, schemas_by_key.get(key, undeclared_key_schemas))
                for key, item in value.items()
            }
        is_plain_text = isinstance(value, str) and not value.startswith("[")
        if from_command_line and is_plain_text and get_allowed_types(applicable) == {"array"}:
            value = [word.strip() for word in value.split(",") if word.strip()]
        if isinstance(value, list | tuple):
            return [convert(item, nodes=document.entries(applicable)) for item in value]
        return convert_scalar(value, get_allowed_types(applicable))

    return {**convert(config, [document.root])}


def get_allowed_types(nodes: list[Node]) -> set[str]:
    """Return the type names that the schema nodes allow. An empty set allows any type."""
    types = set[str]()
    for node in nodes:
        declared = node.get("type", [])
        types |= {declared} if isinstance(declared, str) else {*declared}
        types |= {
            JSON_TYPE_NAMES[type(value)]
            for value in [*node.get("enum", ()), node.get("const")]
            if type(value) in JSON_TYPE_NAMES
        }
    return types


def convert_scalar(value: Any, allowed_types: set[str]) -> Any:
    needs_integer = "integer" in allowed_types and "number" not in allowed_types
    if needs_integer and isinstance(value, float) and value.is_integer():
        return int(value)
    if isinstance(value, int) and allowed_types == {"string"}:
        return json.dumps(value)  # This also covers booleans, which become `true` and `false`.
    if not isinstance(value, str) or not allowed_types or "string" in allowed_types:
        return value
    parsed = float(value) if DECIMAL.fullmatch(value) else parse_word(value)
    if JSON_TYPE_NAMES[type(parsed)] in allowed_types:
        return parsed
    if type(parsed) is int and "number" in allowed_types:
        return parsed
    return value


def parse_word(word: str) -> str | int | bool:
    """Interpret an unquoted word as a boolean, an integer or a string.

    A decimal number remains a string, because the schema may require one.
    """
    if word in BOOLEANS:
        return BOOLEANS[word]
    if INTEGER.fullmatch(word):
        return int(word)
    return word


def map_variables_to_keys(config: Mapping[str, Any], schema: Schema) -> dict[str, Any]:
    """Move keys that look like environment variables to their place in the schema.

    For example, SHOP_NAME becomes `shop_name` if the schema declares that key, and otherwise
    `env.SHOP_NAME`.
    """
    declared = schema.keys()
    variables = {
        key: value
        for key, value in config.items()
        if key not in declared and VARIABLE.fullmatch(key)
    }
    result = {key: value for key, value in config.items() if key not in variables}
    for key, value in variables.items():
        if key.lower() in declared:
            result[key.lower()] = value
        elif "env" in declared:
            result["env"] = {**result.get("env", {}), key: value}
        else:
            result[key] = value
    return result
