"""Attach a service's share, and move its files onto the share or off it.

supervisor/backups/shares/probe.py describes the share's layout. A move begins with a copy while the
service runs. Once it has stopped, a second copy transfers what has changed. Each action can be
repeated after an interruption, and none deletes the files that it has copied.

A move onto the share leaves the shared files alone until the supervisor has recorded it. From then
on, the service no longer uses the host's own files, and they are never copied again. Attaching
adds the copy with renames, so that each file arrives once, however often that is interrupted.
"""

from __future__ import annotations

import filecmp
import os
import shutil
import stat
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final, assert_never

from hart.image.directories import copy_tree, move_missing
from hart.image.rules import strip_journal_suffix
from hart.runtime.file_ownership import read_recorded_owners
from hart.runtime.local_files import NON_DATA_ENTRIES, NOT_DATA, UPLOAD_DIRECTORY, is_data_dir_empty
from steadlib.cli.console import say
from steadlib.errors import ConflictError, UnavailableError
from steadlib.files import make_dirs, walk, write_atomic
from steadlib.linux.account import Account
from steadlib.linux.file_systems import sync_file_system
from steadlib.listing import summarize_names
from supervisor.backups import work_directory
from supervisor.backups.data_directory import can_rename, chown_tree, move_entries
from supervisor.backups.database_backups import sqlite
from supervisor.backups.disk_guard import DiskGuard
from supervisor.backups.restic import list_label_options
from supervisor.backups.shares import mounting, probe
from supervisor.backups.shares.identity import (
    Identity,
    provide_identity,
    read_identity,
    renumber_user,
    require_free_id,
)
from supervisor.backups.worker import moving
from supervisor.backups.worker.task_data_set import open_data_set
from supervisor.base import clock
from supervisor.client.local_root import ROOT
from supervisor.model.backups.generations import format_generation
from supervisor.model.backups.tasks import ShareAction, TakeCopy, UseShare

RETURNING_DIR: Final = ".returning"  # The copy of the share, in the service's directory.


def use_share(task: UseShare) -> str:
    data_dir = _get_data_dir(task)
    if task.action is ShareAction.DETACH or task.action is ShareAction.LEAVE:
        mounting.detach(data_dir)
        if task.action is ShareAction.LEAVE:
            mounting.forget_share(data_dir)
            _return_data_dir(task)
        return ""
    identity = _open_directory(task)
    match task.action:
        case ShareAction.ATTACH:
            _attach(task, identity)
        case ShareAction.COPY_IN:
            _copy_in(task, identity, is_stopped=False)
        case ShareAction.MOVE_IN:
            _move_in(task, identity)
        case ShareAction.COPY_OUT:
            _copy(task, data_dir.with_name(RETURNING_DIR), is_stopped=False)
        case ShareAction.MOVE_OUT:
            _move_out(task, identity)
        case _:
            assert_never(task.action)
    return identity.share_id


def _get_data_dir(task: UseShare) -> Path:
    return ROOT.service(task.service) / "data"


def _get_incoming_dir(task: UseShare) -> Path:
    return Path(task.directory, probe.INCOMING, task.member_id)


def _open_directory(task: UseShare) -> Identity:
    """Return the identity, provided that the mount is still the one that the probe has seen."""
    directory = Path(task.directory)
    has_challenge = (
        probe.read_record(str(directory / probe.HOSTS), task.member_id) == task.challenge
    )
    if has_challenge or probe.is_attached(task.directory, str(_get_data_dir(task))):
        identity = read_identity(directory) if task.share_id else provide_identity(directory)
        if identity is not None and task.share_id in ("", identity.share_id):
            return identity
    raise UnavailableError(task.directory, "has changed since it was checked")


def _attach(task: UseShare, identity: Identity) -> None:
    directory, data_dir = Path(task.directory), _get_data_dir(task)
    if probe.read_record(task.directory, probe.CLOSED) == task.member_id:
        (directory / probe.CLOSED).unlink()  # This host's move has been interrupted.
    if task.adds_files:
        _add_incoming(task)
    mounting.detach(data_dir)
    renumber_user(data_dir.parent, identity.user_id)
    _empty_data_dir(task)
    os.chown(directory / probe.DATA, identity.user_id, identity.user_id)
    mounting.attach(directory, data_dir)


def _return_data_dir(task: UseShare) -> None:
    data_dir = _get_data_dir(task)
    with suppress(OSError):  # It may be missing, or be the mount point of a disk.
        if owners := read_recorded_owners(data_dir.parent):
            os.chown(data_dir, *owners[-1])
        else:  # The service has never started here, and its first start creates the directory.
            data_dir.rmdir()


def _empty_data_dir(task: UseShare) -> None:
    """Put this host's own files aside, which the mount would otherwise hide."""
    data_dir = _get_data_dir(task)
    make_dirs(data_dir, mode=0o755)
    # A command that runs as the service's user cannot write here while the share is missing.
    os.chown(data_dir, os.geteuid(), os.getegid())
    data_dir.chmod(0o770)
    if not is_data_dir_empty(data_dir):
        kept_dir = open_data_set(task).locate(task.service).make_replaced_data_dir()
        former = kept_dir / f"unshared-{format_generation(clock.wall())}"
        make_dirs(former, mode=0o700)
        move_entries(data_dir, former)
        say(f"its former files on this host are in {work_directory.unpin(former)}")


def _copy(task: UseShare, target: Path, *, is_stopped: bool) -> None:
    """Make `target` equal to the data directory, by way of a repository as in any other move."""
    request = TakeCopy(
        service=task.service, key=task.key, is_first=not is_stopped, is_stopped=is_stopped
    )
    copy = moving.take_copy(request)
    repository = moving.open_own_repository(open_data_set(task), task.key)
    if not is_stopped:
        shutil.rmtree(target, ignore_errors=True)
    make_dirs(target, mode=0o700)
    repository.run(
        *("restore", "--no-cache", "--no-lock", "--quiet", *([] if is_stopped else ["--verify"])),
        *("--overwrite=if-changed", "--delete", *list_label_options(target)),
        *(f"--target={target}", f"{copy.id}:{copy.path}"),
        guard=DiskGuard(target),
    )
    if is_stopped:
        shutil.rmtree(repository.project_dir)


def _copy_in(task: UseShare, identity: Identity, *, is_stopped: bool) -> Path:
    """Copy this host's files to the share, and raise ConflictError if they cannot be added."""
    directory, data_dir = Path(task.directory), _get_data_dir(task)
    require_free_id(task.service, identity.user_id)
    databases = sqlite.find_databases(data_dir, NON_DATA_ENTRIES)
    if names := sorted(name for name in databases if not UPLOAD_DIRECTORY.search(name)):
        raise ConflictError(
            f"SQLite in {summarize_names(names)}",
            "would be corrupted if several hosts used it",
            next="move its data to a database server and delete the file, or remove shared-data",
        )
    incoming = _get_incoming_dir(task)
    _copy(task, incoming, is_stopped=is_stopped)
    if names := list(find_conflicts(incoming, directory / probe.DATA)):
        raise ConflictError(
            summarize_names(names),
            f"has other contents in {directory / probe.DATA}",
            next="delete or rename one of the two versions",
        )
    return incoming


def find_conflicts(source: Path, target: Path) -> Iterator[str]:
    """Yield the paths below `source` that `target` has with other contents."""
    for name, entry in walk(source):
        own, other = Path(entry.path), target / name
        if NOT_DATA.match(name):
            continue
        if not os.path.lexists(other):
            # `move_missing` does not put what may be a journal beside another host's file.
            if os.path.lexists(target / strip_journal_suffix(name)):
                yield name
            continue
        if not _is_equal(own, other):
            yield name


def _is_equal(own: Path, other: Path) -> bool:
    """Compare two entries, but not the contents of directories."""
    kind = stat.S_IFMT(own.lstat().st_mode)
    if kind != stat.S_IFMT(other.lstat().st_mode):
        return False
    if kind == stat.S_IFLNK:
        return own.readlink() == other.readlink()
    return kind != stat.S_IFREG or filecmp.cmp(own, other, shallow=False)


def _move_in(task: UseShare, identity: Identity) -> None:
    incoming, target = _copy_in(task, identity, is_stopped=True), Path(task.directory, probe.DATA)
    user_id = identity.user_id
    chown_tree(incoming, Account(user="", group="", home="", uid=user_id, gid=user_id))
    _remove_duplicates(incoming, target)
    sync_file_system(incoming)


def _remove_duplicates(source: Path, target: Path) -> None:
    """Remove what `target` has too. If a user deletes it there, the move must not bring it back."""
    for own in list(source.iterdir()):
        other = target / own.name
        if not os.path.lexists(other):
            continue
        if not own.is_dir(follow_symlinks=False):
            if _is_equal(own, other):
                own.unlink()
        elif other.is_dir(follow_symlinks=False):
            _remove_duplicates(own, other)
            if not any(own.iterdir()):
                own.rmdir()


def _add_incoming(task: UseShare) -> None:
    """Move what is left of this host's copy to the shared files."""
    incoming, target = _get_incoming_dir(task), Path(task.directory, probe.DATA)
    if not incoming.exists():
        return
    move_missing(incoming, target)
    sync_file_system(target)
    # Another host may have added a file with the same name meanwhile.
    if names := list(find_conflicts(incoming, target)):
        raise ConflictError(
            f"{summarize_names(names)} in {incoming}",
            f"has other contents in {target}",
            next="delete or rename one of the two versions",
        )
    shutil.rmtree(incoming)


def _move_out(task: UseShare, identity: Identity) -> None:
    data_dir = _get_data_dir(task)
    returning = data_dir.with_name(RETURNING_DIR)
    # This also stops a host that still reaches the share, but not the ring.
    write_atomic(Path(task.directory, probe.CLOSED), task.member_id.encode(), mode=0o600)
    # The copy skips a file whose size and times seem unchanged, but another host may have written.
    mounting.refresh_attributes(data_dir)
    _copy(task, returning, is_stopped=True)
    mounting.detach(data_dir)
    _empty_data_dir(task)
    if can_rename(returning, data_dir):
        move_entries(returning, data_dir)
    else:  # The data directory is on a disk of its own.
        for entry in returning.iterdir():
            copy_tree(entry, data_dir / entry.name)
    os.chown(data_dir, identity.user_id, identity.user_id)
    sync_file_system(data_dir)
    mounting.forget_share(data_dir)
    shutil.rmtree(returning)
