"""The vocabulary in which `ServiceSpec` and `Policy` declare their settings.

A value has three forms: the typed value of the field, its form in a spec file, and the form that a
command-line option has in a request. A `ValueType` converts between them.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from copy import copy
from dataclasses import field, fields
from enum import Enum, StrEnum
from typing import Any, Final

from msgspec import Struct, structs

from steadlib.errors import FormatError
from steadlib.fields import Fields


class RestartRule(Enum):
    RESTART = "restart"  # A change restarts the service.
    LIVE = "live"  # A change affects only updates, shutdown or the next start.


RESTART: Final = RestartRule.RESTART
LIVE: Final = RestartRule.LIVE


class Section(StrEnum):
    """The headings of `svc load --help` and of the reference, in their order."""

    COMMON = "Common options"
    START = "Start and stop"
    BALANCERS = "Load balancers"
    HEALTH = "Health and hooks"
    PROCESSES = "Additional processes"
    ISOLATION = "Isolation"
    LIMITS = "Limits"
    JOBS = "Jobs (packages that run to completion)"
    ROLLING = "Updates with --strategy rolling"
    OTHER = "Other options"


class ValueType[T_co](Struct, frozen=True):
    """The type of a setting. `read` and `write` convert from and to the form in a spec file.

    An option has that form too, unless there are `apply_option`, which takes the current value and
    the option, and `to_option`, which takes the current and the new value.
    """

    description: str
    read: Callable[[Fields, str], T_co]
    write: Callable[[Any], object] = lambda value: value
    metavar: str | None = None
    option_type: Any = str
    option_hint: str = ""
    option_minimum: float = 0
    choices: tuple[str, ...] = ()
    apply_option: Callable[[Any, Any], T_co] | None = None
    to_option: Callable[[Any, Any], object] | None = None


class Setting[T_co](Struct, frozen=True):
    """The declaration of one key of a spec file."""

    key: str
    type: ValueType[T_co]
    default: T_co
    on_change: RestartRule
    section: Section | None  # A setting without a section has no command-line option.
    option: str = ""  # The option's names, if it is not named after the key.
    request_field: str = ""  # The name in a request, if it is not that of the field.
    in_status: bool = False  # Whether it fills the field of the same name in `ServiceRow`.
    in_project: bool = False  # Whether stead.toml accepts `dashed_key`.
    help: str = ""
    default_help: str = ""  # A description of the default, if the value does not explain itself.

    def with_help(self, text: str, default: str = "") -> T_co:
        """Return a dataclass field that carries this declaration."""
        metadata = {Setting: structs.replace(self, help=text, default_help=default)}
        if isinstance(self.default, dict):
            return field(default_factory=lambda: copy(self.default), metadata=metadata)
        return field(default=self.default, metadata=metadata)

    @property
    def dashed_key(self) -> str:
        return self.key.replace("_", "-")

    @property
    def option_names(self) -> list[str]:
        """The names of the command-line option. The long name is the last."""
        return self.option.split() or [f"--{self.dashed_key}"]

    def describe_default(self) -> str:
        if self.default_help or self.default in (None, "", (), {}):
            return self.default_help or "none"
        if isinstance(self.default, bool):
            return "yes" if self.default else "no"
        return str(self.type.write(self.default))

    def apply_option(self, current: object, option: object, subject: str) -> T_co:
        """Return the value that an option makes of the current one, or raise FormatError."""
        if self.type.apply_option:
            return self.type.apply_option(current, option)
        return self.type.read(Fields({self.key: option}, subject), self.key)

    def to_option(self, current: object, new: object) -> object:
        """Return the option that changes the current value to the new one."""
        return self.type.to_option(current, new) if self.type.to_option else self.type.write(new)


Settings = Mapping[str, Setting[Any]]


def collect_settings(cls: Any) -> Settings:
    """Return the declarations of a dataclass by field name."""
    return {item.name: item.metadata[Setting] for item in fields(cls) if item.metadata}


def read_settings(settings: Settings, table: Fields) -> dict[str, Any]:
    """Return the values that a table sets, by field name. Raise FormatError if one is invalid."""
    return {
        name: setting.type.read(table, setting.key)
        for name, setting in settings.items()
        if setting.key in table
    }


FLAG: Final = ValueType[bool]("boolean", Fields.flag, option_type=bool)
SECONDS: Final = ValueType[float]("seconds", Fields.seconds, metavar="SECONDS", option_type=float)
INTERVAL: Final = structs.replace(SECONDS, option_minimum=0.1)


def integer_up_to(maximum: int) -> ValueType[int]:
    def read(table: Fields, key: str) -> int:
        return table.integer(key, maximum=maximum)

    return ValueType(f"integer from 0 to {maximum}", read, metavar="N", option_type=int)


def one_of[Choice: StrEnum](choices: type[Choice]) -> ValueType[Choice]:
    names = tuple(map(str, choices))
    return ValueType("string", lambda table, key: table.choice(key, choices), str, choices=names)


def text_of[T](metavar: str, parse: Callable[[str], T]) -> ValueType[T]:
    return ValueType(
        "string", lambda table, key: parse_in(table.subject, parse, table.text(key)), str, metavar
    )


def optional_text(metavar: str) -> ValueType[str | None]:
    value_type = text_of(metavar, lambda text: text or None)
    return structs.replace(value_type, description='string, or `""` for the default')


def list_of[T](
    metavar: str, parse: Callable[[str], T], *, unique: bool = False
) -> ValueType[tuple[T, ...]]:
    """Return the type of a sorted list, which an option replaces as a whole."""

    def read(table: Fields, key: str) -> tuple[T, ...]:
        items: list[Any] = [parse_in(table.subject, parse, text) for text in table.texts(key)]
        return tuple(sorted(set(items) if unique else items))

    def apply_option(_: object, texts: Sequence[str]) -> tuple[T, ...]:
        items: set[Any] = {parse(text) for text in texts if text}
        return tuple(sorted(items))

    return repeated(metavar, read, apply_option)


def repeated[T](
    metavar: str, read: Callable[[Fields, str], T], apply: Callable[[Any, Any], T] | None = None
) -> ValueType[T]:
    """Return the type of a list of strings, with one option for each item."""
    return ValueType(
        "list of strings",
        read,
        lambda items: list(map(str, items)),
        metavar,
        option_type=list[str],
        option_hint="; may be repeated, '' to clear",
        apply_option=apply,
        to_option=lambda _, items: list(map(str, items)) or [""],
    )


def table_of[T](
    noun: str,
    metavar: str,
    parse_table: Callable[..., Mapping[str, T]],
    names: Sequence[str] | re.Pattern[str],
    parse_entry: Callable[[str], object],
    format_entry: Callable[[str, T], str] = lambda _, value: str(value),
) -> ValueType[Mapping[str, T]]:
    """Return the type of a table, in which `NAME=VALUE` sets an entry and `NAME=` removes it.

    `parse_entry` converts VALUE to its form in a file, which `parse_table` then validates.
    """

    def apply_option(current: Mapping[str, T], assignments: Sequence[str]) -> Mapping[str, T]:
        entries = dict(current)
        for text in assignments:
            name, equals, value = text.partition("=")
            subject, hint = f"{noun} {text!r}", "stead svc load --help"
            if not isinstance(names, re.Pattern) and name not in names:
                hint = f"use one of {', '.join(names)}"
                raise FormatError(subject, f"{name!r} is not a known {noun}", next=hint)
            if not equals or (isinstance(names, re.Pattern) and not names.fullmatch(name)):
                raise FormatError(subject, f"is not {metavar}", next=hint)
            try:
                entry = parse_entry(value) if value else None
                if entry is None:
                    entries.pop(name, None)
                else:
                    entries |= parse_table({name: entry}, subject=subject)
            except FormatError as error:  # Its subject names the table in a file.
                raise FormatError(subject, error.cause, next=error.next or hint) from None
            except ValueError:
                raise FormatError(subject, f"is not {metavar}", next=hint) from None
        return entries

    def to_option(current: Mapping[str, T], new: Mapping[str, T]) -> list[str]:
        removals = [f"{name}=" for name in sorted(current.keys() - new.keys())]
        return [f"{name}={format_entry(name, new[name])}" for name in sorted(new)] + removals

    return ValueType(
        "table",
        lambda table, key: parse_table(table.table[key], subject=table.subject),
        lambda entries: {
            name: list(entry) if isinstance(entry, tuple) else entry
            for name, entry in entries.items()
        },
        metavar,
        option_type=list[str],
        option_hint=f". Use {metavar.partition('=')[0]}= to reset; may be repeated",
        apply_option=apply_option,
        to_option=to_option,
    )


def parse_in[T](subject: str, parse: Callable[[str], T], text: str) -> T:
    """Parse a text, and name the file or service that it belongs to in any FormatError."""
    try:
        return parse(text)
    except FormatError as error:
        raise FormatError(subject, f"{error.thing} {error.cause}", next=error.next) from None
