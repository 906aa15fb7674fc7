"""Store what this host remembers about each service's data, and read what other hosts publish.

`LocalData` is this host's record on disk, and a `DataReport` is the part that a host publishes as a
*fact* in the ring. A service's *name* here is its name in the fleet, or its whole group if no fleet
file declares it.
"""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from steadlib.errors import SteadError
from steadlib.messages import from_plain, to_plain
from supervisor.api.host import Host
from supervisor.fleet.core.data_reports import FACT_PREFIX, DataReport, LocalData
from supervisor.fleet.data_facts import read_published_reports
from supervisor.gossip.change_log import ChangeReader
from supervisor.gossip.records import checksummed_file

FILE_NAME: Final = "service-data"
NOTHING: Final = LocalData()


class DataRecords:
    def __init__(self, host: Host) -> None:
        self._host = host
        self._path = host.settings.ring_state_dir / FILE_NAME
        self._changes = ChangeReader[str]()
        self._reports: dict[str, dict[str, DataReport]] = {}
        self.own_reports: dict[str, DataReport] = {}
        self.local: dict[str, LocalData] = {}
        try:
            stored = checksummed_file.read(self._path) or {}
            self.local = from_plain(stored, dict[str, LocalData], thing=str(self._path))
        except (checksummed_file.Damaged, SteadError) as error:
            host.journal.write("spec", "fleet", f"ignoring {self._path}: {error}", level="warning")

    def get(self, name: str) -> LocalData:
        return self.local.get(name, NOTHING)

    def save(self, *names: str, **changes: object) -> None:
        """Change fields of these services' records in one write, or raise StorageError."""
        updated = self.local | {name: replace(self.get(name), **changes) for name in names}
        updated = {name: data for name, data in updated.items() if data != NOTHING}
        if updated != self.local:
            checksummed_file.write(self._path, to_plain(updated))
            self.local = updated

    def read_reports(self, name: str) -> dict[str, DataReport]:
        """Return the other hosts' reports about a service, by their member IDs."""
        keys = self._changes.read_changed_keys(self._host.records.changes)
        if keys is None or any(f"/{FACT_PREFIX}" in key for key in keys):
            self._reports.clear()
        if name not in self._reports:
            reports = read_published_reports(self._host, name)
            reports.pop(self._host.sys.member_id, None)
            self._reports[name] = dict(sorted(reports.items()))
        return self._reports[name]
