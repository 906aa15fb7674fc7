"""Remember the readers of secrets whose machines no longer exist.

The ring forgets a departure after an hour, but a secret loses a reader only with its next write.
A write for that purpose alone could displace a concurrent rollback or a renewed certificate.
"""

from __future__ import annotations

from pathlib import Path

from steadlib.errors import SteadError
from steadlib.messages import from_plain
from supervisor.gossip.engine.core.record_exchange import is_terminated
from supervisor.gossip.membership.members import Members
from supervisor.gossip.records import checksummed_file
from supervisor.gossip.records.records import Records
from supervisor.model.secrets import sealed
from supervisor.model.secrets.sealed import PublicKey


class TerminatedReaders:
    """The public keys of terminated hosts, each for as long as a secret names it."""

    def __init__(self, path: Path) -> None:
        self._path = path
        try:
            rows = from_plain(checksummed_file.read(path) or [], list[bytes], thing=str(path))
        except (checksummed_file.Damaged, SteadError):
            rows = []
        self._keys = self._saved = frozenset(rows)

    def find(self, members: Members, records: Records) -> frozenset[PublicKey]:
        """Return the hosts that are known to be terminated, and that have not returned anyway."""
        recent = (member for member in members if is_terminated(records, member))
        keys = self._keys.union(member.announcement.public_key for member in recent)
        return keys - {member.announcement.public_key for member in members.list_live_members()}

    def update(self, members: Members, records: Records) -> bool:
        """Take note of the departures, and return whether there is something to save."""
        keys, readers = self.find(members, records), set[PublicKey]()
        if keys:
            for _, _, _, secret in sealed.iter_secrets(records):
                readers.update(secret.readers, secret.fallback.readers if secret.fallback else ())
        self._keys = keys & readers
        return self._keys != self._saved

    def save(self) -> None:
        """Write the keys to disk. This method blocks, and raises StorageError on failure."""
        keys = self._keys
        checksummed_file.write(self._path, sorted(keys))
        self._saved = keys
