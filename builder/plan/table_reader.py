"""Read a parsed TOML table key by key, collecting all validation problems.

Each `take_*` method removes the key that it reads. Any keys that remain at the end are reported as
unknown, with a suggestion. An invalid value is reported and replaced by the default.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from dataclasses import KW_ONLY, dataclass, field
from typing import Any, cast

from builder.plan.conda_dependency import CondaDependency, parse_dependencies
from builder.plan.model import Problem
from hart.config.toml_lines import KeyPath
from hart.ident import Ident
from steadlib.errors import FormatError
from steadlib.spelling import find_nearest

# The names of TOML types in error messages.
NAMES = {
    str: "a string",
    bool: "true or false",
    int: "an integer",
    float: "a number",
    list: "a list",
    dict: "a table",
}


@dataclass(slots=True)
class TableReader:
    """A reader for the table at `path` in a plan.

    All readers of the same plan append to one shared `problems` list.
    """

    left: dict[str, Any]  # The keys that haven't been read yet.
    path: KeyPath
    problems: list[Problem]
    _: KW_ONLY
    # Maps keys from plan.sh or other tools to their equivalents, for suggestions.
    aliases: Mapping[str, str] = field(default_factory=dict)
    # Maps the keys of other tables to where they belong.
    elsewhere: Mapping[str, str] = field(default_factory=dict)
    known: set[str] = field(default_factory=set)  # The table's valid keys, for suggestions.

    def problem(self, key: str | None, message: str) -> None:
        """Record a problem with a key, or with the whole table if `key` is None."""
        self.problems.append(Problem(self.path if key is None else (*self.path, key), message))

    def take[T](self, key: str, kind: type[T], default: T) -> T:
        """Remove a key and return its value, or the default if the key is missing.

        If the value has the wrong type, record a problem and return the default.
        """
        self.known.add(key)
        if key not in self.left:
            return default
        value = self.left.pop(key)
        has_expected_type = (
            isinstance(value, (int, float)) if kind is float else isinstance(value, kind)
        )
        # In Python, a bool is also an int, so it must be rejected explicitly.
        if not has_expected_type or (isinstance(value, bool) and kind is not bool):
            hint = ""
            if kind is str and type(value) in (int, float):
                hint = f'; write {key} = "{value}"'
            actual_type = shape(value)
            if kind is int and isinstance(value, float):
                actual_type = "a decimal number"
            self.problem(key, f"{key} must be {NAMES[kind]}, not {actual_type}{hint}")
            return default
        return cast("T", float(value) if kind is float else value)

    def take_whole(self, key: str, low: int, high: int) -> int | None:
        """Read an integer in the given range, or return None if it is missing or invalid."""
        is_integer = type(self.left.get(key)) is int
        value = self.take(key, int, default=low)  # The default is never returned to the caller.
        if is_integer and not low <= value <= high:
            self.problem(key, f"{key} must be between {low} and {high}")
            return None
        return value if is_integer else None

    def take_seconds(self, key: str, high: float, *, zero: bool = True) -> float | None:
        """Read a duration from 0 to `high`, or return None if it is missing or invalid.

        A value of 0 is only accepted if `zero` is true.
        """
        is_number = type(self.left.get(key)) in (int, float)
        value = self.take(key, float, default=high)  # The default is never returned to the caller.
        is_in_range = 0 <= value <= high if zero else 0 < value <= high
        if is_number and not is_in_range:
            lower_bound = "at least" if zero else "more than"
            self.problem(key, f"{key} must be {lower_bound} 0 and at most {high:g}")
            return None
        return value if is_number else None

    def has(self, key: str) -> bool:
        return key in self.left

    def take_text(
        self,
        key: str,
        *,
        required: bool = False,
        pattern: re.Pattern[str] | None = None,
        what: str = "",
        lines: bool = False,
    ) -> str | None:
        """Read a string, or return None if it is missing or invalid.

        The string must be a single line unless `lines` is true. It must also match `pattern`, which
        `what` describes in error messages.
        """
        if required and key not in self.left:
            self.known.add(key)
            self.problem(None, f"{key} is missing")
            return None
        is_present = key in self.left
        is_string = isinstance(self.left.get(key), str)
        value = self.take(key, str, default="")
        if not is_present or not is_string:
            return None
        if not lines:
            value = value.strip("\r\n") if pattern is None else value.strip()
        if has_controls(value, lines=lines):
            self.problem(
                key, f"{key} must be {'text' if lines else 'one line'} without control characters"
            )
            return None
        if required and not value.strip():
            self.problem(key, f"{key} is empty")
            return None
        if pattern is not None and value and not pattern.fullmatch(value):
            self.problem(key, f"{brief(value)} is not {what}")
            return None
        return value

    def take_texts(
        self,
        key: str,
        *,
        pattern: re.Pattern[str] | None = None,
        what: str = "",
        single: bool = False,
    ) -> tuple[str, ...] | None:
        """Read a list of single-line strings, or return None if the key is missing.

        If `single` is true, a lone string is accepted as a one-item list.
        """
        is_present = key in self.left
        if single and isinstance(self.left.get(key), str):
            self.left[key] = [self.left[key]]
        values = self.take(key, list, [])
        if not is_present:
            return None
        strings = []
        for value in values:
            if not isinstance(value, str):
                self.problem(key, f"{key} must be a list of strings, but contains {shape(value)}")
            elif not (value := value.strip()) or has_controls(value, lines=False):
                self.problem(
                    key,
                    f"{brief(value)} in {key} must be a non-empty single line without control "
                    "characters",
                )
            elif pattern is not None and not pattern.fullmatch(value):
                self.problem(key, f"{brief(value)} in {key} is not {what}")
            else:
                strings.append(value)
        return tuple(strings)

    def take_idents(self, key: str) -> tuple[Ident, ...]:
        """Read a list of package idents, each of which has two to four parts."""
        idents = []
        for text in self.take_texts(key) or ():
            try:
                idents.append(Ident.parse(text))
            except FormatError as error:
                self.problem(key, f"{text!r} in {key} {error.cause} ({error.next})")
        return tuple(idents)

    def take_dependencies(self, key: str) -> tuple[tuple[Ident, ...], tuple[CondaDependency, ...]]:
        """Read a list of package idents and conda-forge packages."""
        return parse_dependencies(
            self.take_texts(key) or (),
            lambda text, error: self.problem(
                key, f"{text!r} in {key} {error.cause} ({error.next})"
            ),
        )

    def take_map[T](self, key: str, read: Callable[[TableReader, str], T | None]) -> dict[str, T]:
        """Read a subtable with user-defined keys, calling `read` for each key."""
        return self.take_table(key).names(read)

    def names[T](self, read: Callable[[TableReader, str], T | None]) -> dict[str, T]:
        """Call `read` for every remaining key and return the results that aren't None."""
        values = {}
        for name in list(self.left):
            value = read(self, name)
            if value is not None:
                values[name] = value
        return values

    def take_table(self, key: str) -> TableReader:
        """Return a reader for a subtable, which is empty if the key is missing."""
        return TableReader(
            self.take(key, dict, {}), (*self.path, key), self.problems, elsewhere=self.elsewhere
        )

    @property
    def words(self) -> list[str]:
        """The table's path without array indexes."""
        return [part for part in self.path if isinstance(part, str)]

    def take_tables(self, key: str, *, limit: int, aliases: Mapping[str, str]) -> list[TableReader]:
        """Return a reader for each table in an array, or an empty list if it is missing."""
        if isinstance(self.left.get(key), dict):
            table_name = ".".join([*self.words, key])
            self.problem(
                key, f"{key} must be an array of tables: use double brackets, [[{table_name}]]"
            )
            self.left[key] = []
        values = self.take(key, list, [])
        if len(values) > limit:
            self.problem(key, f"more than {limit} [[{key}]] tables")
            values = values[:limit]
        readers = []
        for number, value in enumerate(values):
            if isinstance(value, dict):
                readers.append(
                    TableReader(
                        value,
                        (*self.path, key, number),
                        self.problems,
                        aliases=aliases,
                        elsewhere=self.elsewhere,
                    )
                )
            else:
                self.problem(key, f"{key} must be [[{key}]] tables, not {shape(value)}")
        return readers

    def finish(self) -> None:
        """Report the keys that haven't been read as unknown."""
        for key in self.left:
            message = f"unknown key {key!r}"
            if key in self.aliases:
                message += f"; use {self.aliases[key]} instead"
            elif key in self.elsewhere:
                message += f" here; it belongs {self.elsewhere[key]}"
            elif suggestion := find_nearest(key, self.known):
                message += f", did you mean {suggestion!r}?"
            elif self.known and len(self.known) <= 30:
                message += f"; valid keys: {', '.join(sorted(self.known))}"
            self.problem(key, message)


def has_controls(text: str, *, lines: bool) -> bool:
    """Return whether the text contains control characters other than tabs.

    If `lines` is true, newlines are also allowed.
    """
    allowed = "\t\n" if lines else "\t"
    return any((char < " " or char == "\x7f") and char not in allowed for char in text)


def brief(text: str) -> str:
    """Quote and truncate a value for use in a message."""
    return repr(text if len(text) <= 80 else text[:79] + "…")


def shape(value: object) -> str:
    """Describe the type of a TOML value in plain English."""
    for kind in (bool, int, float, str, list, dict):
        if isinstance(value, kind):
            return NAMES[kind]
    return "a date or time"
