"""Maintain the local copy of a backup repository for `stead backup --copy-to`.

restic names each file after its SHA-256, so a download can be verified without the key, and two
copies of the same repository can be merged.
"""

from __future__ import annotations

import hashlib
import re
from itertools import chain
from pathlib import Path
from typing import Final

from steadlib.cli.console import say
from steadlib.errors import ConflictError, FormatError, ServiceError
from supervisor.base import clock
from supervisor.base.text import summarize_names

DIGEST: Final = re.compile(r"[0-9a-f]{64}")


def update_copy(download: Path, target: Path, *, has_backup_failed: bool) -> None:
    """Move a downloaded repository to `target`, preserving files that are intact only there.

    `download` must be in a temporary directory on the same file system. If it contains corrupt
    files, raise ServiceError after updating `target`.
    """
    refuse_symlinks(download)
    files = sorted(path for path in download.rglob("*") if DIGEST.fullmatch(path.name))
    damaged = [path for path in files if not is_intact(path)]
    if target.exists():
        set_aside_if_unrelated(target, download)
    if not target.exists():
        download.rename(target)
    elif damaged or has_backup_failed:
        for path in files:
            destination = target / path.relative_to(download)
            if path not in damaged:
                destination.parent.mkdir(parents=True, exist_ok=True)
                path.replace(destination)
    else:
        target.rename(download.with_name(".former"))
        download.rename(target)
    if damaged:
        names = summarize_names([str(path.relative_to(download)) for path in damaged])
        raise ServiceError(
            "the backups on the host",
            f"contain corrupt files ({names}); all other files were copied to {target}",
            next=(
                "replace those files on the host with intact copies, or set backup-to to a "
                "different location"
            ),
        )


def refuse_symlinks(download: Path) -> None:
    """Raise FormatError for a symlink, which restic never creates and a merge would follow."""
    for path in chain([download], download.rglob("*")):
        if path.is_symlink():
            raise FormatError(
                "the backups on the host",
                f"cannot be copied, because {path.relative_to(download.parent)} is a symlink",
                next="replace the symlink on the host with its target, or with a bind mount",
            )


def is_intact(path: Path) -> bool:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest() == path.name


def set_aside_if_unrelated(target: Path, download: Path) -> None:
    """Rename `target` if it is a copy of a different repository, such as a previous host's."""
    if not ((target / "config").is_file() and (target / "snapshots").is_dir()):
        cause = "already exists and is not a backup repository"
        raise ConflictError(str(target), cause, next="specify a different directory")
    if (target / "config").read_bytes() != (download / "config").read_bytes():
        stamp = clock.format_timestamp(clock.wall()).replace(":", "")
        renamed = target.rename(target.with_name(f"{target.name}.until-{stamp}"))
        say(f"{target} contained the backups of a previous host; moved them to {renamed}")
