"""Report the processes that a command's stop had to kill, because their work may be lost.

The source is the supervisor's journal, which can still be read after the supervisor has stopped.
"""

from __future__ import annotations

import time
from collections.abc import Callable

from hart.root import Root
from stead.hosts.host import HostConnection
from stead.hosts.operations import ListKills
from steadlib.cli.console import warn
from steadlib.errors import ErrorCode, SteadError
from supervisor.base import clock
from supervisor.base.journal import history
from supervisor.base.journal.writer import Journal
from supervisor.model.settings import Settings
lazy from supervisor.holder.protocol import CauseCode


def read_kills(root: Root, within_s: float) -> list[str]:
    """Describe the kills on this machine during the last `within_s` seconds."""
    since = clock.format_timestamp(clock.wall() - within_s)
    entries, _ = history.parse(Journal(Settings(root=root).journal).lines(), restore=False)
    return [
        entry.message
        for entry in entries
        if entry.at >= since and entry.data.get("cause") == CauseCode.STOP_TIMED_OUT
    ]


class KillReport:
    """The kills since this object was created. `lines` has those that have been reported."""

    def __init__(self) -> None:
        self._began_at = time.monotonic()
        self.lines: list[str] = []

    def add(self, host_name: str, read: Callable[[float], list[str]]) -> None:
        """Warn about a host's kills. `read` gets a duration, because the clocks may differ."""
        for message in read(time.monotonic() - self._began_at):
            line = f"{host_name}: {message}"
            self.lines.append(line)
            warn(line)

    def add_host(self, host: HostConnection) -> None:
        try:
            self.add(host.shown_name, lambda within_s: host.call(ListKills(within_s)))
        except SteadError as error:
            if error.error_code != ErrorCode.UNKNOWN_COMMAND:  # Stead 0.5.0 records no kills.
                raise
