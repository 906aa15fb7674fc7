"""The rules with which the recovery model falls back to another backup."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from supervisor.backups.restore_choice import Choice, Source

FALLBACK_LOSS_MAX_S: Final = 60.0


def exclude(sources: Sequence[Source], chosen: Choice, *, is_log: bool) -> list[Source]:
    """Return the sources without the chosen base backup, or the chosen repository of backups."""
    if is_log and chosen.log is not None:
        damaged, base = chosen.log.source, chosen.log.recovery.base
        remainder = replace(damaged, log=[item for item in damaged.log if item != base])
    else:
        damaged, remainder = chosen.source, replace(chosen.source, snapshots=())
    return [remainder if source is damaged else source for source in sources]


def measure_loss(best: Choice, other: Choice) -> float:
    """Return by how many seconds an alternative is older. Another generation is no alternative."""
    if other.generation != best.generation:
        return math.inf
    return max(best.backup.at - other.backup.at, best.database_moment - other.database_moment)
