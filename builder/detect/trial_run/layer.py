"""Provide a writable view of a package and report the changes made to it.

The package itself is never modified. If the kernel allows overlay mounts in a user namespace, only
the changes are written to disk. Otherwise, the program gets a full copy, which is compared with the
original afterwards.
"""

from __future__ import annotations

import os
import shutil
import stat
from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path
from typing import Final

from builder.execution.sandbox.launch import Sandbox
from builder.source.file_copy import copy_with_status
from steadlib.files import make_dirs, translate_os_errors
from steadlib.linux.program import run_program

UNSHARE_OPTIONS: Final = ("--user", "--map-root-user", "--mount")
MOUNT_AND_EXEC: Final = 'mount -t overlay overlay -o "$1" "$2" && shift 2 && exec "$@"'
FORBIDDEN_PATH_CHARACTERS: Final = (
    ",",
    ":",
    "\\",
)  # Characters that paths in mount options can't contain.
PROBE_TIMEOUT_S: Final = 20.0


@dataclass(frozen=True, slots=True)
class Layer:
    """A writable view of a package.

    `visible_dir` is the directory to mount in the sandbox: the overlay's merged directory, or the
    copy. `upper_dir` is the overlay's upper directory, or None if the view is a copy. `options`
    holds the overlay's mount options.
    """

    package: Path
    visible_dir: Path
    upper_dir: Path | None
    options: str = ""

    def wrap_sandbox(self, sandbox: Sandbox) -> Sandbox:
        """Wrap the sandbox command so that it mounts the overlay first."""
        unshare = shutil.which("unshare")
        if self.upper_dir is None or unshare is None:
            return sandbox
        prefix = (
            *UNSHARE_OPTIONS,
            "sh",
            "-c",
            MOUNT_AND_EXEC,
            "sh",
            self.options,
            str(self.visible_dir),
            sandbox.program,
        )
        return replace(sandbox, program=unshare, arguments=(*prefix, *sandbox.arguments))

    def list_changes(self) -> list[str]:
        """Return the paths in the package that were created, modified or removed.

        A new directory is listed with a trailing slash, and its contents are omitted.
        """
        return sorted(
            iter_overlay_changes(self.upper_dir, self.package)
            if self.upper_dir is not None
            else iter_copy_changes(self.visible_dir, self.package)
        )


def create_layer(package: Path, work: Path) -> Layer:
    """Create a writable view of a package in the empty directory `work`."""
    upper = work / "upper"
    workdir = work / "own"  # OverlayFS keeps its internal files here.
    merged = work / "shown"
    options = f"lowerdir={package},upperdir={upper},workdir={workdir},userxattr"
    with translate_os_errors(work):
        has_forbidden = any(
            character in f"{package}{work}" for character in FORBIDDEN_PATH_CHARACTERS
        )
        if not has_forbidden and can_overlay(work):
            for path in (upper, workdir, merged):
                make_dirs(path)
            return Layer(package, merged, upper, options)
        shutil.copytree(package, merged, symlinks=True, copy_function=copy_with_status)
    return Layer(package, merged, None)


@cache
def can_overlay(work: Path) -> bool:
    """Return whether an overlay can be mounted under `work` in a user namespace."""
    unshare = shutil.which("unshare")
    if unshare is None:
        return False
    directories = [work / "try" / name for name in ("lower", "upper", "own", "shown")]
    for path in directories:
        path.mkdir(parents=True)
    lower, upper, workdir, merged = directories
    options = f"lowerdir={lower},upperdir={upper},workdir={workdir},userxattr"
    result = run_program(
        [
            unshare,
            *UNSHARE_OPTIONS,
            "sh",
            "-c",
            MOUNT_AND_EXEC,
            "sh",
            options,
            str(merged),
            "touch",
            str(merged / "file"),
        ],
        timeout_s=PROBE_TIMEOUT_S,
    )
    is_supported = result.ok and (upper / "file").exists()
    shutil.rmtree(work / "try", ignore_errors=True)
    return is_supported


def iter_overlay_changes(upper: Path, package: Path, prefix: str = "") -> Iterator[str]:
    """Yield the changed paths that are recorded in an overlay's upper directory."""
    for entry in os.scandir(upper / prefix):
        name = f"{prefix}{entry.name}"
        if not entry.is_dir(follow_symlinks=False):
            yield name
        elif (package / name).is_dir() and not (package / name).is_symlink():
            yield from iter_overlay_changes(upper, package, f"{name}/")
        else:
            yield f"{name}/"


def iter_copy_changes(copy: Path, package: Path, prefix: str = "") -> Iterator[str]:
    """Yield the paths that differ between a copy and the original package."""
    original = {entry.name: entry for entry in os.scandir(package / prefix)}
    current = {entry.name: entry for entry in os.scandir(copy / prefix)}
    yield from (f"{prefix}{name}" for name in original.keys() - current.keys())
    for name, entry in current.items():
        is_directory = entry.is_dir(follow_symlinks=False)
        if name not in original:
            yield f"{prefix}{name}{'/' if is_directory else ''}"
        elif is_directory and original[name].is_dir(follow_symlinks=False):
            yield from iter_copy_changes(copy, package, f"{prefix}{name}/")
        elif get_file_signature(entry) != get_file_signature(original[name]):
            yield f"{prefix}{name}"


def get_file_signature(entry: os.DirEntry[str]) -> tuple[int, int, int]:
    """Return the file type, size and modification time, for detecting changes."""
    status = entry.stat(follow_symlinks=False)
    return stat.S_IFMT(status.st_mode), status.st_size, status.st_mtime_ns
