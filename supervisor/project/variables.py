"""The arguments and files of `stead set`, as keys of a configuration. Pure.

Rules: a name in capitals is a variable, and so in the table `env`. Each value of a secret has a name of its own in the ring, `KEY.vTIME`:
a new value is then a new configuration, which is rolled out with health checks and can be rolled back.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any, Final

from hart.config.secret_names import is_secret, without_password
from hart.errors import FormatError, UsageError

VARIABLE: Final = re.compile(r"[A-Z_][A-Z0-9_]*")
KEY: Final = re.compile(r"[\w-]+(?:\.[\w-]+)*", re.ASCII)
LINE: Final = re.compile(
    r"""(?:export[ \t]+)?([A-Za-z_]\w*)[ \t]*=[ \t]*(?:'([^']*)'|"((?:[^"\\]|\\.)*)"|([^'"\s].*?|))(?:[ \t]+\#.*|[ \t]*)(?:\n|\Z)""",
    re.ASCII,
)
NOTHING: Final = re.compile(r"(?:\s|#.*)*")
ESCAPES: Final = {"n": "\n", "r": "\r", "t": "\t", '"': '"', "\\": "\\", "$": "$"}
VERSIONED: Final = re.compile(r"(.+)\.v\d+")
HIDDEN_MIN: Final = 4  # characters: shorter values occur in any text
KEPT_VALUES: Final = 3  # of a secret, besides the one in use


def key_of(name: str) -> str:
    if not KEY.fullmatch(name):
        raise UsageError("a key of `stead set`", "has other characters than letters, digits, _, - and .", next="stead set KEY=VALUE")
    return f"env.{name}" if VARIABLE.fullmatch(name) else name


def sorted_out(assignments: Sequence[str]) -> tuple[dict[str, str], dict[str, str], list[str]]:
    """Plain values, values that look like secrets, and the keys without a value."""
    plain, hidden, asked = dict[str, str](), dict[str, str](), list[str]()
    for name, equals, value in (each.partition("=") for each in assignments):
        if name == "PORT":
            raise UsageError("PORT", "follows the key `port`, which the web server knows too", next=f"stead set port={value or 'NUMBER'}")
        if not equals and asked and not VARIABLE.fullmatch(name):
            raise UsageError(asked[-1].removeprefix("env."), "has a space in place of =", next="stead set KEY=VALUE")
        if not equals:
            asked.append(key_of(name))
        else:
            (hidden if value and (is_secret(name) or without_password(value) != value) else plain)[key_of(name)] = value
    return plain, hidden, asked


def from_file(text: str, thing: str) -> dict[str, str]:
    """The variables of a file `.env` that have a value. No error quotes a line."""
    found, text, place = {}, text.replace("\r\n", "\n"), 0
    while (skipped := NOTHING.match(text, place)) and (place := skipped.end()) < len(text):
        if (line := LINE.match(text, place)) is None:
            raise FormatError(thing, f"line {text.count(chr(10), 0, place) + 1} is not KEY=VALUE", next="add the =, or close its quotes")
        unescaped = re.sub(r"\\(.)", lambda escape: ESCAPES.get(escape[1], escape[0]), line[3] or "")
        bare = "" if (line[4] or "").startswith("#") else line[4]
        found[f"env.{line[1]}"], place = line[2] or unescaped or bare or "", line.end()
    return {key: value for key, value in found.items() if value}


def nested(values: Mapping[str, Any]) -> dict[str, Any]:
    top: dict[str, Any] = {}
    for key, value in values.items():
        *tables, last = key.split(".")
        table = top
        for name in tables:
            if not isinstance(table := table.setdefault(name, {}), dict):
                raise UsageError(f"key {key}", f"is below {name}, which gets a value too")
        table[last] = value
    return top


def flat(table: Mapping[str, Any], above: str = "") -> Iterator[tuple[str, Any]]:
    """A reference to a secret is one value."""
    for name, value in table.items():
        if isinstance(value, Mapping) and set(value) != {"secret"}:
            yield from flat(value, f"{above}{name}.")
        else:
            yield f"{above}{name}", value


def shown(table: Mapping[str, Any]) -> list[tuple[str, Any]]:
    """Without the values of secrets."""
    rows = sorted(flat(table), key=lambda row: row[0])
    return [
        (key.removeprefix("env."), "***" if isinstance(value, Mapping) or is_secret(key) else without_password(value))
        for key, value in rows
    ]


def hidden(text: str, secrets: Collection[str]) -> str:
    """A text without these values, their lines, and passwords in addresses."""
    for part in sorted({line.strip() for value in secrets for line in value.splitlines()}, key=len, reverse=True):
        text = text.replace(part, "***") if len(part) >= HIDDEN_MIN else text
    return str(without_password(text))


def differences(before: Mapping[str, Any], after: Mapping[str, Any]) -> list[str]:
    """The names that have another value, or none."""
    one, other = dict(flat(before)), dict(flat(after))
    return sorted(key.removeprefix("env.") for key in one.keys() | other.keys() if one.get(key) != other.get(key))


def referred(table: Mapping[str, Any]) -> set[str]:
    """The names of the secrets of a configuration."""
    return {str(value["secret"]).partition("/")[2] for _, value in flat(table) if isinstance(value, Mapping)}


def unused(stored: Collection[str], table: Mapping[str, Any]) -> list[str]:
    """The names of former values that no rollback is expected to need."""
    former: dict[str, list[str]] = {}
    for name in sorted(set(stored) - referred(table)):
        if found := VERSIONED.fullmatch(name):
            former.setdefault(found[1], []).append(name)
    return [name for names in former.values() for name in names[:-KEPT_VALUES]]
