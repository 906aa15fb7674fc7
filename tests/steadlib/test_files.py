"""Atomic files and the border to the file system (steadlib/files.py)."""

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


def mode(path: Path) -> int:
    return stat.S_IMODE(path.stat().st_mode)


def test_a_file_is_written_whole_with_its_mode(tmp_path: Path) -> None:
    """Content and mode, whatever the umask; nothing else is left in the directory."""
    path = tmp_path / "file"
    before = os.umask(0o077)
    try:
        write_atomic(path, b"content", mode=0o644)
    finally:
        os.umask(before)
    assert path.read_bytes() == b"content"
    assert stat.S_IMODE(path.stat().st_mode) == 0o644
    assert list(tmp_path.iterdir()) == [path]


def test_a_file_is_replaced_at_once(tmp_path: Path) -> None:
    """A reader that has the old file open keeps the old content."""
    path = tmp_path / "file"
    write_atomic(path, b"old")
    with path.open("rb") as reader:
        write_atomic(path, b"new")
        assert reader.read() == b"old"
    assert path.read_bytes() == b"new"


def test_a_file_that_must_not_be_replaced_is_not(tmp_path: Path) -> None:
    """ConflictError, the old content, no temporary left."""
    path = tmp_path / "file"
    write_atomic(path, b"old")
    with pytest.raises(ConflictError) as caught:
        write_atomic(path, b"new", replace=False)
    assert caught.value.thing == str(path)
    assert path.read_bytes() == b"old"
    assert list(tmp_path.iterdir()) == [path]


def test_a_stream_that_fails_leaves_everything_as_it_was(tmp_path: Path) -> None:
    """Half a file is never seen under its name."""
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
def test_data_is_on_disk_before_the_name_changes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, durable: bool
) -> None:
    """Else a power loss between both leaves an empty file under the name. Only the directory's own
    fsync may be left out.
    """
    synced: list[str] = []

    def fsync(fd: int) -> None:
        synced.append("directory" if stat.S_ISDIR(os.fstat(fd).st_mode) else path.read_text())

    path = tmp_path / "file"
    write_atomic(path, b"old")
    monkeypatch.setattr(os, "fsync", fsync)
    write_atomic(path, b"new", durable=durable)
    assert synced == ["old", "directory"][: 1 + durable]


def test_the_longest_name_can_be_written(tmp_path: Path) -> None:
    """The temporary beside it is not longer than a name can be."""
    path = tmp_path / ("n" * 255)
    write_atomic(path, b"content")
    assert path.read_bytes() == b"content"


def test_only_a_name_that_nothing_has_is_no_file(tmp_path: Path) -> None:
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


def test_a_file_that_cannot_be_made_is_named_itself(tmp_path: Path) -> None:
    """The name of the temporary file means nothing to the user."""
    with pytest.raises(NotFoundError) as caught:
        write_atomic(tmp_path / "missing" / "file", b"content")
    assert caught.value.thing == str(tmp_path / "missing" / "file")


def test_directories_are_made_with_their_parents(tmp_path: Path) -> None:
    """Made once, and again is fine."""
    make_dirs(tmp_path / "a" / "b", mode=0o700)
    make_dirs(tmp_path / "a" / "b", mode=0o700)
    assert stat.S_IMODE((tmp_path / "a" / "b").stat().st_mode) == 0o700
    fsync_dir(tmp_path / "a")


def test_an_umask_counts_only_where_no_mode_is_named(tmp_path: Path) -> None:
    """The directories that other users must enter name theirs."""
    before = os.umask(0o077)
    try:
        make_dirs(tmp_path / "own" / "results")
        make_dirs(tmp_path / "pkgs" / "acme", mode=0o755)
    finally:
        os.umask(before)
    assert [mode(tmp_path / name) for name in ("own", "own/results", "pkgs", "pkgs/acme")] == [
        0o700,
        0o700,
        0o755,
        0o755,
    ]


def test_directories_that_an_umask_closed_are_opened(tmp_path: Path) -> None:
    """Up to the top and no further; what the operator gave another group keeps its mode."""
    path = tmp_path / "root" / "pkgs" / "acme" / "web"
    make_dirs(path, mode=0o700)
    path.parent.chmod(0o750)
    if os.geteuid() == 0:
        os.chown(path.parent.parent, -1, 12345)
    make_world_readable(path, tmp_path / "root" / "pkgs")
    pkgs = 0o700 if os.geteuid() == 0 else 0o755
    assert [mode(above) for above in (path, *path.parents[:3])] == [0o755, 0o755, pkgs, 0o700]


def test_a_file_in_the_way_of_a_directory_is_a_conflict(tmp_path: Path) -> None:
    """What is there stays there."""
    (tmp_path / "a").write_text("file")
    with pytest.raises(ConflictError):
        make_dirs(tmp_path / "a")
    with pytest.raises(SteadError):
        make_dirs(tmp_path / "a" / "b")


@pytest.mark.parametrize(
    ("number", "family", "says"),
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
def test_what_a_disk_can_do_is_translated(number: int, family: type[SteadError], says: str) -> None:
    """A person sees thing and cause, never a trace."""
    with pytest.raises(family, match=says) as caught, translate_os_errors(Path("/srv/thing")):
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
def test_what_no_disk_does_passes(error: Exception) -> None:
    """Pipes and sockets have their own borders; other exceptions are bugs."""
    with pytest.raises(type(error)) as caught, translate_os_errors(Path("/srv/thing")):
        raise error
    assert caught.value is error


def test_the_file_that_the_system_names_is_the_thing(tmp_path: Path) -> None:
    """More exact than what the caller was doing."""
    with pytest.raises(NotFoundError) as caught, translate_os_errors(Path("/srv/thing")):
        (tmp_path / "missing").read_bytes()
    assert caught.value.thing == str(tmp_path / "missing")


def test_a_full_disk_is_named_by_a_directory_that_outlives_the_attempt(tmp_path: Path) -> None:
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
    """`df -h` shows free space there; `df -i` is what helps."""
    with small_disk(tmp_path / "disk", "1m,nr_inodes=8") as disk:
        for number in range(7):
            write_atomic(disk / f"file{number}", b"")
        with pytest.raises(StorageError) as caught:
            write_atomic(disk / "one-more", b"")
        assert "no free inodes" in caught.value.cause
        assert f"df -i {disk}" in caught.value.next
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
