"""Parse a service's resource and log limits.

They are set in a package's plan and service.toml, or by the operator in the service's spec file.

The relevant keys of service.toml are `new_privileges`, `private_tmp`, `[limits]` and `[logs]`. An
amount is a number, or for sizes also a string with a unit, such as "512 MiB". A size that is too
small for any process is rejected, because the unit was probably forgotten.

The holder applies the limits (see supervisor/holder). A limit that the host does not support is
reported at runtime.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Final

from msgspec import Struct, field

from steadlib.errors import FormatError
from steadlib.fields import Fields
from steadlib.limits import GIB, KIB, LOG_KEEP, LOG_KEEP_MIN, LOG_RATE, MIB, SERVICE_PIDS_MAX
from steadlib.sizes import format_size

# Default size limit of core dumps. They are disabled because they contain secrets.
SERVICE_CORE: Final = 0
# `memory` is in bytes, `cpu` in cores, `pids` in processes and threads, `nofile` in file
# descriptors, and `core` in bytes per core dump.
LIMITS: Final = ("memory", "cpu", "pids", "nofile", "core")
# `keep` is the total size in bytes of a log and its rotated files. `rate` is in bytes per second,
# and 0 means unlimited.
LOG_SETTINGS: Final = ("keep", "rate")
SIZE_SETTINGS: Final = ("memory", "core", *LOG_SETTINGS)
MINIMUMS: Final = {
    "memory": 4 * MIB,
    "cpu": 0.01,
    "pids": 1,
    "nofile": 16,
    "core": 0,
    "keep": LOG_KEEP_MIN,
    "rate": 0,
}
MAXIMUMS: Final = {
    "memory": 2**53,
    "cpu": 4096.0,
    "pids": 4_194_304,
    "nofile": 2**30,
    "core": 2**53,
    "keep": 2**40,
    "rate": 2**40,
}
DEFAULTS: Final = {"pids": float(SERVICE_PIDS_MAX), "core": float(SERVICE_CORE)}
UNITS: Final = {"B": 1, "KiB": KIB, "MiB": MIB, "GiB": GIB, "TiB": 1024 * GIB}
# A number with an optional unit, such as `1.5`, `512M` or `512 MiB`.
AMOUNT_PATTERN: Final = re.compile(
    r"(?ai)(?P<number>[0-9]+(?:\.[0-9]+)?) ?(?P<unit>B|(?P<prefix>[KMGT])i?B?)?"
)


class Containment(Struct, frozen=True, kw_only=True):
    """The resource limits and isolation settings of a service.

    `limits` is keyed by the names in LIMITS. `new_privileges` lets child processes gain privileges,
    as sudo and ping do. `private_tmp` gives the service its own /tmp. See LOG_SETTINGS for
    `log_keep` and `log_rate`.
    """

    limits: Mapping[str, float] = field(default_factory=lambda: dict(DEFAULTS))
    new_privileges: bool = False
    private_tmp: bool = False
    log_keep: int = LOG_KEEP
    log_rate: int = LOG_RATE


def parse_size(text: str) -> float | None:
    """Convert a size such as `512 MiB`, `512M`, `512MB` or `1g` to bytes.

    All units are powers of 1024, as in Docker and systemd. Return None if the text is not a size.
    """
    match = AMOUNT_PATTERN.fullmatch(text.strip())
    if not match:
        return None
    return float(match["number"]) * UNITS[_standard_unit(match["prefix"])]


def normalize_amount(name: str, text: str) -> str:
    """Spell the unit of a size as KiB, MiB, GiB or TiB."""
    match = AMOUNT_PATTERN.fullmatch(text.strip())
    if name not in SIZE_SETTINGS or match is None or not match["unit"]:
        return text
    return text.replace(match["unit"], _standard_unit(match["prefix"]))


def format_exact_amount(name: str, amount: float) -> str:
    """Format a limit so that `parse_amount` returns the same number."""
    for unit, size in reversed(UNITS.items()):
        if name in SIZE_SETTINGS and amount % size == 0:
            return f"{int(amount) // size}{unit}"
    return str(amount).removesuffix(".0")


def _standard_unit(prefix: str | None) -> str:
    return f"{prefix.upper()}iB" if prefix else "B"


def parse_amount(
    name: str, value: object, *, subject: str, allowed: Sequence[str] = LIMITS
) -> float:
    """Parse the value of one setting from LIMITS or LOG_SETTINGS, or raise FormatError."""
    if name not in allowed:
        raise FormatError(
            subject, f"{name!r} is not a known limit", next=f"use one of {', '.join(allowed)}"
        )
    number: object = value
    if isinstance(value, str):
        has_unit = not value.strip()[-1:].isdigit()
        number = None if has_unit and name not in SIZE_SETTINGS else parse_size(value)
    if isinstance(number, bool) or not isinstance(number, (int, float)):
        raise FormatError(subject, f"{name} {value!r} is not {_describe_expected_value(name)}")
    if not MINIMUMS[name] <= number <= MAXIMUMS[name]:
        unit_hint = (
            '; a plain number means bytes, so add a unit such as "512 MiB"'
            if name in SIZE_SETTINGS
            else ""
        )
        raise FormatError(
            subject,
            f"{name} {value!r} is not between {format_amount(name, MINIMUMS[name])} and "
            f"{format_amount(name, MAXIMUMS[name])}{unit_hint}",
        )
    if name not in (*SIZE_SETTINGS, "cpu") and number != int(number):
        raise FormatError(subject, f"{name} {value!r} is not {_describe_expected_value(name)}")
    return float(number) if name == "cpu" else float(int(number))


def _describe_expected_value(name: str) -> str:
    if name in SIZE_SETTINGS:
        return 'a size in bytes or a string such as "512 MiB"'
    return "a number of cores, such as 1.5" if name == "cpu" else "an integer"


def parse_limits(
    table: object, *, subject: str, allowed: Sequence[str] = LIMITS
) -> dict[str, float]:
    """Parse a table of limits, or raise FormatError."""
    if not isinstance(table, Mapping):
        table_name = "limits" if allowed is LIMITS else "logs"
        raise FormatError(subject, f"{table_name} is not a table")
    return {
        str(name): parse_amount(str(name), value, subject=subject, allowed=allowed)
        for name, value in table.items()
    }


def build_containment(
    service: Mapping[str, object],
    limits: Mapping[str, float],
    *,
    new_privileges: bool | None,
    subject: str,
) -> Containment:
    """Combine the settings in service.toml with the operator's overrides.

    Raise FormatError if a setting is invalid.
    """
    flags = {
        name: Fields(service, subject).flag(name, False)
        for name in ("new_privileges", "private_tmp")
    }
    logs = parse_limits(service.get("logs", {}), subject=subject, allowed=LOG_SETTINGS)
    return Containment(
        log_keep=int(logs.get("keep", LOG_KEEP)),
        log_rate=int(logs.get("rate", LOG_RATE)),
        limits={**DEFAULTS, **parse_limits(service.get("limits", {}), subject=subject), **limits},
        new_privileges=flags["new_privileges"] if new_privileges is None else new_privileges,
        private_tmp=flags["private_tmp"],
    )


def format_amount(name: str, number: float) -> str:
    """Format the value of a limit so that `parse_amount` can parse it."""
    if name in SIZE_SETTINGS and number >= KIB:
        return format_size(number, precise=True)
    return f"{number:.15g}"
