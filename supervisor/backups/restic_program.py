"""Find the restic program on this host."""

from __future__ import annotations

import re
import shutil
from pathlib import Path
from typing import Final

from hart.ident import Ident
from hart.installed.tree import InstalledTree
from hart.root import Root
from steadlib.errors import NotFoundError
from steadlib.linux.program import run_program

OLDEST_RESTIC: Final = (0, 17)  # It has introduced `restore --overwrite`, which a move needs.
VERSION_TIMEOUT_S: Final = 30.0  # This allows for a busy host.


def get_restic_link(root: Root) -> Path:
    """Return the path of the link to a restic that was downloaded when the host was set up."""
    return root.path / "cache" / "tools" / "restic"


def find_restic(root: Root, *, oldest: tuple[int, int] | None = None) -> Path:
    """Return the host bundle's restic. A host that was installed without it may have its own.

    That one is passed over if its version is before `oldest`.
    """
    if package := InstalledTree(root).find(Ident("stead", "backup")):
        return package.path / "bin/restic"
    program = shutil.which("restic")
    if program and (oldest is None or read_restic_version(program) >= oldest):
        return Path(program)
    if (link := get_restic_link(root)).exists():
        return link
    raise NotFoundError(
        "restic",
        f"at {program} is too old" if program else "is not installed",
        next="install Stead with install.sh, or install restic 0.17 or later",
    )


def read_restic_version(program: str) -> tuple[int, int]:
    """Return the major and the minor version, or zeros if the program does not tell them."""
    output = run_program([program, "version"], timeout_s=VERSION_TIMEOUT_S).text
    match = re.match(r"restic (\d+)\.(\d+)", output)
    return (int(match[1]), int(match[2])) if match else (0, 0)
