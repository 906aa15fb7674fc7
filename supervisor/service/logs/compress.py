"""Compress rotated log files, so that `run.log.7` becomes `run.log.7.gz`.

The work is done by a single low-priority thread that sleeps most of the time. Deleting old logs is
handled in `holder/log_rotation.py`.

- The compressed file is completed, synced and renamed before the original is removed. A crash
  leaves one or both files, and readers read each rotation number only once.
- The rotation number, timestamps, owner and mode are preserved. Symlinks are not followed.
- Compression uses at most half of the disk space that logging keeps free. A file that does not fit
  stays uncompressed and is reported once.
- A hook's rotated log is compressed after a delay, because the hook may still be writing to it. The
  holder, which writes the services' own logs, never writes to a rotated file.
"""

from __future__ import annotations

import asyncio
import errno
import os
import stat
import time
import zlib
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from msgspec import Struct

from hart.root import Root
from hart.runtime.processes import SECOND_RUN_LOG
from steadlib.background import run_in_thread
from steadlib.errors import SteadError
from steadlib.limits import COPY_CHUNK_SIZE
from supervisor.base import clock
from supervisor.holder.log_rotation import COMPRESSED_SUFFIX
from supervisor.holder.log_writer import DISK_RESERVE, NO_SPACE_MESSAGE, get_spare_disk_space

if TYPE_CHECKING:
    from supervisor.service.host_interfaces import HostPort

# The interval between scans for rotated logs. A flood of output rotates one file every three
# seconds.
SCAN_INTERVAL_S: Final = 60.0
CPU_SHARE: Final = 0.2  # The fraction of one CPU core that compression may use.
# The delay for a hook's rotated log, which the hook may still have open. No hook runs longer than
# this.
HOOK_LOG_DELAY_S: Final = 900.0
PARTIAL_SUFFIX = f"{COMPRESSED_SUFFIX}.part"
COMPRESSION_LEVEL = 6
GZIP_WBITS = 16 + zlib.MAX_WBITS  # Include the gzip header and checksum.
PROCESS_LOGS: Final = frozenset({"run.log", f"{SECOND_RUN_LOG}.log"})


class File(Struct, frozen=True):
    """A file in a log directory. `mtime` is its modification time as a Unix time."""

    name: str
    mtime: float


class CompressionPlan(Struct, frozen=True):
    """The files to compress and to remove in one directory.

    `to_remove` lists partial output files and originals that already have a compressed version.
    """

    to_compress: list[str]
    to_remove: list[str]


def plan_compression(files: Iterable[File], now: float) -> CompressionPlan:
    """Choose the files to compress, oldest first, and the files to remove."""
    files_by_name = {file.name: file for file in files}
    to_compress: list[tuple[str, int]] = []
    remove: list[str] = []
    for name, file in files_by_name.items():
        if name.endswith(PARTIAL_SUFFIX):
            remove.append(name)
            continue
        log, _, number = name.rpartition(".")
        if not log.endswith(".log") or not number.isascii() or not number.isdigit():
            continue
        if f"{name}{COMPRESSED_SUFFIX}" in files_by_name:
            remove.append(name)
        elif log in PROCESS_LOGS or abs(now - file.mtime) >= HOOK_LOG_DELAY_S:
            to_compress.append((log, int(number)))
    return CompressionPlan(
        [f"{log}.{number}" for log, number in sorted(to_compress)], sorted(remove)
    )


def log_files(directory: Path) -> Iterator[File]:
    """Yield the regular files in a log directory, or nothing if it does not exist.

    Raise OSError if the directory cannot be read.
    """
    with suppress(FileNotFoundError), os.scandir(directory) as entries:
        for entry in entries:
            with suppress(OSError):  # Skip a file that has just been removed or is damaged.
                file_stat = entry.stat(follow_symlinks=False)
                if stat.S_ISREG(file_stat.st_mode):
                    yield File(entry.name, file_stat.st_mtime)


def compress_file(directory: Path, name: str) -> None:
    """Compress one file, or do nothing if it no longer exists.

    On failure, raise OSError and leave the file unchanged.
    """
    dir_fd = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    partial_name = f"{name}{PARTIAL_SUFFIX}"
    try:
        try:
            source = os.open(
                name, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC, dir_fd=dir_fd
            )
        except FileNotFoundError:
            return
        try:
            source_stat = os.fstat(source)
            if not stat.S_ISREG(source_stat.st_mode):
                return
            _compress(dir_fd, source, partial_name, source_stat)
        finally:
            os.close(source)
        os.rename(partial_name, f"{name}{COMPRESSED_SUFFIX}", src_dir_fd=dir_fd, dst_dir_fd=dir_fd)
        os.fsync(dir_fd)
        # Log rotation may already have removed it as the oldest file.
        with suppress(FileNotFoundError):
            os.unlink(name, dir_fd=dir_fd)
    except BaseException:
        with suppress(OSError):
            os.unlink(partial_name, dir_fd=dir_fd)
        raise
    finally:
        os.close(dir_fd)


def _compress(dir_fd: int, source: int, partial_name: str, source_stat: os.stat_result) -> None:
    target = os.open(
        partial_name, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600, dir_fd=dir_fd
    )
    try:
        # Avoid GzipFile, which buffers more than the disk reserve since Python 3.14.
        compressor = zlib.compressobj(COMPRESSION_LEVEL, wbits=GZIP_WBITS)
        with os.fdopen(os.dup(target), "wb") as out:
            while block := os.read(source, COPY_CHUNK_SIZE):
                if get_spare_disk_space(target, reserve=DISK_RESERVE // 2) < len(block):
                    raise OSError(errno.ENOSPC, NO_SPACE_MESSAGE)
                out.write(compressor.compress(block))
                out.flush()
            out.write(compressor.flush())
        if os.geteuid() == 0:
            os.fchown(target, source_stat.st_uid, source_stat.st_gid)
        os.fchmod(target, stat.S_IMODE(source_stat.st_mode))
        os.utime(target, ns=(source_stat.st_atime_ns, source_stat.st_mtime_ns))
        os.fsync(target)
    finally:
        os.close(target)


def compress_directory(directory: Path, cpu_share: float = CPU_SHARE) -> str:
    """Compress the rotated logs in a directory and return the last error message, if any.

    This function blocks, so run it in a thread.
    """
    last_error = ""
    try:
        plan = plan_compression(log_files(directory), clock.wall())
    except OSError as error:
        return f"cannot read {directory} to compress its logs: {error.strerror or error}"
    for name in plan.to_remove:
        with suppress(OSError):
            (directory / name).unlink()
    for name in plan.to_compress:
        started_at = time.monotonic()
        try:
            compress_file(directory, name)
        except (OSError, zlib.error) as error:
            reason = getattr(error, "strerror", None) or error
            last_error = f"cannot compress {directory / name}: {reason}"
        # Sleep long enough to stay within the allowed share of CPU time.
        time.sleep((time.monotonic() - started_at) * (1 - cpu_share) / cpu_share)
    return last_error


def _compress_all(root: Root, services: Iterable[str]) -> dict[str, str]:
    """Compress the logs of all services in one call.

    They share a thread because starting a thread costs more than scanning a directory.
    """
    return {name: compress_directory(root.service(name) / "logs") for name in services}


async def compress_periodically(host: HostPort) -> None:
    """Compress the logs of this host's services periodically, until cancelled."""
    reported: dict[str, str] = {}
    while True:
        await asyncio.sleep(SCAN_INTERVAL_S * (0.5 + host.random_source.random()))
        names = list(host.services)
        try:
            errors = await run_in_thread(partial(_compress_all, host.root, names), name="pack")
        except (SteadError, OSError) as error:
            errors = dict.fromkeys(names, f"cannot compress the logs: {error}")
        for name, message in errors.items():
            if message and reported.get(name) != message:
                host.journal.write("service", name, message, level="warning")
        reported = errors
