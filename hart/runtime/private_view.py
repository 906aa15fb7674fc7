"""Describe and prepare what an isolated service sees of its host.

The system is read-only. Home directories, Stead's root directory and the processes of other users
are hidden, except for the service's own directory and packages. Its processes, hooks and checks
share one private /tmp, which starts empty after a reboot.

File permissions still apply to everything that is visible. They protect a service from others,
whereas the view limits the service itself.
"""

from __future__ import annotations

import os
import shutil
import stat
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from msgspec import Struct

from hart.runtime.data_mount import DataMount
from hart.runtime.host_paths import HostPaths
from hart.runtime.service_dir import USER_DIRECTORIES
from hart.runtime.view import try_steps
from steadlib.files import make_dirs, translate_os_errors
from steadlib.linux import enter_view
from steadlib.linux.account import Account
from steadlib.linux.enter_view import HIDE, NO_NEW_PRIVILEGES, READ, SCRATCH, SEAL, WRITE, MountStep
from steadlib.linux.procfs import read_boot_id

HIDDEN_DIRECTORIES: Final = ("/home", "/root", "/run/user")
TMP_DIRECTORIES: Final = ("/tmp", "/var/tmp")  # noqa: S108  These are mount points.
SHARED_MEMORY_DIRECTORY: Final = "/dev/shm"  # noqa: S108  This is a mount point.
_probe_results: Final[list[str]] = []  # The result of `find_view_obstacle`, once it is certain.


class PrivateView(Struct, frozen=True, kw_only=True):
    """The view of an isolated service. `packages` lists the visible package directories."""

    root: Path
    service_dir: Path
    packages: tuple[Path, ...]
    paths: HostPaths
    data_mount: DataMount | None
    new_privileges: bool

    @property
    def tmp_directory(self) -> Path:
        return self.service_dir / ".tmp" / read_boot_id()

    def list_steps(self) -> list[MountStep]:
        if find_view_obstacle():
            return self.data_mount.list_steps() if self.data_mount is not None else []
        # A directory must be mounted before the paths inside it.
        mounts = sorted(self._iter_mounts(), key=lambda step: len(Path(step[2]).parts))
        restrictions = [] if self.new_privileges else [(NO_NEW_PRIVILEGES, "", "")]
        return [(SEAL, "", ""), *mounts, *restrictions]

    def _iter_mounts(self) -> Iterator[MountStep]:
        yield from ((HIDE, "", path) for path in _select_existing(*HIDDEN_DIRECTORIES))
        yield from ((SCRATCH, "", path) for path in _select_existing(SHARED_MEMORY_DIRECTORY))
        for path in _select_existing(*TMP_DIRECTORIES):
            yield WRITE, str(self.tmp_directory), path
        yield HIDE, "", str(self.root)
        yield from ((READ, str(package), str(package)) for package in self.packages)
        yield WRITE, str(self.service_dir), str(self.service_dir)
        if self.data_mount is not None:
            yield WRITE, str(self.data_mount.source), str(self.data_mount.mount_point)
        yield from ((READ, path, path) for path in _select_existing(*self.paths.readable))
        yield from ((WRITE, path, path) for path in _select_existing(*self.paths.writable))

    def create_directories(self, account: Account) -> None:
        """Create the private /tmp and the missing writable paths, or raise StorageError.

        Also close the service's directories to other users, in case they were open before.
        """
        for directory in (self.service_dir / name for name in USER_DIRECTORIES):
            with translate_os_errors(directory), suppress(FileNotFoundError):
                if (mode := stat.S_IMODE(directory.stat().st_mode)) & stat.S_IRWXO:
                    directory.chmod(mode & ~stat.S_IRWXO)
        tmp = self.tmp_directory
        with translate_os_errors(tmp):
            if not tmp.exists():
                tmp.parent.mkdir(0o700, exist_ok=True)
                for old_tmp in set(tmp.parent.iterdir()) - {tmp}:
                    shutil.rmtree(old_tmp, ignore_errors=True)
                tmp.mkdir(exist_ok=True)
            tmp.chmod(0o1777)
        for path in self.paths.writable:
            _create_writable_path(path, account)


def _select_existing(*paths: str) -> list[str]:
    return [path for path in paths if Path(path).exists()]


def _create_writable_path(text: str, account: Account) -> None:
    """Create a file or directory for the service's user. An existing one keeps its owner."""
    path = Path(text)
    if os.path.lexists(path):
        return
    make_dirs(path.parent, mode=0o755)
    with translate_os_errors(path), suppress(FileExistsError):
        if text.endswith("/"):
            path.mkdir(0o750)
            fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
        else:
            fd = os.open(path, os.O_CREAT | os.O_EXCL, 0o640)
        try:
            if account.owner is not None:
                os.fchown(fd, *account.owner)
        finally:
            os.close(fd)


def find_view_obstacle() -> str:
    """Return why this host cannot give services a private view, or "" if it can.

    If the test fails for a reason that may pass, the view is assumed to work. A service then fails
    to start, instead of running without its view.
    """
    if not _probe_results:
        result = try_steps([(SEAL, "", "")])
        if result.code not in (0, enter_view.EXIT_UNSUPPORTED):
            return ""
        _probe_results.append("" if result.ok else result.reason)
    return _probe_results[0]
