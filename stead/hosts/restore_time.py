"""Parse and format the option `--at`, which names the moment of a restore."""

from __future__ import annotations

from datetime import UTC, datetime

from supervisor.features.restore.core.moment import parse_exact_moment
from supervisor.model.backups.moments import LATEST


def parse_at(text: str, now_s: float) -> float:
    return LATEST if text == "latest" else parse_exact_moment(text, now_s)


def format_at(moment: float | None) -> str:
    """Return the value of `--at` that means the same moment at any later time."""
    if moment is None:
        return ""
    if moment == LATEST:
        return "latest"
    return datetime.fromtimestamp(moment, UTC).isoformat().replace("+00:00", "Z")
