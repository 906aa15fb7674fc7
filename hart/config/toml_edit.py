"""Set or delete one key in a TOML document, preserving all other statements and comments.

The key's table may be written with a header, with dotted keys or as an inline table.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from msgspec import Struct

from hart.config.toml_lines import find_statement_end, parse_dotted_key
from hart.toml import loads
from steadlib.errors import FormatError

Keys = tuple[str, ...]


class Statement(Struct, frozen=True):
    """A table header or an assignment, with its position. `keys` is empty for a header."""

    table: Keys
    keys: Keys
    start: int
    end: int

    @property
    def path(self) -> Keys:
        return self.table + self.keys


def set_value(text: str, path: Keys, value: Any, *, thing: str) -> str:
    """Return the text with `value` at `path`.

    Raise FormatError if the text is not valid TOML. `thing` names the document in that error.
    """
    document = loads(text, thing=thing)
    # Change the parsed document first. It supplies the new value of an enclosing inline table.
    table = document
    for name in path[:-1]:
        table = table.setdefault(name, {})
        if not isinstance(table, dict):
            raise FormatError(
                thing, f"{name} is not a table", next=f"replace it with [{format_keys(path[:-1])}]"
            )
    table[path[-1]] = value

    if text and not text.endswith("\n"):
        text += "\n"
    statements = list(split_statements(text))
    # Rewrite the assignment of the key, or of an inline table that contains it, if there is one.
    for statement in statements:
        if statement.keys and starts_with(path, statement.path):
            new_value = document
            for name in statement.path:
                new_value = new_value[name]
            return (
                text[: statement.start]
                + format_assignment(statement.keys, new_value)
                + text[statement.end :]
            )
    return insert_assignment(text, statements, path, value)


def delete_value(text: str, path: Keys, *, thing: str) -> str:
    """Return the text without the key at `path`, which must exist and hold no table."""
    document = loads(text, thing=thing)
    for statement in split_statements(text):
        if statement.keys and statement.path == path:
            return text[: statement.start] + text[statement.end :]
    table = document  # The key is in an inline table.
    for name in path[:-1]:
        table = table[name]
    del table[path[-1]]
    return set_value(text, path[:-1], table, thing=thing)


def insert_assignment(text: str, statements: Sequence[Statement], path: Keys, value: Any) -> str:
    """Add a key after the last statement of its table, creating the table if necessary."""
    table = path[:-1]
    for statement in reversed(statements):
        # The statement must be in the key's table, which it may reach through dotted keys.
        if starts_with(table, statement.table) and starts_with(statement.path, table):
            assignment = format_assignment(path[len(statement.table) :], value)
            return text[: statement.end] + assignment + text[statement.end :]
    assignment = format_assignment(path[-1:], value)
    if table:
        return f"{text}\n[{format_keys(table)}]\n{assignment}"
    return assignment + text  # Top-level keys must precede all table headers.


def split_statements(text: str) -> Iterator[Statement]:
    table: Keys = ()
    start = 0
    while start < len(text):
        end = find_statement_end(text, start)
        content = text[start:end].lstrip()
        if content.startswith("["):
            table, _rest = parse_dotted_key(content.lstrip("["))
            yield Statement(table, (), start, end)
        elif content and not content.startswith("#"):
            keys, _rest = parse_dotted_key(content)
            yield Statement(table, keys, start, end)
        start = end


def starts_with(path: Keys, prefix: Keys) -> bool:
    return path[: len(prefix)] == prefix


def format_assignment(keys: Keys, value: Any) -> str:
    return f"{format_keys(keys)} = {format_value(value)}\n"


def format_keys(keys: Keys) -> str:
    return ".".join(
        key if re.fullmatch(r"[A-Za-z0-9_-]+", key) else format_value(key) for key in keys
    )


def format_value(value: Any) -> str:
    """Format a value on a single line, which an inline table requires."""
    if isinstance(value, Mapping):
        items = (f"{format_keys((key,))} = {format_value(item)}" for key, item in value.items())
        return "{ " + ", ".join(items) + " }"
    if isinstance(value, list | tuple):
        return "[" + ", ".join(map(format_value, value)) + "]"
    return json.dumps(value, ensure_ascii=False) if isinstance(value, str | bool) else str(value)
