"""Find the project to which a directory belongs, without loading the code of projects."""

from __future__ import annotations

from pathlib import Path
from typing import Final


def find_project_path(start: Path) -> Path | None:
    """Return the nearest directory with a stead.toml, searching up to the repository root."""
    for directory in (start, *start.parents):
        if (directory / PROJECT_FILE).exists():
            return directory
        if (directory / ".git").exists():
            break
    return None


PROJECT_FILE: Final = "stead.toml"
