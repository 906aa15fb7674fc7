"""The directories in which a host keeps the state and the package archives of its projects."""

from __future__ import annotations

from typing import Final

PROJECTS_DIR: Final = "/hab/projects"
PACKAGES_DIR: Final = f"{PROJECTS_DIR}/.packages"
