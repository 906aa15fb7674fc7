"""Create symbolic links to a package's programs in a directory on PATH.

Each file in the package's PATH directories gets one link. An existing link to the correct target is
left alone, and `force` atomically replaces a link to a different target. Anything that is not a
symbolic link is never modified.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Iterator
from contextlib import suppress
from enum import StrEnum
from pathlib import Path
from typing import Final

from msgspec import Struct

from hart.installed.tree import InstalledPackage
from steadlib.errors import NotFoundError
from steadlib.files import make_dirs, translate_os_errors
from steadlib.listing import summarize_names

DEFAULT_DIR = "/bin"
# The maximum number of programs to list in a message, which fills one or two lines.
PROGRAMS_LISTED_MAX: Final = 20


class LinkState(StrEnum):
    CREATED = "made"
    UNCHANGED = "already there"
    OTHER = "skipped: a link to another target exists, see --force"
    FILE_EXISTS = "skipped: a file exists"


class Link(Struct, frozen=True, kw_only=True):
    path: Path
    target: Path
    state: LinkState


def binlink(
    package: InstalledPackage, directory: Path, *, force: bool, program: str | None = None
) -> list[Link]:
    """Link all of a package's programs, or only `program`, into a directory.

    Raise NotFoundError if the package has no such program, and StorageError if the directory is not
    writable.
    """
    programs = list(_iter_programs(package, directory))
    selected = [(path, target) for path, target in programs if program in (None, path.name)]
    if program is not None and not selected:
        names = (
            summarize_names([path.name for path, _ in programs], limit=PROGRAMS_LISTED_MAX)
            or "none"
        )
        raise NotFoundError(
            f"program {program}",
            f"is not in {package.ident}; available programs: {names}",
        )
    make_dirs(directory, mode=0o755)  # All users need access to the directory.
    return [
        Link(path=path, target=target, state=_link(path, target, force=force))
        for path, target in selected
    ]


def remove_links(directory: Path, packages: Collection[Path]) -> list[Path]:
    """Remove dangling links into uninstalled packages and return the links' paths.

    If the directory cannot be modified, it is silently left as it is.
    """
    removed = []
    with suppress(OSError):
        for path in sorted(directory.iterdir()):
            if (
                path.is_symlink()
                and not path.exists()
                and any(path.readlink().is_relative_to(package) for package in packages)
            ):
                path.unlink()
                removed.append(path)
    return removed


def _iter_programs(package: InstalledPackage, directory: Path) -> Iterator[tuple[Path, Path]]:
    """Yield (link path, program path) pairs. Of programs with the same name, the first one wins."""
    seen: set[str] = set()
    for bin_dir in map(Path, package.metadata.path):
        if not bin_dir.is_relative_to(package.path) or not bin_dir.is_dir():
            continue
        for program in sorted(bin_dir.iterdir()):
            if program.name not in seen and not program.is_dir():
                seen.add(program.name)
                yield directory / program.name, program


def _link(path: Path, target: Path, *, force: bool) -> LinkState:
    if path.is_symlink():
        if path.readlink() == target:
            return LinkState.UNCHANGED
        if not force:
            return LinkState.OTHER
    elif path.exists():
        return LinkState.FILE_EXISTS
    # Shorten the name so that the temporary name stays within the limit of 255 bytes.
    temporary = path.with_name(f".{path.name[:200]}.{os.urandom(4).hex()}.tmp")
    with translate_os_errors(path):
        os.symlink(target, temporary)  # noqa: PTH211  the target is stored as the link's text
        temporary.replace(path)
    return LinkState.CREATED
