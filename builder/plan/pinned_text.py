"""Add checksums and lock file sources to the text of a plan.toml.

To preserve comments and formatting, edits only add lines or replace the name of a lock file. The
result is parsed and compared with the expected data, so a plan with unusual formatting is left
unchanged.
"""

from __future__ import annotations

import copy
import json
import re
import tomllib
from collections.abc import Iterator, Mapping
from typing import Any

from builder.plan.source import SOURCE_TYPES, Scheme
from hart.config.toml_lines import KeyPath, find_key_lines, find_statement_end


def unpinned(data: dict[str, Any]) -> Iterator[tuple[KeyPath, Scheme]]:
    """Yield (key path, scheme) for each source or alternate that still needs a checksum."""
    for number, source in enumerate(data.get("source", [])):
        tables: list[tuple[KeyPath, dict[str, object]]] = [(("source", number), source)]
        tables += [
            (("source", number, "alternate", index), alternate)
            for index, alternate in enumerate(source.get("alternate", []))
        ]
        for path, table in tables:
            scheme = next((scheme for scheme in Scheme if scheme.value in table), None)
            if scheme is not None and SOURCE_TYPES[scheme].needs_sha256 and "sha256" not in table:
                yield path, scheme


def add_hashes(text: str, found: Mapping[KeyPath, tuple[Scheme, str]]) -> str | None:
    """Return the text with checksums added, or None if the text can't be edited safely.

    `found` maps the key path of each source table to its source type and its SHA-256 checksum.
    """
    expected = tomllib.loads(text)
    line_numbers = find_key_lines(text)
    lines = text.splitlines(keepends=True)
    # Edit from the bottom up, so that the line numbers of the remaining tables stay valid.
    for path, (scheme, sha256) in sorted(
        found.items(), key=lambda entry: line_numbers.get(entry[0], 0), reverse=True
    ):
        table: Any = expected
        for part in path:
            table = table[part]
        table["sha256"] = sha256
        # The checksum goes below the key that gives the source's location, such as `url`.
        line_number = line_numbers.get((*path, scheme.value))
        if line_number is None:
            return None
        # Move to the last line of the statement, which may span several lines.
        statement = "".join(lines[line_number - 1 :])
        line_number += statement[: find_statement_end(statement, 0)].count("\n") - 1
        last_line = lines[line_number - 1]
        indent = last_line.removesuffix(last_line.lstrip(" \t"))
        line_ending = end_of(text)
        new_line = f"{indent}sha256 = {json.dumps(sha256)}{line_ending}"
        terminated_line = ended(last_line)
        lines[line_number - 1] = terminated_line + new_line
    return checked("".join(lines), expected)


def use_lock(text: str, old: str | None, new: str) -> str | None:
    """Replace the lock file `old` with `new`, or add a lock source if `old` is None.

    Return the new text, or None if the text can't be edited safely.
    """
    expected = copy.deepcopy(tomllib.loads(text))
    if old is None:
        expected.setdefault("source", []).append({"lock": new})
        return checked(_insert_lock_source(text, new), expected)
    for source in expected["source"]:
        if source.get("lock") == old:
            source["lock"] = new
    changed = re.sub(
        rf"""^([ \t]*lock[ \t]*=[ \t]*)(["']){re.escape(old)}\2""",
        lambda match: match[1] + json.dumps(new),
        text,
        flags=re.MULTILINE,
    )
    return checked(changed, expected)


def _insert_lock_source(text: str, lock_file: str) -> str:
    """Insert a [[source]] table before [steps], or at the end if there is no such table."""
    line_ending = end_of(text)
    steps = re.search(r"^[ \t]*\[steps\]|\Z", text, re.MULTILINE)
    assert steps is not None, "the end is always found"
    before, after = text[: steps.start()], text[steps.start() :]
    # Separate the new table from its neighbors with blank lines.
    if before and not before.endswith(("\n\n", "\r\n\r\n")):
        before = ended(before, line_ending) + line_ending
    table = f"[[source]]{line_ending}lock = {json.dumps(lock_file)}{line_ending}"
    if after:
        table += line_ending
    return before + table + after


def checked(text: str, wanted: dict[str, Any]) -> str | None:
    """Return the text if it parses to the expected data, or else None."""
    try:
        return text if tomllib.loads(text) == wanted else None
    except tomllib.TOMLDecodeError:
        return None


def end_of(text: str) -> str:
    """Return the line ending that the text uses."""
    return "\r\n" if "\r\n" in text else "\n"


def ended(text: str, end: str = "\n") -> str:
    """Append a line ending unless the text already has one."""
    return text if text.endswith("\n") else text + end
