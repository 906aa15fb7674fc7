"""Convert the durations in a spec file to and from Habitat's format.

A spec file holds a service's settings, and Stead shares its format with Chef Habitat. Habitat's
supervisor ignores a spec file unless `health_check_interval` is a table of `secs` and `nanos`, and
`shutdown_timeout` is a whole number of seconds.

A fractional timeout is rounded up, and the exact value is stored in `shutdown_timeout_exact`.
Habitat ignores that key and may change the rounded value, so the exact
value is used only while the two agree.

Both fields also accept a plain number of seconds, as written by users and older versions.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Any, Final

from steadlib.fields import is_seconds

INTERVAL_KEY: Final = "health_check_interval"
TIMEOUT_KEY: Final = "shutdown_timeout"
EXACT_TIMEOUT_KEY: Final = "shutdown_timeout_exact"
NANOS_PER_SECOND: Final = 1_000_000_000


def encode_durations(table: Mapping[str, Any]) -> dict[str, Any]:
    """Return a valid spec's fields with the durations in the file format."""
    result = dict(table)
    if is_seconds(interval := result.get(INTERVAL_KEY)):
        secs, nanos = divmod(round(interval * NANOS_PER_SECOND), NANOS_PER_SECOND)
        del result[INTERVAL_KEY]  # Move the key to the end, because TOML tables come last.
        result[INTERVAL_KEY] = {"secs": secs, "nanos": nanos}
    if isinstance(exact := result.get(TIMEOUT_KEY), float) and is_seconds(exact):
        result[TIMEOUT_KEY] = math.ceil(exact)
        result.pop(EXACT_TIMEOUT_KEY, None)
        if exact != result[TIMEOUT_KEY]:
            result[EXACT_TIMEOUT_KEY] = exact
    return result


def decode_durations(table: Mapping[str, Any]) -> dict[str, Any]:
    """Return a spec file's fields with both durations converted to seconds.

    Invalid values are left unchanged.
    """
    result = dict(table)
    interval = result.get(INTERVAL_KEY)
    if isinstance(interval, Mapping):
        secs = interval.get("secs", 0)
        nanos = interval.get("nanos", 0)
        if type(secs) is int and type(nanos) is int:
            result[INTERVAL_KEY] = (secs * NANOS_PER_SECOND + nanos) / NANOS_PER_SECOND
    exact = result.pop(EXACT_TIMEOUT_KEY, None)
    if is_seconds(exact) and math.ceil(exact) == result.get(TIMEOUT_KEY):
        result[TIMEOUT_KEY] = exact
    return result
