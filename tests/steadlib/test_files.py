"""Tests for atomic file writes, directory creation and the translation of OS errors.

An error's `thing` is its subject, and `next` is its suggested next step.
"""

from __future__ import annotations

import errno
import os
import stat
from pathlib import Path

import pytest

from steadlib.errors import ConflictError, LimitError, NotFoundError, SteadError, StorageError
from steadlib.files import (
    fsync_dir,
    make_dirs,
    make_world_readable,
    open_atomic,
    prepend,
    read_optional,
    translate_os_errors,
    write_atomic,
)
from steadlib.limits import COPY_CHUNK_SIZE
from tests.support.disks import small_disk


def get_mode(path: Path) -> int:
    return stat.S_IMODE(path.stat().st_mode)


def test_atomic_write_ignores_umask_and_leaves_no_temporary_file(tmp_path: Path) -> None:
    path = tmp_path / "file"
    before = os.umask(0o077)
    try:
        write_atomic(path, b"content", mode=0o644)
    finally:
        os.umask(before)
    assert path.read_bytes() == b"content"
    assert stat.S_IMODE(path.stat().st_mode) == 0o644
    assert list(tmp_path.iterdir()) == [path]


def test_replacement_is_atomic(tmp_path: Path) -> None:
    """A reader that has the old file open keeps the old content."""
    path = tmp_path / "file"
    write_atomic(path, b"old")
    with path.open("rb") as reader:
        write_atomic(path, b"new")
        assert reader.read() == b"old"
    assert path.read_bytes() == b"new"


def test_existing_file_is_a_conflict_if_replace_is_false(tmp_path: Path) -> None:
    path = tmp_path / "file"
    write_atomic(path, b"old")
    with pytest.raises(ConflictError) as caught:
        write_atomic(path, b"new", replace=False)
    assert caught.value.thing == str(path)
    assert path.read_bytes() == b"old"
    assert list(tmp_path.iterdir()) == [path]


def test_failed_write_keeps_the_old_content(tmp_path: Path) -> None:
    path = tmp_path / "file"
    write_atomic(path, b"old")

    def fail() -> None:
        with open_atomic(path) as out:
            out.write(b"half")
            raise RuntimeError("the source broke")

    with pytest.raises(RuntimeError):
        fail()
    assert path.read_bytes() == b"old"
    assert list(tmp_path.iterdir()) == [path]


@pytest.mark.parametrize("durable", [True, False])
def test_data_is_synced_before_the_rename(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, durable: bool
) -> None:
    """Otherwise a power loss could leave an empty file. Only the directory's fsync is optional."""
    synced: list[str] = []

    def fsync(fd: int) -> None:
        synced.append("directory" if stat.S_ISDIR(os.fstat(fd).st_mode) else path.read_text())

    path = tmp_path / "file"
    write_atomic(path, b"old")
    monkeypatch.setattr(os, "fsync", fsync)
    write_atomic(path, b"new", durable=durable)
    # The path still has the old content when the new file is synced.
    assert synced == (["old", "directory"] if durable else ["old"])


def test_the_longest_name_can_be_written(tmp_path: Path) -> None:
    """The temporary file's name must also fit within the length limit."""
    path = tmp_path / ("n" * 255)
    write_atomic(path, b"content")
    assert path.read_bytes() == b"content"


def test_read_optional_returns_none_only_for_a_missing_file(tmp_path: Path) -> None:
    """Missing and unreadable files differ: defaults must not replace a file that cannot be read."""
    (tmp_path / "there").write_bytes(b"x = 1")
    (tmp_path / "link").symlink_to("there")
    assert (
        read_optional(tmp_path / "there", limit=5)
        == read_optional(tmp_path / "link", limit=5)
        == b"x = 1"
    )
    assert read_optional(tmp_path / "none", limit=5) is None
    assert read_optional(tmp_path / "no" / "directory" / "either", limit=5) is None
    with pytest.raises(LimitError):
        read_optional(tmp_path / "there", limit=4)
    (tmp_path / "dangling").symlink_to(tmp_path / "away" / "user.toml")
    (tmp_path / "circle").symlink_to("circle")
    (tmp_path / "mount").symlink_to(tmp_path / "away")
    (tmp_path / "directory").mkdir()
    os.mkfifo(tmp_path / "pipe")
    for name in (
        "dangling",
        "circle",
        "mount/config/user.toml",
        "directory",
        "pipe",
        "there/user.toml",
    ):
        with pytest.raises(StorageError) as caught:
            read_optional(tmp_path / name, limit=5)
        assert caught.value.thing == str(tmp_path / name)


def test_write_error_names_the_target_file(tmp_path: Path) -> None:
    """The name of the temporary file means nothing to the user."""
    with pytest.raises(NotFoundError) as caught:
        write_atomic(tmp_path / "missing" / "file", b"content")
    assert caught.value.thing == str(tmp_path / "missing" / "file")


def test_make_dirs_creates_parents_and_is_idempotent(tmp_path: Path) -> None:
    make_dirs(tmp_path / "a" / "b", mode=0o700)
    make_dirs(tmp_path / "a" / "b", mode=0o700)
    assert stat.S_IMODE((tmp_path / "a" / "b").stat().st_mode) == 0o700
    fsync_dir(tmp_path / "a")


def test_umask_applies_only_without_an_explicit_mode(tmp_path: Path) -> None:
    """Directories that other users must enter are created with an explicit mode."""
    before = os.umask(0o077)
    try:
        make_dirs(tmp_path / "own" / "results")
        make_dirs(tmp_path / "pkgs" / "acme", mode=0o755)
    finally:
        os.umask(before)
    assert [get_mode(tmp_path / name) for name in ("own", "own/results", "pkgs", "pkgs/acme")] == [
        0o700,
        0o700,
        0o755,
        0o755,
    ]


def test_make_world_readable_stops_at_the_top_directory(tmp_path: Path) -> None:
    """A directory that the operator has assigned to another group keeps its mode."""
    path = tmp_path / "root" / "pkgs" / "acme" / "web"
    make_dirs(path, mode=0o700)
    path.parent.chmod(0o750)
    if os.geteuid() == 0:
        os.chown(path.parent.parent, -1, 12345)
    make_world_readable(path, tmp_path / "root" / "pkgs")
    # The modes are those of web, acme, pkgs and root. Only the root user could reassign pkgs.
    pkgs = 0o700 if os.geteuid() == 0 else 0o755
    assert [get_mode(directory) for directory in (path, *path.parents[:3])] == [
        0o755,
        0o755,
        pkgs,
        0o700,
    ]


def test_a_file_in_the_way_of_a_directory_is_a_conflict(tmp_path: Path) -> None:
    (tmp_path / "a").write_text("file")
    with pytest.raises(ConflictError):
        make_dirs(tmp_path / "a")
    with pytest.raises(SteadError):
        make_dirs(tmp_path / "a" / "b")


@pytest.mark.parametrize(
    ("number", "error_class", "message"),
    [
        (errno.EEXIST, ConflictError, "already exists"),
        (errno.ENOENT, NotFoundError, "no such file"),
        (errno.EACCES, StorageError, "permission denied"),
        (errno.EPERM, StorageError, "permission denied"),
        (errno.ENOSPC, StorageError, "no space left"),
        (errno.EDQUOT, StorageError, "no space left: the disk quota"),
        (errno.EFBIG, StorageError, "no space left: the file size limit is exceeded"),
        (errno.EROFS, StorageError, "read-only"),
        (errno.EIO, StorageError, "input/output"),
        (errno.EISDIR, StorageError, "is a directory"),
        (errno.ENOTDIR, StorageError, "not a directory"),
        (errno.ENAMETOOLONG, StorageError, "too long"),
        (errno.ELOOP, StorageError, "symbolic links"),
        (errno.EXDEV, StorageError, "cross-device"),
        (errno.EMFILE, StorageError, "too many open files"),
    ],
)
def test_file_system_error_is_translated(
    number: int, error_class: type[SteadError], message: str
) -> None:
    """The user gets the path and the cause instead of a traceback."""
    with (
        pytest.raises(error_class, match=message) as caught,
        translate_os_errors(Path("/srv/thing")),
    ):
        raise OSError(number, os.strerror(number))
    assert caught.value.thing == "/srv/thing"


@pytest.mark.parametrize(
    "error",
    [
        BrokenPipeError(errno.EPIPE, "x"),
        TimeoutError(),
        BlockingIOError(),
        OSError("no number"),
        KeyError("x"),
    ],
)
def test_other_errors_propagate_unchanged(error: Exception) -> None:
    """Pipe and socket errors are handled elsewhere, and other exceptions are bugs."""
    with pytest.raises(type(error)) as caught, translate_os_errors(Path("/srv/thing")):
        raise error
    assert caught.value is error


def test_path_from_the_os_error_takes_precedence(tmp_path: Path) -> None:
    with pytest.raises(NotFoundError) as caught, translate_os_errors(Path("/srv/thing")):
        (tmp_path / "missing").read_bytes()
    assert caught.value.thing == str(tmp_path / "missing")


def test_full_disk_advice_names_the_mount_point(tmp_path: Path) -> None:
    """The incomplete file and its parents are removed: `df` on them would find nothing."""
    with (
        pytest.raises(StorageError) as caught,
        translate_os_errors(tmp_path / "made" / "for" / "this"),
    ):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
    command, _, mount = caught.value.next.partition("df -h ")
    assert command
    assert os.path.ismount(mount)
    assert Path(mount).stat().st_dev == tmp_path.stat().st_dev


def test_a_disk_without_inodes_is_reported_as_such(tmp_path: Path) -> None:
    """`df -h` would show free space, so the advice is to run `df -i`."""
    with small_disk(tmp_path / "disk", "1m,nr_inodes=8") as disk:
        # The root directory uses the eighth inode.
        for number in range(7):
            write_atomic(disk / f"file{number}", b"")
        with pytest.raises(StorageError) as caught:
            write_atomic(disk / "one-more", b"")
        assert "no free inodes" in caught.value.cause
        assert f"df -i {disk}" in caught.value.next
        # With a free inode, a 2 MiB file on the 1 MiB disk gets the usual error.
        (disk / "file0").unlink()
        with pytest.raises(StorageError, match="no space left on the device"):
            write_atomic(disk / "large", bytes(2 << 20))


@pytest.mark.parametrize("size", [0, 1, COPY_CHUNK_SIZE, 2 * COPY_CHUNK_SIZE + 7])
@pytest.mark.parametrize("head", [0, 5, COPY_CHUNK_SIZE + 3])
def test_bytes_are_inserted_before_the_content_of_a_file(
    tmp_path: Path, size: int, head: int
) -> None:
    content, before, pieces = os.urandom(size), os.urandom(head), []
    with open_atomic(tmp_path / "file") as out:
        out.write(content)
        prepend(out, before, pieces.append)
    assert (tmp_path / "file").read_bytes() == before + content == b"".join(pieces)
