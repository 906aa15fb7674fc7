"""File operations with atomic, durable writes and translated errors.

A reader sees either the old or the new file, never a partial one. When a function returns, its data
is on disk.
"""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager, suppress
from operator import attrgetter
from pathlib import Path
from typing import BinaryIO, Final

from steadlib.errors import ConflictError, FormatError, LimitError, NotFoundError, StorageError
from steadlib.limits import COPY_CHUNK_SIZE
from steadlib.text import decode_text, normalize_newlines

NO_SPACE_ERRNOS: Final = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EFBIG})


def write_atomic(
    path: Path,
    data: bytes,
    *,
    mode: int = 0o644,
    replace: bool = True,
    durable: bool = True,
    inherits_owner: bool = False,
) -> None:
    """Write `data` to a file atomically. See `open_atomic` for the options."""
    with open_atomic(
        path, mode=mode, replace=replace, durable=durable, inherits_owner=inherits_owner
    ) as out:
        out.write(data)


@contextmanager
def open_atomic(
    path: Path,
    *,
    mode: int = 0o644,
    replace: bool = True,
    durable: bool = True,
    inherits_owner: bool = False,
) -> Iterator[BinaryIO]:
    """Yield a stream whose contents atomically become the file at `path`.

    The data is written to a temporary file, which is synced and renamed. The directory is synced
    last. If the block raises an exception, `path` is left unchanged.

    - If `replace` is false, the file is linked instead of renamed, which fails if it exists.
    - If `durable` is false, the directory is not synced. After a power loss, the file has either
      its old or its new contents, but is never partial.
    - If `inherits_owner` is true, the file gets its directory's owner (see `inherit_owner`).
    """
    temporary = choose_temporary_path(path)
    with translate_os_errors(path):
        try:
            fd = os.open(temporary, os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
        except OSError as error:
            # Report the target's name instead of the temporary file's.
            raise OSError(error.errno, error.strerror, str(path)) from error
        try:
            with os.fdopen(fd, "w+b") as out:
                yield out
                out.flush()
                os.fchmod(out.fileno(), mode)
                if inherits_owner:
                    inherit_owner(out.fileno(), path.parent)
                os.fsync(out.fileno())
            if replace:
                temporary.replace(path)
            else:
                os.link(temporary, path)
        finally:
            temporary.unlink(missing_ok=True)
        if durable:
            fsync_dir(path.parent)


def choose_temporary_path(path: Path) -> Path:
    """Return a unique temporary path in the same directory as `path`."""
    # The name is shortened so that the result stays within the limit of 255 bytes.
    return path.with_name(f".{path.name[:200]}.{os.urandom(6).hex()}.tmp")


def prepend(
    file: BinaryIO, head: bytes, on_chunk: Callable[[bytes], None] = lambda _: None
) -> None:
    """Insert bytes at the start of a file that is open for reading and writing.

    The contents are shifted in place, because a second file would double the disk usage and take
    three times as long. `on_chunk` is called with each chunk of the new contents.
    """
    size = file.seek(0, os.SEEK_END)
    # This chunk size ensures that each chunk is read before it is overwritten.
    chunk_size = max(len(head), COPY_CHUNK_SIZE)
    chunk = head
    write_offset = 0
    # One extra iteration writes the last chunk, because writing lags one chunk behind reading.
    for read_offset in range(0, size + chunk_size, chunk_size):
        file.seek(read_offset)
        next_chunk = file.read(max(0, min(chunk_size, size - read_offset)))
        file.seek(write_offset)
        write_offset += file.write(chunk)
        on_chunk(chunk)
        chunk = next_chunk


@contextmanager
def open_regular(path: Path) -> Iterator[BinaryIO]:
    """Open a regular file for reading.

    Raise FormatError, without blocking, if the path is a pipe, a device or a directory.
    """
    with translate_os_errors(path):
        fd = os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)
        if not stat.S_ISREG(os.fstat(fd).st_mode):
            os.close(fd)
            raise FormatError(str(path), "is not a regular file")
        with os.fdopen(fd, "rb") as stream:
            yield stream


def read_optional(path: Path, *, limit: int) -> bytes | None:
    """Return the contents of a file, or None if it does not exist.

    Raise LimitError if the file exceeds `limit` bytes. Raise StorageError for a broken symlink, a
    directory or an unreadable file, because treating it as missing would silently replace its
    contents with defaults.
    """
    try:
        with open_regular(path) as stream:
            data = stream.read(limit + 1)
    except NotFoundError:
        if is_absent(path):
            return None
        cause = "cannot be read: the path contains a broken symbolic link"
        raise StorageError(
            str(path), cause, next=f"mount or restore the target, or remove the link: ls -l {path}"
        ) from None
    except FormatError as error:
        raise StorageError(
            str(path),
            f"cannot be read: it {error.cause}",
            next=f"replace it with a regular file, or remove it: ls -ld {path}",
        ) from None
    if len(data) > limit:
        raise LimitError(str(path), f"is larger than {limit} bytes")
    return data


def read_text(path: Path, *, limit: int, thing: str = "", needs_content: bool = False) -> str:
    """Read a UTF-8 file, removing a byte order mark and normalizing line endings to LF.

    An unreadable file is never treated as missing. `thing` names the file in errors and defaults to
    its path.

    Raise LimitError if the file exceeds `limit` bytes. Raise FormatError if it has another
    encoding, or if `needs_content` is true and it contains only whitespace.
    """
    thing = thing or str(path)
    with open_regular(path) as stream:
        data = stream.read(limit + 1)
    if len(data) > limit:
        raise LimitError(
            thing,
            f"is larger than {limit} bytes",
            next=f"check that this is the right file: ls -l {path}",
        )
    text = normalize_newlines(decode_text(data, subject=thing, file=str(path)))
    if needs_content and not text.strip():
        raise FormatError(thing, "is empty", next="restore its content, or remove it")
    return text


def is_absent(path: Path) -> bool:
    """Return whether the path is missing and its nearest existing parent is a directory."""
    nearest = full_path = str(path.absolute())
    while not os.path.lexists(nearest):
        nearest = os.path.dirname(nearest)  # noqa: PTH120  ten times as fast as `parents`
    return nearest != full_path and Path(nearest).is_dir()


def get_mode(path: Path) -> int:
    """Return the `st_mode` of a path, following symlinks, or 0 if it does not exist.

    Raise OSError if the mode cannot be determined. Since Python 3.14, `Path.exists` and
    `Path.is_dir` return False in that case.
    """
    try:
        return path.stat().st_mode
    except OSError as error:
        if error.errno in (errno.ENOENT, errno.ENOTDIR, errno.ELOOP):
            return 0
        raise


def is_visible_dir(path: Path | str) -> bool:
    """Return whether the path is a directory that this user can see.

    Use this for paths that come from the environment or belong to other users. `Path.is_dir` raises
    an error if a parent is inaccessible, such as /root in a PATH preserved by `sudo -E`.
    """
    return os.path.isdir(path)  # noqa: PTH112


def is_visible_file(path: Path | str) -> bool:
    """Return whether the path is a file that this user can see. See `is_visible_dir`."""
    return os.path.isfile(path)  # noqa: PTH113


def is_visible_path(path: Path | str) -> bool:
    """Return whether the path exists and this user can see it. See `is_visible_dir`."""
    return os.path.exists(path)  # noqa: PTH110


def fsync_dir(path: Path) -> None:
    """Flush a directory's entries to disk."""
    fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(fd)
    finally:
        os.close(fd)


def inherit_owner(created: int | Path, directory: Path) -> None:
    """When running as root, give a new file the owner and group of its directory.

    Otherwise a service that runs as its own user could not use the file. `created` is a file
    descriptor or the path of a new directory.
    """
    if os.geteuid() != 0:
        return
    fd = (
        os.open(created, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC)
        if isinstance(created, Path)
        else created
    )
    try:
        parent_status = directory.stat()
        # The file system may not support owners, or the user may not exist in this container.
        with suppress(OSError):
            os.fchown(fd, parent_status.st_uid, parent_status.st_gid)
    finally:
        if isinstance(created, Path):
            os.close(fd)


def make_dirs(path: Path, *, mode: int | None = None, inherits_owner: bool = False) -> None:
    """Create a directory and its missing parents, and sync each to disk.

    New directories get exactly `mode`, regardless of the umask. The default is 0755 minus the
    umask. If `inherits_owner` is true, they get their parent's owner (see `inherit_owner`).
    """
    with translate_os_errors(path):
        if path.is_dir():
            return
    make_dirs(path.parent, mode=mode, inherits_owner=inherits_owner)
    with translate_os_errors(path):
        try:
            path.mkdir(mode=0o755 if mode is None else mode)
        except FileExistsError:
            if not path.is_dir():
                raise
            return
        if mode is not None:
            path.chmod(mode)
        if inherits_owner:
            inherit_owner(path, path.parent)
        fsync_dir(path.parent)


def make_world_readable(path: Path, top: Path) -> None:
    """Make `path` and its parents up to `top` readable by all users.

    Services run as other users, so a restrictive umask would lock them out. Directories that have
    another owner or group, or an ACL, are left unchanged.
    """
    with translate_os_errors(path):
        for directory in (path, *path.parents):
            status = directory.stat()
            is_ours = (status.st_uid, status.st_gid) == (os.geteuid(), os.getegid())
            is_readable_by_all = status.st_mode & 0o055 == 0o055
            if is_ours and not is_readable_by_all and not has_acl(directory):
                directory.chmod(stat.S_IMODE(status.st_mode) | 0o055)
            if directory == top:
                return


def has_acl(path: Path) -> bool:
    if not hasattr(os, "getxattr"):  # macOS has no POSIX ACLs.
        return False
    try:
        return bool(os.getxattr(path, "system.posix_acl_access"))
    except OSError:  # The path has no ACL, or the file system does not support ACLs.
        return False


@contextmanager
def translate_os_errors(path: Path) -> Iterator[None]:
    """Translate file system errors into Stead errors.

    The message names `path` if the original error has no file name.
    """
    try:
        yield
    except ConnectionError, TimeoutError, BlockingIOError:
        raise  # These errors come from a socket or a pipe.
    except FileExistsError as error:
        raise ConflictError(_get_failed_path(error, path), "already exists") from error
    except FileNotFoundError as error:
        raise NotFoundError(_get_failed_path(error, path), "no such file or directory") from error
    except PermissionError as error:
        raise StorageError(
            _get_failed_path(error, path),
            "permission denied",
            next=(
                "run the command as the file's owner, or choose another root directory with --root "
                "DIR or STEAD_ROOT"
            ),
        ) from error
    except OSError as error:
        if is_out_of_space(error):
            raise build_no_space_error(path, error) from error
        if error.errno is None:  # Errors that shutil and socket raise themselves have no errno.
            raise
        raise StorageError(
            _get_failed_path(error, path), os.strerror(error.errno).lower()
        ) from error


def _get_failed_path(error: OSError, default: Path) -> str:
    # `filename2` is the destination of a rename or a link.
    return str(error.filename2 or error.filename or default)


def is_out_of_space(error: OSError) -> bool:
    """Return whether a write failed because of a full disk, a quota or a size limit.

    Such a write can succeed once space is available again.
    """
    return error.errno in NO_SPACE_ERRNOS


def build_no_space_error(path: Path, error: OSError) -> StorageError:
    """Return an error that explains why `path` has no space and how to investigate."""
    mount = find_mount_point(path)
    if error.errno == errno.EDQUOT:
        return StorageError(
            str(path),
            "no space left: the disk quota is exceeded",
            next="free some space, or raise the quota: quota -s",
        )
    if error.errno == errno.EFBIG:
        cause = "no space left: the file size limit is exceeded"
        return StorageError(
            str(path), cause, next="raise the limit: ulimit -f, or LimitFSIZE in the systemd unit"
        )
    if has_no_inodes(path):
        return StorageError(
            str(path),
            "no space left: no free inodes",
            next=f"delete files to free inodes: df -i {mount}",
        )
    return StorageError(
        str(path), "no space left on the device", next=f"free some space: df -h {mount}"
    )


def has_no_inodes(path: Path) -> bool:
    """Return whether the path's file system has free blocks but no free inodes."""
    try:
        usage = os.statvfs(find_mount_point(path))
    except OSError:
        return False
    return usage.f_files > 0 and usage.f_favail == 0 and usage.f_bavail > 0


def find_mount_point(path: Path) -> Path:
    """Return the mount point of a path. The path does not need to exist."""
    return next(
        ancestor
        for ancestor in (path.absolute(), *path.absolute().parents)
        if os.path.ismount(ancestor)
    )


def walk(top: Path) -> Iterator[tuple[str, os.DirEntry[str]]]:
    """Yield the relative path and DirEntry of everything below a directory.

    Entries are sorted in byte order. A directory is yielded before its contents are read, and
    symlinks are not followed. This is ten times as fast as using pathlib.
    """
    # The stack holds the remaining entries and the relative path of each directory being walked.
    open_directories = [(_list_entries(os.fspath(top)), "")]
    while open_directories:
        entries, prefix = open_directories[-1]
        for entry in entries:
            name = prefix + entry.name
            yield name, entry
            if entry.is_dir(follow_symlinks=False):
                open_directories.append((_list_entries(entry.path), f"{name}/"))
                break
        else:
            open_directories.pop()


def _list_entries(directory: str) -> Iterator[os.DirEntry[str]]:
    with os.scandir(directory) as entries:
        # Code point order is the same as UTF-8 byte order.
        return iter(sorted(entries, key=attrgetter("name")))


def descend(top: Path, parts: Collection[str]) -> Iterator[tuple[str, ...]]:
    """Yield the components of each directory path below `top` that matches `parts`.

    A part of `*` matches any name.
    """
    if not parts:
        yield ()
        return
    first, *rest = parts
    try:
        names = [entry.name for entry in top.iterdir()] if first == "*" else [first]
    except FileNotFoundError, NotADirectoryError:
        return
    for name in names:
        if stat.S_ISDIR(get_mode(top / name)):
            yield from ((name, *below) for below in descend(top / name, rest))


def get_user_cache_dir() -> Path:
    cache_home = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
    return cache_home.absolute() / "stead"
