"""Copy a service's output from a named pipe to a log file.

The service keeps the pipe open for both reading and writing. If the holder dies, the service
therefore gets no SIGPIPE and the buffered output survives until the next holder opens the pipe by
name.

Output is written as it arrives, with a UTC timestamp before each line. Partial lines are not
buffered, so a killed holder loses at most the data of one read. The file is never fsynced, because
a log is not worth blocking the holder. It is rotated by size and at midnight UTC (see
`log_rotation.py`).

Output is dropped if the write fails, if it would use the reserved disk space, or if it exceeds the
rate limit. The amount dropped is logged once writing is possible again.
"""

from __future__ import annotations

import errno
import fcntl
import os
import re
import stat
import time
from contextlib import suppress
from typing import Final

from steadlib.limits import (
    HOLDER_SERVICES_MAX,
    KIB,
    LOG_KEEP,
    LOG_LINE_MAX,
    LOG_PIPE_SIZE,
    LOG_RATE,
    MIB,
)
from steadlib.linux import procfs
from supervisor.holder import log_rotation

# The size at which a log is rotated, chosen so that an editor can still open the file.
LOG_FILE_MAX: Final = 10 * MIB
# The number of bytes by which a service may exceed its rate limit, for example to print its
# configuration at startup or a thread dump.
LOG_BURST: Final = 64 * MIB
# The minimum number of bytes that a line counts towards the rate limit, which is the length of its
# timestamp. Very short lines would otherwise occupy the disk and the holder without reaching it.
LOG_LINE_COST: Final = len("2026-01-31T23:59:59.123Z ")
LOG_READ_SIZE: Final = 64 * KIB  # The size of one read, which is the usual capacity of a pipe.
# The number of bytes read from one service before moving on to the others.
LOG_DRAIN_MAX: Final = 256 * KIB
# The holder also opens the pipe for writing, so that it never sees EOF when the service closes its
# end.
PIPE_FLAGS = os.O_RDWR | os.O_NONBLOCK | os.O_CLOEXEC
PAGE_SIZE = os.sysconf("SC_PAGE_SIZE")
DEFAULT_PIPE_SIZE = 64 * KIB  # The kernel's default capacity for a new pipe.
# The value assumed if /proc/sys/fs/pipe-user-pages-soft is unreadable.
DEFAULT_PIPE_LIMIT_PAGES = 16_384
# The disk space that logs leave free so that specs, configuration and records can still be written.
# At most 1/16 of the disk is reserved.
DISK_RESERVE = 16 * MIB
NO_SPACE_MESSAGE = (
    "No space left for logs: the remaining disk space is reserved for configuration and state"
)
# The spare disk space required to resume logging after output was dropped. This margin prevents
# single lines from alternating with "dropped" notices.
RESUME_MARGIN = 256 * KIB
# CAP_SYS_ADMIN and CAP_SYS_RESOURCE, which lift the limit on pipe memory.
PIPE_LIMIT_CAPABILITIES = 1 << 21 | 1 << 24
DATE_LENGTH = len("2026-01-31")  # The length of the date with which a log line starts.
NEWLINE = ord("\n")


def prefix_lines(
    data: bytes, column: int, prefix: bytes, *, width: int = LOG_LINE_MAX
) -> tuple[bytes, int]:
    """Insert `prefix` at the start of each line and wrap lines at `width`.

    `column` is the position in the current line before `data`. Return the text and the new column.
    """
    if not data:
        return b"", column
    # Split only at newlines, because progress bars use carriage returns within a line. The padding
    # stands for the part of the first line that has already been written.
    lines = (bytes(column) + data).removesuffix(b"\n").split(b"\n")
    # A loop over very short lines would be slower than the rate limit, which would never apply.
    if max(map(len, lines)) > width:
        lines = [line[at : at + width] for line in lines for at in range(0, len(line) or 1, width)]
    text = (b"" if column else prefix) + (b"\n" + prefix).join(lines)[column:]
    return (text + b"\n", 0) if data.endswith(b"\n") else (text, len(lines[-1]))


def format_timestamp(now: float) -> bytes:
    """Format a Unix time as a UTC log prefix such as `2026-01-31T23:59:59.123Z `."""
    date_and_time = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(now))
    milliseconds = int(now * 1000) % 1000
    return f"{date_and_time}.{milliseconds:03d}Z ".encode()


def pipe_size(used_bytes: int, limit_bytes: int | None) -> int:
    """Choose the capacity in bytes for a new log pipe.

    `used_bytes` is the total capacity of the existing log pipes. `limit_bytes` is the user's limit
    for all pipes, or None if there is no limit.

    The first pipes are large. Later ones shrink to a size that leaves room for HOLDER_SERVICES_MAX
    pipes. The total stays below `limit_bytes`, because above it the kernel gives all of the user's
    new pipes a tiny capacity.
    """
    if limit_bytes is None:
        return LOG_PIPE_SIZE
    budget = limit_bytes // 2  # Leave the other half for the user's other pipes.
    minimum = min(DEFAULT_PIPE_SIZE, budget // HOLDER_SERVICES_MAX)
    preferred = min(LOG_PIPE_SIZE, (budget - used_bytes) // 16)  # Take a sixteenth of what remains.
    return _round_down_to_power_of_two(max(minimum, preferred, PAGE_SIZE))


def _round_down_to_power_of_two(number: int) -> int:
    """Round down to a power of two, because the kernel uses only such pipe sizes."""
    return 1 << (number.bit_length() - 1)


def allowed_in_pipes() -> int | None:
    """Return the user's soft limit on total pipe capacity in bytes, or None if unlimited.

    Above this limit, the kernel gives new pipes a tiny capacity. See pipe(7).
    """
    # The effective capabilities are in a line such as "CapEff: 000001ffffffffff".
    capabilities = re.search(
        rb"^CapEff:\s*([0-9a-f]+)$", procfs.read_proc_file("/proc/self/status"), re.MULTILINE
    )
    # The capabilities count only in the initial user namespace.
    is_initial_namespace = procfs.read_proc_file("/proc/self/uid_map").split() == [
        b"0",
        b"0",
        b"4294967295",
    ]
    if capabilities and is_initial_namespace and int(capabilities[1], 16) & PIPE_LIMIT_CAPABILITIES:
        return None
    pages = procfs.read_proc_file("/proc/sys/fs/pipe-user-pages-soft").strip()
    if not pages.isdigit():
        return DEFAULT_PIPE_LIMIT_PAGES * PAGE_SIZE
    limit = int(pages) * PAGE_SIZE
    return limit if limit > 0 else None  # The kernel uses 0 for "no limit".


def get_spare_disk_space(fd: int, *, reserve: int = DISK_RESERVE) -> int:
    """Return how many more bytes logs may use on the file system of an open file.

    The result is negative if the free space is below the reserve. Raise OSError if the file system
    cannot be queried.
    """
    disk = os.fstatvfs(fd)
    if not disk.f_blocks:  # The file system does not report its size.
        return reserve
    # With the default reserve, at most 1/16 of the disk is reserved. The cap scales with `reserve`.
    max_reserved_blocks = disk.f_blocks * reserve // DISK_RESERVE // 16
    reserved_blocks = min(reserve // disk.f_frsize, max_reserved_blocks)
    return (disk.f_bavail - reserved_blocks) * disk.f_frsize


def make_pipe(log: str, uid: int | None, gid: int | None) -> str:
    """Create the named pipe for a log file if necessary, and return its path.

    The pipe is owned by the given user so that the service can reopen it as /dev/stdout. Raise
    OSError on failure.
    """
    path = f"{log}.fifo"
    # Importing pathlib costs memory.
    os.makedirs(os.path.dirname(log), mode=0o755, exist_ok=True)  # noqa: PTH103,PTH120
    try:
        if not stat.S_ISFIFO(os.lstat(path).st_mode):
            os.unlink(path)  # noqa: PTH108
            os.mkfifo(path, 0o600)
    except FileNotFoundError:
        os.mkfifo(path, 0o600)
    if os.geteuid() == 0 and uid is not None:
        os.chown(path, uid, -1 if gid is None else gid, follow_symlinks=False)
    return path


class LogPipe:
    """The read end of a service's output pipe, together with its log file."""

    def __init__(
        self,
        log: str,
        pid: int | None = None,
        *,
        rate: int = LOG_RATE,
        keep: int = LOG_KEEP,
        pipe: int | None = None,
        size: int = LOG_PIPE_SIZE,
    ) -> None:
        """Open the log's named pipe, or raise OSError.

        If the pipe has been unlinked, it is opened through the stdout of the process `pid`. Pass
        `pipe` to use a descriptor that is already open.

        `rate` is the limit in bytes per second, or 0 for no limit. `keep` is the maximum total size
        in bytes of the log and its rotated files. `size` is the capacity to request for a new pipe,
        and `self.capacity` is the actual capacity.
        """
        self.log_path = log
        self._rate_limit = LogRateLimit(rate, time.monotonic())
        self._max_file_size = min(LOG_FILE_MAX, keep // 4)  # The maximum size of one file in bytes.
        self._max_rotated_bytes = keep - self._max_file_size
        self._pipe_fd = _open_pipe(log, pid) if pipe is None else pipe
        if not stat.S_ISFIFO(os.fstat(self._pipe_fd).st_mode):
            os.close(self._pipe_fd)
            raise FileExistsError(errno.EEXIST, "not a named pipe", f"{log}.fifo")
        is_new_pipe = pid is None and pipe is None
        if is_new_pipe:
            with suppress(OSError):  # This fails if the user has reached the limit on pipe memory.
                fcntl.fcntl(self._pipe_fd, fcntl.F_SETPIPE_SZ, size)
        self.capacity = fcntl.fcntl(self._pipe_fd, fcntl.F_GETPIPE_SZ)
        self._file_fd = -1  # The descriptor of the log file, or -1 if it is not open.
        self._file_size = 0
        self._day = b""  # The date of the file's first line.
        self._column = 0  # The position in the current line, which is 0 at the start of a line.
        self._dropped_lines = 0
        self._dropped_bytes = 0
        self._drop_reason = ""
        # The number of bytes that may be written before free space is checked again.
        self._bytes_until_disk_check = 0

    def fileno(self) -> int:
        return self._pipe_fd

    def drain(self, limit: int = LOG_DRAIN_MAX) -> bool:
        """Copy up to roughly `limit` bytes from the pipe to the log file.

        Return True if the service exceeds its rate limit, in which case the caller should briefly
        pause reading. Disk errors are never raised.
        """
        bytes_read = 0
        # Throttled output is only discarded, which is cheap, so a whole pipe can be read at once.
        while bytes_read < (LOG_PIPE_SIZE if self._rate_limit.is_throttled else limit):
            try:
                data = os.read(self._pipe_fd, LOG_READ_SIZE)
            except BlockingIOError:
                return self._rate_limit.is_throttled
            bytes_read += len(data)
            was_throttled = self._rate_limit.is_throttled
            cost = max(len(data), data.count(b"\n") * LOG_LINE_COST)
            if self._rate_limit.consume(cost, time.monotonic()):
                self._write(data)
                continue
            if not was_throttled:
                self._write_notice(
                    (
                        f"stead: log rate limit of {self._rate_limit.rate} bytes per second "
                        "exceeded: dropping output until the rate falls"
                    ).encode()
                )
            self._drop(data, "rate limit exceeded")
        return self._rate_limit.is_throttled

    def flush_for_handover(self) -> int:
        """Flush the pipe to the log and return its descriptor, to be passed across exec."""
        self.drain(LOG_PIPE_SIZE)
        self._write_notice()
        return self._pipe_fd

    def close(self) -> None:
        self._write_notice()
        os.close(self._pipe_fd)
        if self._file_fd >= 0:
            os.close(self._file_fd)

    def _write(self, data: bytes) -> None:
        """Append output to the log with timestamps, or count it as dropped if that fails."""
        prefix = _current_timestamp()
        try:
            self._open()
            if self._dropped_bytes:
                self._require_disk_space(RESUME_MARGIN)
                self._write_dropped_notice(prefix)
            text, column = prefix_lines(data, self._column, prefix)
            self._require_disk_space(len(text))
            is_full = self._file_size + len(text) > self._max_file_size
            is_new_day = self._day < prefix[:DATE_LENGTH]
            if self._file_size and (is_full or is_new_day):
                self._rotate()
            self._append(text)
            self._column = column
        except OSError as error:
            self._drop(data, error.strerror or str(error))

    def _drop(self, data: bytes, reason: str) -> None:
        self._dropped_lines += data.count(b"\n")
        self._dropped_bytes += len(data)
        self._drop_reason = reason

    def _write_notice(self, text: bytes = b"") -> None:
        """Log any pending notice about dropped output and then `text`, ignoring disk errors."""
        prefix = _current_timestamp()
        with suppress(OSError):
            if self._dropped_bytes or text:
                self._open()
            if self._dropped_bytes:
                self._write_dropped_notice(prefix)
            if text:
                self._require_disk_space(len(text))
                self._append((b"\n" if self._column else b"") + prefix + text + b"\n")
                self._column = 0

    def _write_dropped_notice(self, prefix: bytes) -> None:
        note = (
            f"stead: {self._dropped_lines} lines ({self._dropped_bytes} bytes) dropped: "
            f"{self._drop_reason}\n"
        ).encode()
        self._append((b"\n" if self._column else b"") + prefix + note)
        self._column = self._dropped_lines = self._dropped_bytes = 0

    def _require_disk_space(self, size: int) -> None:
        """Raise OSError if writing `size` bytes would use the reserved disk space.

        Free space is rechecked often enough that all services together cannot use it up between
        checks.
        """
        self._bytes_until_disk_check -= size
        if self._bytes_until_disk_check < 0:
            spare_bytes = get_spare_disk_space(self._file_fd) - size
            # Check again after a quarter of this service's share of the spare space is used.
            self._bytes_until_disk_check = spare_bytes // (4 * HOLDER_SERVICES_MAX)
            if self._bytes_until_disk_check < 0:
                raise OSError(errno.ENOSPC, NO_SPACE_MESSAGE)

    def _append(self, text: bytes) -> None:
        rest = memoryview(text)
        while rest:
            written = os.write(self._file_fd, rest)
            self._file_size += written
            # Track the column so that the next line starts cleanly if the rest of this write fails.
            self._column = 0 if rest[written - 1] == NEWLINE else 1
            rest = rest[written:]

    def _open(self) -> None:
        """Open the log file unless it is already open and still at its path."""
        if self._file_fd >= 0:
            if self._is_in_place():
                return
            # The file was deleted or moved (by logrotate, for example), so readers would not see
            # new lines.
            os.close(self._file_fd)
            self._file_fd, self._column = -1, 0
        flags = os.O_RDWR | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW | os.O_NONBLOCK
        fd = os.open(self.log_path, flags, 0o640)
        file_stat = os.fstat(fd)
        if not stat.S_ISREG(file_stat.st_mode):
            os.close(fd)
            raise FileExistsError(errno.EEXIST, "not a regular file", self.log_path)
        self._file_fd, self._file_size = fd, file_stat.st_size
        self._day = os.pread(fd, DATE_LENGTH, 0) or _current_timestamp()[:DATE_LENGTH]
        if file_stat.st_size and os.pread(fd, 1, file_stat.st_size - 1) != b"\n":
            # A previous holder was killed in the middle of a line. New output continues that line.
            self._column = 1

    def _is_in_place(self) -> bool:
        """Return whether the log's path still refers to the open file."""
        try:
            return os.path.samestat(os.fstat(self._file_fd), os.lstat(self.log_path))
        except FileNotFoundError:
            return False

    def _rotate(self) -> None:
        log_rotation.rotate(self.log_path, self._max_rotated_bytes)
        os.close(self._file_fd)
        self._file_fd = -1
        self._open()


def _open_pipe(log: str, pid: int | None) -> int:
    try:
        return os.open(f"{log}.fifo", PIPE_FLAGS | os.O_NOFOLLOW)
    except FileNotFoundError:
        if pid is None:
            raise
        return os.open(f"/proc/{pid}/fd/1", PIPE_FLAGS)


def _current_timestamp() -> bytes:
    return format_timestamp(time.time())  # noqa: TID251  Logs need wall-clock time.


class LogRateLimit:
    """A token bucket that refills at `rate` bytes per second and holds up to `burst` bytes.

    A rate of 0 disables the limit. Once empty, the bucket rejects all output until it has refilled
    for one second. A flood therefore causes one gap per second instead of a gap after every line.
    The read that ends a gap may overdraw the bucket, which lengthens the next gap at low rates. The
    debt is limited to one read, so that very short lines do not lengthen the gap any further.
    """

    def __init__(self, rate: int, now: float, burst: int = LOG_BURST) -> None:
        self.rate = rate
        self.is_throttled = False
        self._burst = max(burst, rate)
        self._tokens = float(self._burst)
        self._refilled_at = now

    def consume(self, size: int, now: float) -> bool:
        """Consume `size` bytes if the limit allows it, and return whether it did."""
        if self.rate == 0:
            return True
        self._tokens = min(
            self._burst, self._tokens + max(0.0, now - self._refilled_at) * self.rate
        )
        self._refilled_at = now
        required_tokens = self.rate if self.is_throttled else size
        self.is_throttled = self._tokens < required_tokens
        if not self.is_throttled:
            self._tokens = max(self._tokens - size, -LOG_READ_SIZE)
        return not self.is_throttled
