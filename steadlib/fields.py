"""Validate the fields of a mapping from an external source.

The sources are TOML from users and packages, and JSON or msgpack from other processes. The first
invalid field raises an error that names the table, the key and the expected value. A field without
a default is required, and unknown fields are ignored.

Plans and check files have their own parsers, which report all problems at once.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import fields
from enum import StrEnum
from typing import Any, Final, TypeGuard

from steadlib.errors import FormatError, LimitError

REQUIRED: Final[Any] = object()
NUMBER_MAX: Final = 1 << 62
SECONDS_MAX: Final = 1e9  # About thirty years. A larger value is a typo or a Unix timestamp.


def is_seconds(value: object, maximum: float = SECONDS_MAX) -> TypeGuard[int | float]:
    """Return whether a value is a number from 0 to `maximum`, excluding booleans and NaN."""
    return isinstance(value, (int, float)) and not isinstance(value, bool) and 0 <= value <= maximum


def shallow_dict(value: Any) -> dict[str, Any]:
    """Return the fields of a dataclass by name, without the deep conversion of `asdict`."""
    return {field.name: getattr(value, field.name) for field in fields(value)}


class Fields:
    """Typed access to the fields of a table. `subject` names the table in error messages."""

    def __init__(self, table: object, subject: str) -> None:
        if not isinstance(table, Mapping):
            raise FormatError(subject, "is not a table")
        self.table: Mapping[Any, Any] = table
        self.subject = subject

    def __contains__(self, key: str) -> bool:
        return key in self.table

    def build_type_error(self, key: str, expected: str) -> FormatError:
        return FormatError(self.subject, f"{key} is not {expected}")

    def text[D](self, key: str, default: D = REQUIRED, *, most: int | None = None) -> str | D:
        """Return a string field.

        If `most` is given, the string must be one line of at most that many printable characters.
        """
        value = self._value(key, default)
        if value is default:
            return default
        if not isinstance(value, str) or (most is not None and not value.isprintable()):
            raise self.build_type_error(key, "text" if most is None else "a single line of text")
        if most is not None and len(value) > most:
            raise LimitError(self.subject, f"{key} is longer than {most} characters")
        return value

    def texts[D](self, key: str, default: D = REQUIRED) -> list[str] | D:
        value = self._value(key, default)
        if value is default:
            return default
        if not isinstance(value, (list, tuple)) or not all(isinstance(item, str) for item in value):
            raise self.build_type_error(key, "a list of strings")
        return list(value)

    def seconds[D](
        self, key: str, default: D = REQUIRED, *, maximum: float = SECONDS_MAX
    ) -> float | D:
        value = self._value(key, default)
        if value is default:
            return default
        if not is_seconds(value, maximum):
            if maximum == SECONDS_MAX:
                raise self.build_type_error(key, "a number of seconds")
            raise self.build_type_error(key, f"a number of seconds from 0 to {maximum:.10g}")
        return float(value)

    def integer[D](
        self, key: str, default: D = REQUIRED, *, minimum: int = 0, maximum: int = NUMBER_MAX
    ) -> int | D:
        value = self._value(key, default)
        if value is default:
            return default
        # Many programs serialize integers as floats.
        if type(value) is float and value.is_integer():
            value = int(value)
        if type(value) is not int or not minimum <= value <= maximum:
            upper_bound = f" to {maximum}" if maximum < NUMBER_MAX else ""
            raise self.build_type_error(key, f"an integer from {minimum}{upper_bound}")
        return value

    def flag[D](self, key: str, default: D = REQUIRED) -> bool | D:
        value = self._value(key, default)
        if value is default:
            return default
        if not isinstance(value, bool):
            raise self.build_type_error(key, "true or false")
        return value

    def choice[D, Choice: StrEnum](
        self, key: str, kind: type[Choice], default: D = REQUIRED
    ) -> Choice | D:
        value = self._value(key, default)
        if value is default:
            return default
        if not isinstance(value, str) or value not in set(kind):
            raise FormatError(self.subject, f"{key} {value!r} is not one of {', '.join(kind)}")
        return kind(value)

    def subtable(self, key: str) -> Fields:
        """Return a nested table, or an empty one if the key is missing."""
        value = self.table.get(key)
        if value is not None and not isinstance(value, Mapping):
            raise self.build_type_error(key, "a table")
        return Fields(value or {}, f"{self.subject} [{key}]")

    def _value(self, key: str, default: object) -> Any:
        value = self.table.get(key)
        if value is not None:
            return value
        if default is REQUIRED:
            raise FormatError(self.subject, f"is missing {key}")
        return default
