"""Tell from a configuration whether the Redis that ships with Stead may lose acknowledged writes.

A package without the setting `durable` only saves snapshots. Replacing it restarts the server, and
only the user knows when the clients can bear that.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

REDIS: Final = "redis"
DURABLE_KEY: Final = "durable"


def accepts_lost_writes(config: Mapping[str, object]) -> bool:
    """Return whether the user has chosen snapshots only, or a cache that saves nothing."""
    return config.get(DURABLE_KEY) is False or config.get("save") == ""
