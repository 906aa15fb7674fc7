"""The directories in which a host keeps the state and the package archives of its projects."""

from __future__ import annotations

from typing import Final

PROJECTS_DIR: Final = "/hab/projects"
PACKAGES_DIR: Final = f"{PROJECTS_DIR}/.packages"
# The files in a project's directory. The second one exists once a fleet has taken the project over.
RECORD_FILE: Final = "record.json"
CONVERTED_FILE: Final = "converted"
JOURNAL_FILE: Final = "cutover.json"  # It exists while Stead 0.5.0 switches to restored data.
# A project's backup job and its archiver run this package, under its name with these suffixes.
BACKUP_PACKAGE: Final = "stead/backup"
BACKUP_SUFFIXES: Final = ("-backup", "-archiver")
