"""Convert command-line values to the types of a package's defaults.

The command-line parser has already turned `true`, `false` and integers into typed values, and has
left everything else as a string. That is not enough: a template treats every non-empty string as
true, so `False` or `no` must also become a boolean if the default is one. A type in the package's
schema takes precedence (see declared_types.py).

- A string that is not a number stays a string even if the default is a number (`workers=auto`).
- `false` and `0` keep their types even if the default is a string or a list, because they may be
  meant to disable an `{{#if}}` block.
- Errors do not quote the value, which may be confidential.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from hart.config.declared_types import DECIMAL, get_allowed_types, parse_word
from hart.config.schema import Schema
from hart.config.schema_rules import Node
from hart.toml import loads
from steadlib.errors import ConfigError, FormatError

BOOLEAN_WORDS: Final = {
    **dict.fromkeys(("true", "yes", "on", "1"), True),
    **dict.fromkeys(("false", "no", "off", "0"), False),
}


def convert_to_default_types(
    config: Mapping[str, Any], defaults: Mapping[str, Any], schema: Schema | None
) -> dict[str, Any]:
    """Return a copy of `config` whose values have the types of their defaults.

    Raise ConfigError if a word cannot be converted to a boolean, a list or a table.
    """

    def convert(value: Any, default: Any, nodes: list[Node], path: tuple[str, ...]) -> Any:
        # `nodes` are the subschemas for this value. `in_place` adds those that they refer to.
        applicable = schema.document.in_place(nodes) if schema else []
        if isinstance(value, Mapping) and isinstance(default, Mapping):
            nodes_by_key = schema.document.properties(applicable) if schema else {}
            # These apply to the keys that the schema does not list.
            other_nodes = schema.document.others(applicable) if schema else []
            return {
                key: convert(
                    item, default.get(key), nodes_by_key.get(key, other_nodes), (*path, key)
                )
                for key, item in value.items()
            }
        if get_allowed_types(applicable) or not isinstance(value, str | int):
            return value
        return _convert_word(value, default, ".".join(path))

    return {**convert(config, defaults, [schema.document.root] if schema else [], ())}


def _convert_word(value: str | int, default: object, key: str) -> object:
    word = str(value).lower() if isinstance(value, bool) else str(value)
    is_disabling = value is False or value == 0
    match default:
        case bool():
            if word.lower() not in BOOLEAN_WORDS:
                raise _build_error(key, "a boolean", f"{key}=true or {key}=false")
            return BOOLEAN_WORDS[word.lower()]
        case int() | float():
            return float(word) if DECIMAL.fullmatch(word) else parse_word(word)
        case str():
            return value if is_disabling or value is True else word
        case list() if is_disabling and (value is False or not _lists_numbers(default)):
            return value  # In a list of numbers, 0 is an item like any other.
        case list() if not word.lstrip().startswith("["):
            item_default = default[0] if default else None
            items = filter(None, map(str.strip, word.split(",")))
            return [_convert_word(item, item_default, key) for item in items]
        case list() | dict():
            return _parse_collection(word, default, key)
        case _:
            return value


def _lists_numbers(default: list[Any]) -> bool:
    return bool(default) and isinstance(default[0], int | float)


def _parse_collection(word: str, default: list[Any] | dict[str, Any], key: str) -> object:
    """Parse a TOML array or inline table, whichever `default` is."""
    try:
        parsed = loads(f"value = {word}", thing=key)["value"]
    except FormatError:
        parsed = None
    if isinstance(parsed, type(default)):
        return parsed
    if isinstance(default, list):
        raise _build_error(key, "a list", f'\'{key}=["a", "b"]\'')
    raise _build_error(key, "a table", f"{key}.KEY=VALUE")


def _build_error(key: str, kind: str, example: str) -> ConfigError:
    return ConfigError(
        key,
        f"must be {kind}, like its default",
        next=f"write {example}; to store another type, apply a TOML file",
    )
