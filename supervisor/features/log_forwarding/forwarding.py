"""Read the logs of a host's services line by line on behalf of a log forwarder.

The read position in each log file is saved on disk. No lines are lost while the supervisor or the
receiver is down, as long as the log still contains them. The position is saved only after the
receiver has accepted the preceding lines, so some lines are forwarded twice if the supervisor is
killed.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec import Struct

from hart.runtime.processes import SECOND_RUN_LOG, get_log_name
from steadlib.errors import SteadError
from steadlib.files import make_dirs, write_atomic
from steadlib.limits import LOG_LINE_MAX
from supervisor.service.logs.line import LineSplitter
from supervisor.service.logs.reader import LogFollower, find_last_rotation

if TYPE_CHECKING:
    from supervisor.service.host_interfaces import HostPort


class ServiceLog(Struct, frozen=True):
    """The log of one process of a service.

    `process` is empty for the main process. `is_second_instance` marks the alternate log, which is
    used by an instance that starts alongside another one.
    """

    service: str
    group: str
    process: str
    path: Path
    is_second_instance: bool = False

    @property
    def key(self) -> str:
        """A key that is unique among all logs."""
        return f"{self.name}._2" if self.is_second_instance else self.name

    @property
    def name(self) -> str:
        return f"{self.service}.{self.process}" if self.process else self.service


def list_service_logs(host: HostPort) -> Iterator[ServiceLog]:
    """Yield the logs of all services on a host."""
    for name, service in host.services.items():
        for process in ("", *service.processes):
            path = host.root.service(name) / "logs" / f"{get_log_name(process)}.log"
            yield ServiceLog(name, str(service.spec.service_group), process, path)
        second_path = host.root.service(name) / "logs" / f"{SECOND_RUN_LOG}.log"
        yield ServiceLog(
            name, str(service.spec.service_group), "", second_path, is_second_instance=True
        )


class Tail(Struct):
    """The read state of one log, including the lines that have not been accepted yet."""

    follower: LogFollower
    splitter: LineSplitter
    pending: list[bytes]
    saved_position: tuple[int, int]  # The rotation number and the offset that were last saved.


class ForwardedLogs:
    """The logs being forwarded, keyed by name.

    Their read positions are saved in `directory`. `read_size` is the number of bytes to read at a
    time.
    """

    def __init__(self, directory: Path, *, read_size: int) -> None:
        self._directory, self._block = directory, read_size
        self._tails: dict[str, Tail] = {}
        self.is_scanned = False  # Whether the initial scan is complete.

    def finish_initial_scan(self) -> None:
        """Mark the initial scan as complete, so that any log seen later counts as new."""
        self.is_scanned = True

    def prepare(self) -> None:
        make_dirs(self._directory, mode=0o700)

    def keep_only(self, names: Collection[str]) -> None:
        for name in [*self._tails]:
            if name not in names:
                self._tails.pop(name).follower.close()

    def read_pending(self, name: str, log: Path) -> list[bytes]:
        """Return the next lines of a log, repeating them until they are accepted.

        Raise OSError if the log or its directory does not exist yet.
        """
        tail = self._tails.get(name) or self._open_tail(name, log)
        if not tail.pending:
            tail.pending = tail.splitter.feed(tail.follower.read(self._block))
        return tail.pending

    def mark_accepted(self, name: str, count: int) -> None:
        """Mark the first `count` pending lines as accepted by the receiver."""
        tail = self._tails[name]
        del tail.pending[:count]
        # The buffered start of an incomplete line must be read again after a restart.
        offset = max(0, tail.follower.position - tail.splitter.buffered_bytes)
        position = (tail.follower.rotation_number, offset)
        if not tail.pending and position != tail.saved_position:
            tail.saved_position = position
            with suppress(SteadError, OSError):
                write_atomic(
                    self._directory / f"{name}.json", json.dumps(position).encode(), mode=0o600
                )

    def close(self) -> None:
        self.keep_only(())

    def _open_tail(self, name: str, log: Path) -> Tail:
        """Start following a log at the position that the previous supervisor saved.

        Without a saved position, start at the end of an existing log or at the beginning of a new
        one.
        """
        try:
            number, position = json.loads((self._directory / f"{name}.json").read_bytes())
            follower = LogFollower(log, position=int(position), number=int(number))
        except OSError, ValueError, TypeError:
            # The first file of a log has the rotation number 1.
            if self.is_scanned and not find_last_rotation(log):
                follower = LogFollower(log, position=0, number=1)
            else:
                follower = LogFollower(log)
        # The impossible position (-1, -1) ensures that the first real one is saved.
        tail = Tail(follower, LineSplitter(2 * LOG_LINE_MAX), pending=[], saved_position=(-1, -1))
        self._tails[name] = tail
        return tail
