"""Store an operator's consent to new readers on the disk of the host that will add them.

Any token, and any member of an unlocked ring, can publish a declaration. A declaration alone must
therefore never make a host a reader. Before `stead apply` publishes one, it leaves a *consent* with
a host that reads the secrets. A host becomes a reader only if both name it.

- In an unlocked ring, only the control socket accepts a consent. In a locked ring, a token may
  leave one too, because the declaration is signed. Such a consent ends with the lock.
- A consent covers the values that were stored when it was given. A host that has not heard of a
  later revision thus cannot pass a rotated value to a host that this revision has removed.
- A consent overrides the removals that were recorded when it was given, and no later ones.
"""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import Final

from msgspec import Struct

from steadlib.errors import SteadError
from steadlib.limits import SERVICES_MAX
from steadlib.messages import from_plain, to_plain
from supervisor.gossip.records import checksummed_file

# The publication follows within seconds. The rest allows for a reboot of the host in between.
LIFETIME_S: Final = 3600.0
CONSENTS_MAX: Final = 4 * SERVICES_MAX  # Each command leaves one consent for each group.


class Consent(Struct, frozen=True, kw_only=True):
    group: str
    public_keys: tuple[bytes, ...]  # The hosts that may become readers.
    stamps: dict[str, float]  # The time at which each value that they may read was set, by key.
    removals: tuple[bytes, ...]  # The rows of the removed readers that may be undone.
    needs_lock: bool
    given_at: float

    def is_valid(self, now: float, *, is_locked: bool) -> bool:
        return abs(now - self.given_at) < LIFETIME_S and (is_locked or not self.needs_lock)


class ConsentFile:
    """The consents of one host. A damaged file counts as empty, which grants nothing."""

    def __init__(self, path: Path) -> None:
        self._path = path
        try:
            stored = checksummed_file.read(path) or []
            self.consents = from_plain(stored, list[Consent], thing=str(path))
        except checksummed_file.Damaged, SteadError:
            self.consents = []

    def save(self, consents: Iterable[Consent]) -> None:
        """Replace the consents, or raise StorageError."""
        if (newest := list(consents)[-CONSENTS_MAX:]) != self.consents:
            checksummed_file.write(self._path, to_plain(newest))
            self.consents = newest
