"""Find the line of a fleet, project or plan file that an error is about.

Such files belong in Git, so their lines may be shown. A configuration, a variable, a secret's table
or a URL can contain a password, so neither their values nor any other kind of file is shown.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from hart.config.toml_lines import KeyPath, find_key_lines, parse_dotted_key
from steadlib.errors import SteadError
from steadlib.files import read_text
from steadlib.limits import TOML_MAX

# The subject of an error about a file, such as `fleet.toml:staging [service.api] [update]`.
PLACE: Final = re.compile(
    r"(?:service (?P<service>\S+) of )?(?P<file>\S+\.toml)(?::(?P<environment>[\w-]+))?"
    r"(?P<tables>(?: \[[^]]+\])*)(?P<rest>.*)"
)
PUBLIC_FILES: Final = ("fleet.toml", "plan.toml", "stead.toml")
# A fleet file of another name. An application's own configuration can have either line alone.
FLEET_LINES: Final = (r"(?m)^\[service\.[\w-]+\]\s*$", r"(?m)^roles = \[")
PRIVATE_TABLE: Final = re.compile(r"\b(env|secrets?)\b")
PRIVATE_LINE: Final = re.compile(r"(?i)password|token|notif|hook.*://|://\S*[@?]")
TABLE_HEADER: Final = re.compile(r"""\[\w[\w."'-]*\]""")
ASSIGNMENT: Final = re.compile(r"""\w[\w."'-]* = """)
LINE_LENGTH_MAX: Final = 200


def quote_mistake(error: SteadError) -> str:
    """Return the numbered line that has caused an error, or "" if there is none to show."""
    place = PLACE.fullmatch(error.thing)
    if place is None:
        return ""
    with suppress(SteadError):
        text = read_text(Path(place["file"]), limit=TOML_MAX)
        is_fleet_file = all(re.search(pattern, text) for pattern in FLEET_LINES)
        if Path(place["file"]).name in PUBLIC_FILES or is_fleet_file:
            number = error.data.get("line") or _find_line(text, place, error.cause)
            lines = text.split("\n")
            if isinstance(number, int) and 0 < number <= len(lines):
                return f"{number:>4} | {_hide_private_value(lines[:number])[:LINE_LENGTH_MAX]}"
    return ""


def _find_line(text: str, place: re.Match[str], cause: str) -> int:
    """Return the line in the error's table that the cause mentions, or else the table's, or 0."""
    table: KeyPath = ("service", place["service"]) if place["service"] else ()
    for header in re.findall(r"\[([^]]+)\]", place["tables"]):
        table += tuple(parse_dotted_key(header)[0])
    prefixes = [("environments", place["environment"]), ()] if place["environment"] else [()]
    numbers, lines = find_key_lines(text), text.split("\n")
    # A suggestion names a key that is correct.
    words = re.findall(r"[\w./:@*-]*\w/?", f"{place['rest']} {cause.partition(';')[0]}")
    candidates = {
        path[len(prefix) + len(table) :]: number
        for prefix in reversed(prefixes)
        for path, number in numbers.items()
        if path[: len(prefix) + len(table)] == (*prefix, *table)
    }
    for word in reversed(words):
        matches = [
            number
            for path, number in candidates.items()
            if word in path or (table and f'"{word}"' in lines[number - 1])
        ]
        # Without a table, a name may occur in several, and no line is better than a wrong one.
        tables = {path[0] for path in candidates if word in path}
        if matches:
            return matches[0] if table or len(tables) == 1 else 0
    return candidates.get((), 0)


def _hide_private_value(lines: Sequence[str]) -> str:
    """Return the last of these lines, or only its key if its value may be private."""
    line = lines[-1].rstrip()
    if TABLE_HEADER.fullmatch(line) or not _may_be_private(lines):
        return line
    assignment = ASSIGNMENT.match(line)
    return f"{assignment[0]}…" if assignment else "…"


def _may_be_private(lines: Sequence[str]) -> bool:
    """Judge the last line. The file may be invalid, so this relies on words, not on its syntax."""
    headers = (index for index, text in enumerate(lines) if TABLE_HEADER.fullmatch(text.rstrip()))
    table = lines[max(headers, default=0) :]
    return (
        any("config" in text for text in lines)
        or any(map(PRIVATE_TABLE.search, table))
        or PRIVATE_LINE.search(lines[-1][:LINE_LENGTH_MAX]) is not None
    )
