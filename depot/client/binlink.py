"""Create symbolic links to a package's programs in a directory on PATH.

Each file in the package's PATH directories gets one link. An existing link to the correct target is
left alone, and `force` atomically replaces a link to a different target. Anything that is not a
symbolic link is never modified.

If the package has dependencies or variables, the link points to a launcher that applies them. The
launcher's path is the program's absolute path below LAUNCHERS_DIR, next to the link.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Iterator
from contextlib import suppress
from enum import StrEnum
from pathlib import Path
from typing import Final

from msgspec import Struct

from hart.closure import runtime_environment
from hart.installed.host_environment import render_launcher
from hart.installed.tree import InstalledPackage
from steadlib.errors import NotFoundError
from steadlib.files import make_dirs, translate_os_errors, write_atomic
from steadlib.listing import summarize_names

DEFAULT_DIR = "/bin"
LAUNCHERS_DIR: Final = ".stead-launchers"
# A launcher may itself be run by one of these programs, so they get plain links.
LAUNCHER_INTERPRETERS: Final = frozenset({"ash", "bash", "busybox", "dash", "env", "sh"})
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
        Link(path=path, target=target, state=_link(path, target, package, force=force))
        for path, target in selected
    ]


def remove_links(directory: Path, packages: Collection[Path]) -> list[Path]:
    """Remove dangling links into uninstalled packages and return the links' paths.

    If the directory cannot be modified, it is silently left as it is.
    """
    removed = []
    with suppress(OSError):
        for path in sorted(directory.iterdir()):
            target = _read_target(path)
            if target and any(map(target.is_relative_to, packages)) and not target.exists():
                path.unlink()
                _remove_launcher(path, target)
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


def _read_target(path: Path) -> Path | None:
    """Return the program that a link runs, or None if `path` is not a link."""
    if not path.is_symlink():
        return None
    target = path.readlink()
    return (
        "/" / target.relative_to(LAUNCHERS_DIR) if target.is_relative_to(LAUNCHERS_DIR) else target
    )


def _needs_launcher(package: InstalledPackage, program: Path) -> bool:
    metadata = package.metadata
    if program.name in LAUNCHER_INTERPRETERS or not Path("/bin/sh").exists():
        return False
    has_environment = metadata.tdeps or metadata.runtime_environment or metadata.has_relocations
    # A file that is not executable can only be read, which needs no environment.
    return bool(has_environment) and os.access(program, os.X_OK)


def _write_launcher(path: Path, target: Path, package: InstalledPackage) -> Path:
    """Write the launcher for the link `path`, and return its path relative to the link."""
    launcher = path.parent / f"{LAUNCHERS_DIR}{target}"
    script = os.fsencode(render_launcher(target, runtime_environment(package.metadata)))
    with translate_os_errors(launcher):
        if not launcher.is_file() or launcher.read_bytes() != script:
            make_dirs(launcher.parent, mode=0o755)
            write_atomic(launcher, script, mode=0o755)
    return launcher.relative_to(path.parent)


def _remove_launcher(path: Path, target: Path) -> None:
    if target.is_absolute() and target.name == path.name and ".." not in target.parts:
        launcher = Path(f"{LAUNCHERS_DIR}{target}")
        with suppress(OSError):  # The link had no launcher, or other launchers share a directory.
            (path.parent / launcher).unlink()
            for directory in launcher.parents[:-1]:
                (path.parent / directory).rmdir()


def _link(path: Path, target: Path, package: InstalledPackage, *, force: bool) -> LinkState:
    old_target = _read_target(path)
    if old_target is None and path.exists():
        return LinkState.FILE_EXISTS
    if old_target not in (None, target) and not force:
        return LinkState.OTHER
    text = _write_launcher(path, target, package) if _needs_launcher(package, target) else target
    if old_target and path.readlink() == text:
        return LinkState.UNCHANGED
    # Shorten the name so that the temporary name stays within the limit of 255 bytes.
    temporary = path.with_name(f".{path.name[:200]}.{os.urandom(4).hex()}.tmp")
    with translate_os_errors(path):
        os.symlink(text, temporary)  # noqa: PTH211  the target is stored as the link's text
        temporary.replace(path)
    if old_target and old_target != target:
        _remove_launcher(path, old_target)
    return LinkState.CREATED
