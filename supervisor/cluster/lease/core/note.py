"""The note that a group's leader leaves with the electors, for whichever member leads next.

A database records in it which members have its commits. Unlike a ring document, it is consistent:
once a note is *recorded*, every later leader reads that note or a newer one.

- Notes are ordered by the token of their author, and then by a sequence number. Every elector
  copies the newest note that it sees, and writes it to disk before publishing it.
- A note is recorded when a quorum has it while accepting its author's lease. The promises of the
  next election then include at least one of these electors.
- A new leader first writes the newest note again under its own token. An unrecorded note of an
  earlier leader therefore cannot surface later.
- After a recovery, the newest note may be lost with its electors, so the text starts empty.

The text belongs to the service. The supervisor reads only the line that names the successors.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from msgspec import Struct

from steadlib.limits import KIB

NOTE_MAX: Final = 3 * KIB  # This holds two lists of 40 members, and fits into one disk block.
SUCCESSORS_PREFIX: Final = "successors="


class Note(Struct, frozen=True, order=True):
    token: int = 0
    sequence: int = 0
    text: str = ""
    written_at: int = 0  # The Unix time at which the text last changed. It is only shown.

    def inherit(self, token: int, *, first_token: int) -> Note:
        """Return the first note of a new leader. `first_token` is that of the last recovery."""
        if self.token < first_token:
            return Note(token)
        return Note(token, 0, self.text, self.written_at)

    def rewrite(self, text: str, written_at: int) -> Note:
        if text == self.text:
            return self
        return Note(self.token, self.sequence + 1, text, written_at)

    def permits(self, member: bytes) -> bool:
        """Return whether a member may take over. Any member may, unless the text names some."""
        for line in self.text.splitlines():
            if line.startswith(SUCCESSORS_PREFIX):
                return member.hex() in line.removeprefix(SUCCESSORS_PREFIX).split()
        return True


def find_newest(notes: Iterable[Note | None]) -> Note:
    return max((note for note in notes if note is not None), default=Note())
