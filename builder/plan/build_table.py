"""Parse the [build] table of a plan.

Each `take_*` method of a `TableReader` consumes a key and records a problem if its value is
invalid. `finish()` reports the remaining keys as unknown.
"""

from __future__ import annotations

import re
from typing import Final

from builder.plan.build_settings import BuildLimits, BuildSettings
from builder.plan.table_reader import TableReader
from builder.plan.tool_caches import TOOLS
from hart.runtime.resource_limits import parse_size
from steadlib.limits import MIB

STEP_DEADLINE_MAX_S: Final = 7 * 86_400.0  # The longest step timeout that a plan may set.
PIDS_MAX: Final = 4_194_304  # The highest process limit that Linux supports.
# Matches an entry of `cache`: a relative path without "." or ".." components, spaces, colons or
# control characters.
CACHED: Final = re.compile(r"(?!/)(?!(?:.*/)?\.{1,2}(?:/|\Z))[^\s\x00-\x1f\x7f:]{1,255}")
FORMAT: Final = re.compile("stead|habitat|both")
VARIABLE: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")


def read_build(table: TableReader) -> BuildSettings:
    """Parse the build settings, recording a problem for each invalid value."""
    has_network_key = table.has("network")
    network = table.take("network", bool, default=False)
    tool_names = ", ".join(sorted(TOOLS))
    cache = table.take_texts(
        "cache", pattern=CACHED, what=f"one of {tool_names}, or a path under $src"
    )
    pass_env = table.take_texts(
        "pass_env", pattern=VARIABLE, what="the name of an environment variable"
    )
    settings = BuildSettings(
        network=network if has_network_key else None,
        cache=cache or (),
        pass_env=pass_env or (),
        host_libraries=table.take("host_libraries", bool, default=False),
        format=table.take_text("format", pattern=FORMAT, what="stead, habitat or both") or "both",
        limits=read_limits(table.take_table("limits")),
    )
    table.finish()
    return settings


def read_limits(table: TableReader) -> BuildLimits:
    default = BuildLimits()
    limits = BuildLimits(
        memory=take_size(table, "memory"),
        disk=take_size(table, "disk"),
        pids=table.take_whole("pids", low=2, high=PIDS_MAX) or default.pids,
        output=take_size(table, "output") or default.output,
        time_s=table.take_seconds("time_s", STEP_DEADLINE_MAX_S, zero=False) or default.time_s,
    )
    table.finish()
    return limits


def take_size(table: TableReader, key: str) -> int | None:
    """Read a size that is given as a number of bytes or as a string with a unit.

    Return None if the key is missing or invalid.
    """
    if not table.has(key):
        table.known.add(key)  # Offer the key as a suggestion for misspelled ones.
        return None
    unread_values = table.left
    if isinstance(unread_values[key], str):
        size = int(parse_size(table.take(key, str, default="")) or 0)
    else:
        # `take` reports a wrong type itself. The valid default avoids a second problem below.
        size = table.take(key, int, default=MIB)
    if size < MIB:
        table.problem(key, f'{key} must be a size of at least 1 MiB, such as "512 MiB"')
        return None
    return size
