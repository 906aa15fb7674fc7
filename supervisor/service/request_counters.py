"""Read the response counters of the reverse proxies on this host, and keep their recent history.

Each proxy instance writes one file, whose name begins with its start time. See
model/traffic/responses.py for the format.
"""

from __future__ import annotations

import asyncio
import json
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from steadlib.errors import SteadError
from steadlib.files import read_optional
from steadlib.limits import MIB
from supervisor.base import clock
from supervisor.model.traffic.history import ResponseHistory
from supervisor.model.traffic.responses import (
    NO_RESPONSES,
    NO_SPLIT_RESPONSES,
    GroupCounters,
    SplitResponses,
    parse_group_counters,
)

REQUEST_COUNTERS_DIR: Final = "var/requests"  # Relative to the reverse proxy's service directory.
# The maximum number of counter files to read, which covers ten minutes of restarts.
COUNTER_FILES_MAX: Final = 32
COUNTER_FILE_SIZE_MAX: Final = 4 * MIB  # This is enough for thousands of groups.


def read_counter_files[T](
    directory: Path, parse: Callable[[object], T | None], earlier: Mapping[str, Mapping[str, T]]
) -> dict[str, Mapping[str, T]]:
    """Return the parsed entries by file name and service group. This function blocks.

    An unreadable file keeps its entries from `earlier`. Otherwise, it would look new when it became
    readable again, and its requests would be counted twice.
    """
    try:
        paths = sorted(path for path in directory.iterdir() if path.suffix == ".json")
    except OSError:
        return dict(earlier)
    files: dict[str, Mapping[str, T]] = {}
    for path in paths[-COUNTER_FILES_MAX:]:
        if path.name in earlier:
            files[path.name] = earlier[path.name]
        with suppress(SteadError, ValueError, RecursionError):
            groups = json.loads(read_optional(path, limit=COUNTER_FILE_SIZE_MAX) or b"")
            if isinstance(groups, dict):
                files[path.name] = {
                    name: entry
                    for name, raw_entry in groups.items()
                    if "." in name and name.isascii() and (entry := parse(raw_entry))
                }
    return files


class RequestCounters:
    """The responses that this host's reverse proxies have counted recently."""

    def __init__(self) -> None:
        # The last contents of the files, by directory, file name and group.
        self._files: dict[Path, dict[str, Mapping[str, GroupCounters]]] = {}
        self._histories: dict[str, ResponseHistory] = defaultdict(ResponseHistory)  # By group.
        self._lock = asyncio.Lock()
        self.has_proxy = False

    async def refresh(self, directories: Sequence[Path]) -> None:
        """Read the counter files in the directories of the proxies."""
        async with self._lock:
            self.has_proxy = bool(directories)
            for directory in directories:
                earlier = self._files.get(directory)
                self._files[directory] = files = await asyncio.to_thread(
                    read_counter_files, directory, parse_group_counters, earlier or {}
                )
                if earlier is not None:  # The first reading is only the starting point.
                    self._add_increase(files, earlier)

    def get_history(self, group: str) -> ResponseHistory:
        return self._histories[group]

    def get_split(self, group: str, split_id: str) -> SplitResponses:
        entries = (groups.get(group) for files in self._files.values() for groups in files.values())
        return sum(
            (entry.split for entry in entries if entry is not None and entry.split_id == split_id),
            NO_SPLIT_RESPONSES,
        )

    def _add_increase(
        self,
        files: Mapping[str, Mapping[str, GroupCounters]],
        earlier: Mapping[str, Mapping[str, GroupCounters]],
    ) -> None:
        for name, groups in files.items():
            for group, counters in groups.items():
                before = earlier.get(name, {}).get(group, GroupCounters(NO_RESPONSES))
                if counters.total != before.total:
                    self._histories[group].add(counters.total - before.total, clock.now())
