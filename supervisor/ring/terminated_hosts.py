"""Remember the readers of secrets and the permitted hosts whose machines no longer exist.

The ring forgets a departure after an hour, but a secret loses a reader only with its next write.
A write for that purpose alone could displace a concurrent rollback or a renewed certificate.
Likewise, a permit can be withdrawn only when an operator next signs a command.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from steadlib.errors import SteadError
from steadlib.messages import from_plain
from supervisor.gossip.concurrency import tables
from supervisor.gossip.engine.core.record_exchange import is_terminated
from supervisor.gossip.membership.members import Members
from supervisor.gossip.records import checksummed_file
from supervisor.gossip.records.records import Records
from supervisor.model.secrets import sealed
from supervisor.model.secrets.sealed import PublicKey
from supervisor.ring.lock.core.authority import Authority, list_recorded_groups, make_table_key


class TerminatedHosts:
    """The public keys of terminated hosts, each for as long as a secret or a permit names it."""

    def __init__(self, path: Path) -> None:
        self._path = path
        try:
            rows = from_plain(checksummed_file.read(path) or {}, dict[bytes, int], thing=str(path))
        except checksummed_file.Damaged, SteadError:
            rows = {}
        self._generations = self._saved = rows

    def find(self, members: Members, records: Records) -> frozenset[PublicKey]:
        """Return the hosts that are known to be terminated, and that have not returned anyway."""
        return frozenset(self._find_generations(members, records))

    def _find_generations(self, members: Members, records: Records) -> dict[PublicKey, int]:
        generations = dict(self._generations)
        for member in members:
            key = member.announcement.public_key
            if member is not members.me and is_terminated(records, member):
                generations[key] = member.generation
            elif key in generations and member.generation > generations[key]:
                del generations[key]  # The host's disk has moved to another machine.
        return generations

    def update(self, members: Members, records: Records) -> bool:
        """Take note of the departures, and return whether there is something to save."""
        generations = self._find_generations(members, records)
        named = _iter_named_hosts(records) if generations else ()
        self._generations = {key: generations[key] for key in named if key in generations}
        return self._generations != self._saved

    def save(self) -> None:
        """Write the hosts to disk. This method blocks, and raises StorageError on failure."""
        generations = self._generations
        checksummed_file.write(self._path, generations)
        self._saved = generations


def _iter_named_hosts(records: Records) -> Iterator[PublicKey]:
    for _, _, _, secret in sealed.iter_secrets(records):
        yield from (*secret.readers, *secret.list_dropped())
    for group in list_recorded_groups(records):
        yield from Authority(group, tables.read_rows(records, make_table_key(group))).hosts
