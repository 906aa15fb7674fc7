"""The append-only files of the journal and of the event list."""

import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from steadlib.errors import NotFoundError
from steadlib.files import open_regular


class RotatingFile(Struct, frozen=True):
    """A file of lines with mode 0600, which is renamed to `NAME.1` once it has `max_size` bytes."""

    path: Path
    max_size: int

    @property
    def rotated_path(self) -> Path:
        return self.path.with_name(f"{self.path.name}.1")

    def append(self, lines: bytes, *, sync: bool = False) -> None:
        """Append complete lines, or raise OSError."""
        with suppress(FileNotFoundError):
            if self.path.stat().st_size >= self.max_size:
                self.path.replace(self.rotated_path)
        fd = os.open(
            self.path, os.O_RDWR | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW, 0o600
        )
        with os.fdopen(fd, "ab") as file:
            size = os.fstat(fd).st_size
            if size and os.pread(fd, 1, size - 1) != b"\n":
                file.write(b"\n")  # A power failure or a full disk has truncated the last line.
            file.write(lines)
            if sync:
                file.flush()
                os.fsync(fd)

    def read(self, *, newest_first: bool = False) -> Iterator[bytes]:
        """Yield the lines of both files. Raise SteadError if a file exists but is unreadable."""
        step = -1 if newest_first else 1
        for path in (self.rotated_path, self.path)[::step]:
            with suppress(NotFoundError), open_regular(path) as file:
                yield from file.read(2 * self.max_size).splitlines()[::step]
