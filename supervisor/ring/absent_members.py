"""Remember the members that are switched off, for longer than the member table does.

The table forgets a stopped member after an hour and a dead one after three days. Such a host may
still return, so an expulsion must not lock it out.
"""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import Final

from steadlib.errors import SteadError
from steadlib.messages import from_plain
from supervisor.gossip.membership.members import RingMember
from supervisor.gossip.messages import MemberHealth, MemberId
from supervisor.gossip.records import checksummed_file

ABSENT_MAX: Final = 500  # The members that have been absent for the longest time are forgotten.


class AbsentMembers:
    """The names of the absent members by ID, in the order in which they disappeared."""

    def __init__(self, path: Path) -> None:
        self._path = path
        try:
            rows = from_plain(
                checksummed_file.read(path) or [], list[tuple[MemberId, str]], thing=str(path)
            )
        except (checksummed_file.Damaged, SteadError):
            rows = []
        self.names: dict[MemberId, str] = dict(rows)
        self._saved = self.names

    def update(self, members: Iterable[RingMember]) -> bool:
        """Take note of the members' health, and return whether there is something to save."""
        names = dict(self.names)
        for member in members:
            if member.health in (MemberHealth.DEAD, MemberHealth.DEPARTED):
                names[member.id] = member.announcement.name
            else:
                names.pop(member.id, None)
        self.names = dict(list(names.items())[-ABSENT_MAX:])
        return self.names != self._saved

    def save(self) -> None:
        """Write the list to disk. This method blocks, and raises StorageError on failure."""
        names = self.names
        checksummed_file.write(self._path, list(names.items()))
        self._saved = names
