"""Read a log while it is being written, rotated and compressed.

Callers can read the last lines or a time range, or follow new output. Reads are bounded in size and
never delay the writer. The rotated files, compressed or not, form one continuous log with the
current file. A file that disappears during a read was the oldest one, so this is not an error.

See `holder/log_rotation.py` for the file names, `line.py` for formatting and `compress.py` for
compression.
"""

from __future__ import annotations

import itertools
import os
import zlib
from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import suppress
from gzip import BadGzipFile, GzipFile
from io import BufferedReader
from pathlib import Path
from typing import Final

from steadlib.limits import COPY_CHUNK_SIZE, LOG_LINE_MAX, LOG_QUOTE_LINES, LOG_TAIL_BYTES
from supervisor.base import clock
from supervisor.holder.log_rotation import COMPRESSED_SUFFIX, list_rotated_files
from supervisor.holder.log_writer import format_timestamp

FAILED_LOG_NAME: Final = "failed"  # The name of the log of the last failed start.
FOLLOW_POLL_S = 0.25  # The polling interval while following a log.
# The maximum number of bytes read as one line. The holder splits lines before they get this long,
# but a file written by another program may have no line breaks.
LINE_MAX_BYTES: Final = 4 * LOG_LINE_MAX

LogFile = BufferedReader | GzipFile


def list_rotated_paths(path: Path, *, after: int = 0) -> list[Path]:
    """Return one path for each rotation number above `after`, oldest first."""
    numbered: list[tuple[int, str]] = []
    with suppress(FileNotFoundError):
        numbered = list_rotated_files(str(path))
    # A number can have both a plain and a compressed file.
    name_by_number = {number: name for number, name in numbered if number > after}
    return [Path(name) for name in name_by_number.values()]


def find_last_rotation(path: Path) -> int:
    """Return the highest rotation number, or 0 if there are no rotated files."""
    with suppress(FileNotFoundError):
        return max((number for number, _ in list_rotated_files(str(path))), default=0)
    return 0


def open_log_file(path: Path) -> LogFile:
    """Open a plain or compressed log file.

    If the file has just been compressed, open the compressed version instead.
    """
    if path.suffix != COMPRESSED_SUFFIX:
        with suppress(FileNotFoundError):
            return path.open("rb")
        path = path.with_name(path.name + COMPRESSED_SUFFIX)
    return GzipFile(path, "rb")


def open_numbered(path: Path, number: int) -> tuple[LogFile | None, int]:
    """Open the file with the given rotation number and return (file, number).

    If that file has been removed as the oldest, open the next one that exists.
    """
    while True:
        for part in list_rotated_paths(path, after=number - 1):
            with suppress(FileNotFoundError):
                part_file = open_log_file(part)
                part_number = part.name.removesuffix(COMPRESSED_SUFFIX).rpartition(".")[2]
                return part_file, int(part_number)
        file, current_number = open_current(path)
        if current_number <= number:
            return file, current_number
        if file is not None:  # The log was rotated after the directory was listed, so try again.
            file.close()


def open_current(path: Path) -> tuple[LogFile | None, int]:
    """Open the current log file and return it with its future rotation number.

    The file is None if it does not exist.
    """
    while True:
        file = None
        last_number = find_last_rotation(path)
        with suppress(FileNotFoundError):
            file = path.open("rb")
        if file is None or find_last_rotation(path) == last_number:
            return file, last_number + 1
        file.close()


def read_lines(part: LogFile, *, end: int | None = None) -> Iterator[bytes]:
    """Yield the lines of one file up to the offset `end`.

    A corrupt compressed file is read up to the point of damage, followed by a notice.
    """
    with part:
        try:
            while line := part.readline(
                LINE_MAX_BYTES if end is None else min(LINE_MAX_BYTES, end - part.tell())
            ):
                yield line
        except EOFError, zlib.error, BadGzipFile:
            yield b"stead: the rest of this packed log is damaged\n"


def iter_all_lines(
    path: Path, *, since_s: float = 0.0, follower: LogFollower | None = None
) -> Iterator[bytes]:
    """Yield all existing lines of a log, oldest first, holding only one in memory.

    Files last modified before the Unix time `since_s` are skipped. Concurrent rotation, compression
    or removal never repeats a line or skips one that still exists.

    To follow the log afterwards, create a `LogFollower` first and pass it in. It continues after
    the last line yielded here.
    """
    if follower is None:
        last_number = find_last_rotation(path) + 1
        end = None
    else:
        last_number = follower.rotation_number
        end = follower.position
    number = 1
    partial_line = b""  # The start of a line that a rotation split in two.
    while number <= last_number:
        file, file_number = open_numbered(path, number)
        if file is None:
            break
        with file:
            # Stop at a file beyond the last one, or if the numbering has restarted.
            if not number <= file_number <= last_number:
                break
            # The file with the rest of the line has been removed, so yield the start on its own.
            if partial_line and file_number != number:
                yield partial_line
                partial_line = b""
            number = file_number + 1
            if os.fstat(file.fileno()).st_mtime < since_s:
                continue
            for line in read_lines(file, end=end if file_number == last_number else None):
                joined = partial_line + line
                partial_line = b""
                if joined.endswith(b"\n") or len(line) == LINE_MAX_BYTES:
                    yield joined
                else:
                    partial_line = joined
    if partial_line:
        yield partial_line


def last_lines(path: Path, lines: int, follower: LogFollower | None = None) -> list[bytes]:
    """Return the last lines of a log, reading rotated files if the current one is short.

    If a `LogFollower` is given, it continues after the returned lines.
    """
    result = follower.tail(lines) if follower is not None else tail(path, lines)
    for part in reversed(list_rotated_paths(path)):
        if len(result) >= lines:
            break
        with suppress(FileNotFoundError):
            older_lines = list(deque(read_lines(open_log_file(part)), maxlen=lines + 1))
            result = _join_lines(older_lines, result)[-lines:]
    return result


def read_last_output(
    path: Path, lines: int = LOG_QUOTE_LINES, *, since_s: float = 0.0
) -> list[str]:
    """Return the last lines of a log, without timestamps, for quoting in a message.

    Return an empty list if the log is missing or unreadable. Output from before the Unix time
    `since_s` is omitted, because it belongs to an earlier process.
    """
    try:
        with path.open("rb") as file:
            size = file.seek(0, os.SEEK_END)
            file.seek(max(0, size - LOG_TAIL_BYTES))
            data = file.read(LOG_TAIL_BYTES)
    except OSError:
        return []
    complete_data = data if size <= LOG_TAIL_BYTES else data.partition(b"\n")[2]
    raw_lines = complete_data.split(b"\n")
    if since_s:
        start_stamp = format_timestamp(since_s)[:TIMESTAMP_LENGTH]
        latest_stamp = format_timestamp(clock.latest_plausible_time())[:TIMESTAMP_LENGTH]

        def is_from_this_process(line: bytes) -> bool:
            return has_timestamp(line) and start_stamp <= line[:TIMESTAMP_LENGTH] <= latest_stamp

        raw_lines = list(
            itertools.dropwhile(lambda line: not is_from_this_process(line), raw_lines)
        )
    texts = [strip_timestamp(line).decode(errors="replace").rstrip() for line in raw_lines]
    # Skip blank lines and markers such as the ^^^^ in tracebacks.
    meaningful = [text.strip() for text in texts if any(map(str.isalnum, text))]
    return [*meaningful, *find_gunicorn_boot_error(texts)][-lines:]


def find_gunicorn_boot_error(texts: Sequence[str]) -> list[str]:
    """Return the exception that kept gunicorn's workers from booting, as a list.

    The last lines of gunicorn's output report only that a worker failed, not why.
    """
    if not any("Worker failed to boot" in text for text in texts[-LOG_QUOTE_LINES * 8 :]):
        return []
    start = max(
        (index for index, text in enumerate(texts) if "Exception in worker process" in text),
        default=len(texts),
    )
    traceback_lines = itertools.dropwhile(
        lambda text: not text.startswith("Traceback"), texts[start:]
    )
    # The exception is the first unindented line after the line `Traceback (most recent call last)`.
    for text in itertools.islice(traceback_lines, 1, None):
        if text and not text[0].isspace():
            return [text]
    return []


def strip_timestamp(line: bytes) -> bytes:
    """Strip the timestamp from a line."""
    return line[TIMESTAMP_LENGTH + 1 :] if has_timestamp(line) else line


TIMESTAMP_LENGTH = len("2026-01-31T23:59:59.123Z")


def has_timestamp(line: bytes) -> bool:
    """Return whether a line starts with a timestamp such as `2026-01-31T23:59:59.123Z `."""
    return (
        line[TIMESTAMP_LENGTH - 1 : TIMESTAMP_LENGTH + 1] == b"Z "
        and line[10:11] == b"T"
        and line[:4].isdigit()
        and line[19:20] == b"."
    )


def _join_lines(older: list[bytes], newer: list[bytes]) -> list[bytes]:
    """Concatenate the lines of two files, rejoining a line that rotation split."""
    if older and newer and not older[-1].endswith(b"\n"):
        return [*older[:-1], older[-1] + newer[0], *newer[1:]]
    return older + newer


def tail(path: Path, lines: int) -> list[bytes]:
    """Return the last lines of an uncompressed file by reading backwards from its end.

    Return an empty list if the file does not exist.
    """
    with suppress(FileNotFoundError), path.open("rb") as file:
        return _tail(file, file.seek(0, os.SEEK_END), lines)
    return []


def _tail(file: LogFile, end: int, line_count: int) -> list[bytes]:
    position, newline_count = end, 0
    if line_count <= 0:
        return []
    chunks: deque[bytes] = deque()
    while position > 0 and newline_count <= line_count:
        size = min(COPY_CHUNK_SIZE, position)
        position -= size
        file.seek(position)
        block = file.read(size)
        newline_count += block.count(b"\n")
        chunks.appendleft(block)
    blocks = b"".join(chunks).split(b"\n")
    tail_lines = [block + b"\n" for block in blocks[:-1]]
    if blocks[-1]:  # The last line has no newline yet.
        tail_lines.append(blocks[-1])
    return tail_lines[-line_count:]


class LogFollower:
    """A non-blocking reader that follows a log across rotations, like `tail -F`."""

    def __init__(self, path: Path, *, position: int = 0, number: int | None = None) -> None:
        """Start at the end of the current file or, if `number` is given, at `position`.

        `number` is the rotation number that the file has or will get. If that file no longer
        exists, start at the beginning of the next one.
        """
        self.path = path
        self._file: LogFile | None = None
        self.rotation_number = 1  # The rotation number that the open file has or will get.
        if number is None:
            if (file := self._open_current()) is not None:
                file.seek(0, os.SEEK_END)
            return
        self.rotation_number = number
        if (file := self._open_numbered()) is not None and self.rotation_number == number:
            file.seek(position)

    @property
    def position(self) -> int:
        return self._file.tell() if self._file is not None else 0

    def tail(self, lines: int) -> list[bytes]:
        """Return the lines of the current file that directly precede the read position."""
        if self._file is None:
            return []
        end = self._file.tell()
        tail_lines = _tail(self._file, end, lines)
        self._file.seek(end)
        return tail_lines

    def read(self, size: int = COPY_CHUNK_SIZE) -> bytes:
        """Return the next bytes, or b"" if there is no new data."""
        while True:
            file = self._file or self._open_numbered()
            if file is None:
                return b""
            # If the file is corrupt, continue with the next one.
            with suppress(EOFError, zlib.error, BadGzipFile):
                if block := file.read(size):
                    return block
            if not self._is_exhausted(file):
                return b""
            with suppress(EOFError, zlib.error, BadGzipFile):
                # Data may have been written between the first read and the rotation.
                if block := file.read(size):
                    return block
            self._open_next()

    def close(self) -> None:
        if self._file is not None:
            self._file.close()
            self._file = None

    def _is_exhausted(self, file: LogFile) -> bool:
        """Return whether the open file will receive no more data."""
        if isinstance(file, GzipFile):
            return True
        open_stat = os.fstat(file.fileno())
        try:
            path_stat = self.path.stat()
        except FileNotFoundError:
            return find_last_rotation(self.path) >= self.rotation_number
        if (path_stat.st_ino, path_stat.st_dev) != (open_stat.st_ino, open_stat.st_dev):
            return True
        if path_stat.st_size < file.tell():  # The file was truncated in place.
            file.seek(0)
        return False

    def _open_next(self) -> None:
        """Move on to the next file. The numbering restarts if all files were deleted."""
        self.close()
        latest = find_last_rotation(self.path)
        self.rotation_number = (
            self.rotation_number + 1 if latest >= self.rotation_number else latest + 1
        )
        self._open_numbered()

    def _open_numbered(self) -> LogFile | None:
        self._file, self.rotation_number = open_numbered(self.path, self.rotation_number)
        return self._file

    def _open_current(self) -> LogFile | None:
        self._file, self.rotation_number = open_current(self.path)
        return self._file
