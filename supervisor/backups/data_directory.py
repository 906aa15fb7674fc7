"""Manage a service's data directory and the working directories that a restore needs.

Restored data is staged on the same file system as the live data, and the two are swapped using only
renames. The swap is therefore immediate, needs no extra space, and can be reverted no matter where
it was interrupted.
"""

from __future__ import annotations

import errno
import os
import shutil
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from msgspec import Struct

from hart.image.owners import transfer_owner
from hart.runtime.local_files import NON_DATA_ENTRIES, WORK_DIR_NAME
from steadlib.errors import ConflictError
from steadlib.files import fsync_dir, make_dirs
from steadlib.linux.account import Account
from supervisor.backups import work_directory
from supervisor.backups.shares.mounting import find_share_dir
from supervisor.backups.shares.probe import DATA, SCRATCH
from supervisor.client.local_root import ROOT

SCRATCH_ROOT: Final = ROOT.path / "scratch"


class DataDirectory(Struct, frozen=True, kw_only=True):
    """A service's data directory.

    Data is staged in `scratch`, and a restore keeps the data that it replaces. If the data is on a
    share, both are in `share_dir`, which only root can enter. If it is on a separate disk, both are
    inside it, and their paths are *pinned* (see work_directory.py).
    """

    name: str
    path: Path
    private_dir: Path
    share_dir: Path | None = None
    is_on_separate_disk: bool = False

    @classmethod
    def locate(cls, private_dir: Path, name: str) -> DataDirectory:
        """Return the data directory of the service `name`.

        Replaced data goes to `private_dir` if that is on the same mount.
        """
        path = (ROOT.service(name) / "data").resolve()
        if (share_dir := find_share_dir(path)) is not None:
            return cls(name=name, path=path, private_dir=private_dir, share_dir=share_dir)
        is_separate = not (can_rename(SCRATCH_ROOT, path) and can_rename(private_dir, path))
        if is_separate:
            work_directory.require_own(path / WORK_DIR_NAME)
        return cls(name=name, path=path, private_dir=private_dir, is_on_separate_disk=is_separate)

    @property
    def scratch(self) -> Path:
        """The parent of what `make_scratch` has created so far."""
        if self.is_on_separate_disk:
            return work_directory.pin(self.path, self.path / WORK_DIR_NAME / SCRATCH)
        return SCRATCH_ROOT / self.name if self.share_dir is None else self.share_dir / SCRATCH

    @property
    def exchange_path(self) -> Path:
        """The data's path on the mount of the working directories, as a rename requires."""
        return self.path if self.share_dir is None else self.share_dir / DATA

    def make_replaced_data_dir(self) -> Path:
        """Return the directory in which replaced data is kept."""
        if self.is_on_separate_disk:
            return work_directory.create(self.path)
        return self.share_dir or self.private_dir

    def with_local_scratch(self) -> DataDirectory:
        """Return this directory with a `scratch` in Stead's root, for files that are not staged.

        The service's user can reach it by its path.
        """
        return DataDirectory(name=self.name, path=self.path, private_dir=self.private_dir)

    def make_scratch(self, purpose: str, owner: Account | None = None) -> Path:
        """Create an empty directory that is accessible only to `owner` (root by default)."""
        if self.is_on_separate_disk:
            scratch = work_directory.create(self.path) / SCRATCH
        else:
            scratch = self.scratch
            # Create the parents of the scratch root first, with a mode that the service can read.
            make_dirs(scratch.parent.parent, mode=0o755)
            make_dirs(scratch.parent, mode=0o711)
            work_directory.require_own(scratch.parent)
        make_dirs(scratch, mode=0o711)
        directory = scratch / purpose
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir(mode=0o700)
        if owner is not None and owner.owner:
            uid, gid = owner.owner
            os.chown(directory, uid, gid)
        return directory

    def remove_scratch(self, purpose: str) -> None:
        shutil.rmtree(self.scratch / purpose, ignore_errors=True)

    def list_files(self) -> Iterator[str]:
        """Yield the relative paths of regular files."""
        for parent, children, names in os.walk(self.path):
            if Path(parent) == self.path:
                children[:] = [name for name in children if name not in NON_DATA_ENTRIES]
            paths = (Path(parent, name) for name in sorted(names))
            yield from (
                str(path.relative_to(self.path))
                for path in paths
                if not path.is_symlink() and path.is_file()
            )

    def check_replaceable(self) -> None:
        """Raise ConflictError if the data cannot be replaced or the service could not restart."""
        if (link := ROOT.service(self.name) / "data").is_symlink():
            advice = (
                "replace the link with a directory and a bind mount: "
                f"mount --bind {self.path} {link}"
            )
            raise ConflictError(
                str(link),
                f"is a symbolic link, which would prevent {self.name} from restarting",
                next=advice,
            )
        for parent, children, _ in os.walk(self.path):
            for path in (Path(parent, name) for name in children):
                if not path.is_symlink() and not can_rename(path, self.path):
                    raise ConflictError(
                        str(path),
                        "is a mount point, so a restore cannot replace it",
                        next="unmount it during the restore",
                    )


def can_rename(source: Path, target: Path) -> bool:
    """Return whether two directories are on the same mount.

    If a directory does not exist, its nearest existing parent is used.
    """
    source_dir = find_existing_ancestor(source)
    target_dir = find_existing_ancestor(target)
    name = f".stead-{os.urandom(8).hex()}"
    try:
        # The file does not exist, but the kernel compares the mounts before looking it up.
        (source_dir / name).rename(target_dir / name)
    except OSError as error:
        return error.errno != errno.EXDEV
    return True


def find_existing_ancestor(path: Path) -> Path:
    """Return `path` if it exists, and otherwise its nearest existing parent."""
    return next(candidate for candidate in (path, *path.parents) if candidate.exists())


def chown_tree(directory: Path, account: Account) -> None:
    """Change the owner of a directory recursively.

    This is needed because a service's user can have a different UID on each host. The other
    users of an image keep their IDs in the image.

    The user can replace the entries of a directory that it owns with links. Each entry is therefore
    reached through its parent's descriptor, and a directory is handed over after its contents.
    """
    if not account.owner:
        return
    uid, gid = account.owner

    def hand_over(name: str | Path, parent: int | None) -> None:
        status = os.lstat(name, dir_fd=parent)
        owner = transfer_owner((status.st_uid, status.st_gid), (uid, gid))
        os.chown(name, *owner, dir_fd=parent, follow_symlinks=False)

    def fail(error: OSError) -> None:
        raise error

    for _, children, files, parent in os.fwalk(directory, topdown=False, onerror=fail):
        for name in (*children, *files):
            hand_over(name, parent)
    hand_over(directory, None)


@dataclass(frozen=True, slots=True, kw_only=True)
class Exchange:
    """A reversible swap that replaces the contents of `data` with the contents of `staged`.

    The old contents are moved to `former`. The `data` directory itself is never renamed, because it
    may be a mount point.
    """

    data: Path
    staged: Path
    former: Path

    @property
    def _marker(self) -> Path:
        """A marker file that exists while `data` holds none of its old contents."""
        return self.staged.with_name(f"{self.staged.name}.exchanged")

    def apply(self) -> None:
        if not self.data.exists():
            make_dirs(self.data.parent, mode=0o755)
            self.data.mkdir(0o700)
            os.chown(self.data, self.staged.stat().st_uid, self.staged.stat().st_gid)
        make_dirs(self.former, mode=0o700)
        move_entries(self.data, self.former)
        self._marker.touch()
        fsync_dir(self._marker.parent)
        move_entries(self.staged, self.data)

    def revert(self) -> None:
        """Undo a complete or partial `apply`. This method is idempotent."""
        if self._marker.exists():
            move_entries(self.data, self.staged)
            self._marker.unlink()
            fsync_dir(self._marker.parent)
        if self.former.exists():
            move_entries(self.former, self.data)
            self.former.rmdir()


def move_entries(source: Path, target: Path) -> None:
    for entry in sorted(source.iterdir()):
        if entry.name not in NON_DATA_ENTRIES:
            entry.rename(target / entry.name)
    fsync_dir(source)
    fsync_dir(target)
