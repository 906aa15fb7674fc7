"""Change the owner of a service's files when a new release runs as a different user.

The same applies to files from another host, on which the user or its group had another ID.

The service must be stopped. Only files that belong to a previous user are changed, and at most
CHANGED_MAX per call. Symbolic links are not followed. Other mounted file systems are skipped, as
are files with hard links outside the service directory.

Each file is checked and changed through a single descriptor, because another service that runs as
the same user could modify the directory concurrently. The `.owner` file records the previous users,
so the next start can resume the work after a crash.
"""

from __future__ import annotations

import os
import pwd
import stat
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from msgspec import Struct, field

from hart.image.owners import is_image_id, transfer_owner
from hart.metafiles import read_bounded
from hart.runtime.service_dir import USER_DIRECTORIES
from steadlib.errors import StorageError
from steadlib.files import translate_os_errors, write_atomic
from steadlib.linux.account import Account, can_switch_user, get_user_name
from steadlib.linux.file_systems import (
    copy_to_upper_layer,
    may_split_hard_links,
    read_mount_id,
    sync_file_system,
)
from steadlib.linux.service_user import derive_user_name

OWNER_FILE: Final = ".owner"  # A file of UID:GID lines in the service directory.
USER_PREFIX: Final = "user="  # This line names the last owner.
OWNER_FILE_MAX: Final = 1024  # Size limit of that file in bytes. An owner has at most 22 bytes.
# The maximum number of files that one call changes. That many take up to 20 s on a busy disk,
# during which the service cannot be stopped. Copying files in an overlay and flushing the writes
# of other programs add to that time.
CHANGED_MAX: Final = 200_000
DEPTH_MAX: Final = 256  # Directory nesting limit. Each level holds an open descriptor.
DIRECTORY_OPEN_FLAGS: Final = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC

Owner = tuple[int, int]  # A UID and a GID.


def _get_owner(account: Account) -> Owner:
    if account.uid is None or account.gid is None:
        return os.geteuid(), os.getegid()
    return account.uid, account.gid


def is_ownership_current(service_dir: Path, account: Account) -> bool:
    """Return whether the files already belong to `account`, according to the `.owner` file.

    Also return True if this process cannot switch users, because the owner then never changes.
    This reads one small file and may raise StorageError.
    """
    with translate_os_errors(service_dir):
        return not can_switch_user() or read_recorded_owners(service_dir) == [_get_owner(account)]


def belongs_to_service_user(service_dir: Path) -> bool:
    """Return whether a service's files belong to its own user, as they do if it is isolated."""
    with suppress(KeyError), translate_os_errors(service_dir):
        user = pwd.getpwnam(derive_user_name(service_dir.name))
        return read_recorded_owners(service_dir)[-1:] == [(user.pw_uid, user.pw_gid)]
    return False


def find_foreign_user(service_dir: Path) -> str:
    """Return the name of the files' user if it has another UID on this host or none, or else ""."""
    with translate_os_errors(service_dir):
        lines, owners = _read_lines(service_dir), read_recorded_owners(service_dir)
    names = [line.removeprefix(USER_PREFIX) for line in lines if line.startswith(USER_PREFIX)]
    if not names or not owners:
        return ""
    with suppress(KeyError):
        if pwd.getpwnam(names[-1]).pw_uid == owners[-1][0]:
            return ""
    return names[-1]


def change_owner(service_dir: Path, account: Account) -> str:
    """Transfer the previous user's files to `account`, and return a summary.

    The summary is empty if the user has not changed. The call can block for seconds if there are
    many files, and must be repeated after a StorageError.
    """
    if is_ownership_current(service_dir, account):
        return ""
    supervisor_uid = os.geteuid()
    new_owner = _get_owner(account)
    with translate_os_errors(service_dir):
        known_owners = read_recorded_owners(service_dir) or infer_previous_owner(
            service_dir, account
        )
        previous_owners = [owner for owner in known_owners if owner != new_owner]
        if previous_owners:
            # Record all owners first, so that the next start resumes an interrupted change.
            _write_owners(service_dir, previous_owners, account)
            change = OwnerChange(dict(previous_owners), new_owner)
            if supervisor_uid in change.previous_gids_by_uid:
                # The service ran as the supervisor's user, which must keep its hooks and logs.
                entry_names = list(USER_DIRECTORIES)
            else:
                entry_names = sorted(path.name for path in service_dir.iterdir())
            change.change_trees(service_dir, entry_names)
        _write_owners(service_dir, [], account)
    if not previous_owners:
        return ""
    previous_names = " and ".join(get_user_name(uid) for uid, _ in previous_owners)
    skipped_note = (
        f"; skipped {change.skipped_count} with hard links elsewhere or on another file system"
        if change.skipped_count
        else ""
    )
    return (
        f"changed the owner of {change.changed_count} files from {previous_names} to "
        f"{account.user}{skipped_note}"
    )


def read_recorded_owners(service_dir: Path) -> list[Owner]:
    """Return the owners recorded in `.owner`, or an empty list if the file is missing."""
    owners = []
    for line in _read_lines(service_dir):
        uid, _, gid = line.partition(":")
        if uid.isdecimal() and gid.isdecimal():
            owners.append((int(uid), int(gid)))
    return owners


def _read_lines(service_dir: Path) -> list[str]:
    content = read_bounded(service_dir / OWNER_FILE, OWNER_FILE_MAX) or b""
    return content.decode(errors="replace").splitlines()


def infer_previous_owner(service_dir: Path, account: Account) -> list[Owner]:
    """Infer the previous user from the owner of `config` if an older Stead left no record.

    Return an empty list if the service runs as the supervisor's user, because such a service may
    have changed the owners itself.
    """
    if account.uid is None:
        return []
    config_stat = (service_dir / "config").lstat()
    return [] if config_stat.st_uid == account.uid else [(config_stat.st_uid, config_stat.st_gid)]


def _write_owners(service_dir: Path, previous_owners: list[Owner], account: Account) -> None:
    lines = [f"{uid}:{gid}" for uid, gid in (*previous_owners, _get_owner(account))]
    if account.uid is not None:
        lines.append(USER_PREFIX + account.user)
    write_atomic(service_dir / OWNER_FILE, "".join(f"{line}\n" for line in lines).encode())


class OwnerChange(Struct):
    """A recursive ownership change, with counts of the changed and the skipped files."""

    previous_gids_by_uid: dict[int, int]  # Maps the UID of each previous user to its GID.
    new_owner: Owner
    changed_count: int = 0
    skipped_count: int = 0
    device: int = 0  # The file system of the current top-level entry.
    # The number of links seen so far for each unchanged file, by mount, device and inode. Mounts
    # are counted separately because a bind mount can show the same link again.
    links_seen: Counter[tuple[int, int, int]] = field(default_factory=Counter)
    splits_links_by_mount: dict[int, bool] = field(default_factory=dict)

    def change_trees(self, service_dir: Path, names: list[str]) -> None:
        """Change top-level entries of the service directory, and write the changes to disk."""
        for name in names:
            self._change_tree(service_dir, name)
        self.skipped_count += len(self.links_seen)
        _sync_trees(service_dir, names)  # Nothing resumes the change once `.owner` is updated.

    def _change_tree(self, service_dir: Path, name: str) -> None:
        """Recursively change the owner of a top-level entry of the service directory.

        `data` and similar directories may be mount points. They always get the new owner, because a
        program that started as root may have changed their ownership.
        """
        with _open_directory(service_dir) as parent, suppress(FileNotFoundError):
            self.device = os.stat(name, dir_fd=parent, follow_symlinks=False).st_dev
            self._change_entry(parent, name, depth=1)
            if name in USER_DIRECTORIES:
                with _open_directory(name, parent) as directory:
                    new_uid, new_gid = self.new_owner
                    if new_uid != os.geteuid() and os.fstat(directory).st_uid != new_uid:
                        os.fchown(directory, new_uid, new_gid)
                        self.changed_count += 1

    def _change_entry(self, parent: int, name: str, depth: int) -> None:
        with suppress(FileNotFoundError):
            file_stat = os.stat(name, dir_fd=parent, follow_symlinks=False)
            if self._is_on_other_file_system(parent, name, file_stat) or depth > DEPTH_MAX:
                self.skipped_count += 1
            elif stat.S_ISDIR(file_stat.st_mode):
                with _open_directory(name, parent) as directory:
                    self._chown(directory)
                    with os.scandir(directory) as entries:
                        names = [entry.name for entry in entries]
                    for child_name in names:
                        self._change_entry(directory, child_name, depth + 1)
            elif self._is_outdated(file_stat) and not stat.S_ISLNK(file_stat.st_mode):
                fd = os.open(name, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=parent)
                try:
                    self._change_file(fd, parent)
                finally:
                    os.close(fd)

    def _is_on_other_file_system(self, parent: int, name: str, file_stat: os.stat_result) -> bool:
        if file_stat.st_dev == self.device:
            return False
        # On an overlay, a file can report the device of its layer instead of the overlay's.
        is_directory = stat.S_ISDIR(file_stat.st_mode)
        return is_directory or _read_mount_id(parent, name) != _read_mount_id(parent, ".")

    def _is_outdated(self, file_stat: os.stat_result) -> bool:
        """Return whether a file has a previous owner, or a user of that owner's image."""
        uid = file_stat.st_uid
        if uid == self.new_owner[0]:
            return file_stat.st_gid == self.previous_gids_by_uid.get(uid)
        if is_image_id(uid):
            return transfer_owner((uid, uid), self.new_owner)[0] != uid
        return uid in self.previous_gids_by_uid

    def _change_file(self, fd: int, parent: int) -> None:
        """Change the owner of an open file, unless it may have hard links elsewhere."""
        file_stat = os.fstat(fd)
        if not self._is_outdated(file_stat) or stat.S_ISLNK(file_stat.st_mode):
            return
        if file_stat.st_nlink != 1:
            mount_id = read_mount_id(fd)
            # A link that an overlay splits off has its own owner, so split it before counting.
            # A bind-mounted file would still be the same file as its source.
            if self._splits_links(mount_id) and mount_id == read_mount_id(parent):
                copy_to_upper_layer(fd)
                file_stat = os.fstat(fd)
            key = (mount_id, file_stat.st_dev, file_stat.st_ino)
            self.links_seen[key] += 1
            if self.links_seen[key] != file_stat.st_nlink:
                return
            del self.links_seen[key]
        self._chown(fd)

    def _splits_links(self, mount_id: int) -> bool:
        if mount_id not in self.splits_links_by_mount:
            self.splits_links_by_mount[mount_id] = may_split_hard_links(mount_id)
        return self.splits_links_by_mount[mount_id]

    def _chown(self, fd: int) -> None:
        """Change the owner of an open file or directory, if it belongs to a previous user."""
        file_stat = os.fstat(fd)
        if not self._is_outdated(file_stat):
            return
        if self.changed_count == CHANGED_MAX:
            cause = (
                f"more than {CHANGED_MAX} files belong to {get_user_name(file_stat.st_uid)}, the "
                "previous user"
            )
            raise StorageError(
                "service files", cause, next="the next attempt continues with the remaining files"
            )
        new_uid, new_gid = self.new_owner
        if is_image_id(file_stat.st_uid) or is_image_id(file_stat.st_gid):
            new_uid, new_gid = transfer_owner((file_stat.st_uid, file_stat.st_gid), self.new_owner)
        elif file_stat.st_gid != self.previous_gids_by_uid[file_stat.st_uid]:
            new_gid = -1  # Keep a group other than that of the previous user.
        # fchown does not support O_PATH descriptors.
        os.chown(f"/proc/self/fd/{fd}", new_uid, new_gid)
        self.changed_count += 1


def _sync_trees(service_dir: Path, names: list[str]) -> None:
    """Flush each file system once. On XFS, an fsync of a directory does not cover its files."""
    directories_by_device = {service_dir.stat().st_dev: service_dir}
    for name in names:
        with suppress(FileNotFoundError):
            file_stat = (service_dir / name).lstat()
            if stat.S_ISDIR(file_stat.st_mode):
                directories_by_device.setdefault(file_stat.st_dev, service_dir / name)
    for directory in directories_by_device.values():
        sync_file_system(directory)


def _read_mount_id(parent: int, name: str) -> int:
    fd = os.open(name, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=parent)
    try:
        return read_mount_id(fd)
    finally:
        os.close(fd)


@contextmanager
def _open_directory(path: Path | str, dir_fd: int | None = None) -> Iterator[int]:
    fd = os.open(path, DIRECTORY_OPEN_FLAGS, dir_fd=dir_fd)
    try:
        yield fd
    finally:
        os.close(fd)
