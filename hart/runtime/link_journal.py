"""Record the hard-linked files whose owner is being changed.

An overlay copies only the changed link to its upper layer. Without the journal, the other links
would then seem to belong to a file that has a link outside the service directory.

Each line is UID:INODE:LINKS:CTIME. It stops matching once the file itself changes. It omits the
device, whose number can differ after a reboot.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from steadlib.files import fsync_dir, write_atomic

JOURNAL_FILE: Final = ".owner-links"


class LinkJournal:
    """The files whose links were all found in one service directory."""

    def __init__(self, service_dir: Path) -> None:
        self._path = service_dir / JOURNAL_FILE
        self._lines: set[bytes] = set()
        self._synced_count = 0  # The number of lines that are known to be on disk.
        with suppress(FileNotFoundError):
            self._lines = set(re.findall(rb"\d+:\d+:\d+:\d+", self._path.read_bytes()))

    def __contains__(self, file_stat: os.stat_result) -> bool:
        return _format_line(file_stat) in self._lines

    def add(self, file_stat: os.stat_result) -> None:
        """Record a file just before its first link is changed."""
        line = _format_line(file_stat)
        with self._path.open("ab") as file:
            file.write(b"\n" + line)  # A full disk may have cut the previous line short.
        self._lines.add(line)

    def sync(self) -> None:
        """Write the journal to disk, unless it has not grown since the last call."""
        if self._synced_count == len(self._lines):
            return
        with self._path.open("ab") as file:
            os.fsync(file.fileno())
        if not self._synced_count:
            fsync_dir(self._path.parent)
        self._synced_count = len(self._lines)

    def remove_users(self, is_finished: Callable[[int], bool]) -> None:
        """Forget the files of the UIDs that a complete change has replaced.

        Other lines remain after a rollback, which does not visit the links that never changed.
        """
        self._lines = {line for line in self._lines if not is_finished(int(line.split(b":")[0]))}
        if self._lines:
            write_atomic(self._path, b"\n".join(sorted(self._lines)))
        else:
            self._path.unlink(missing_ok=True)


def _format_line(file_stat: os.stat_result) -> bytes:
    fields = (file_stat.st_uid, file_stat.st_ino, file_stat.st_nlink, file_stat.st_ctime_ns)
    return b"%d:%d:%d:%d" % fields
