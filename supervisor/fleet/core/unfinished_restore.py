"""The ring document that describes a project's restore until its command has finished.

The hosts complete a restore by themselves, and a second one would discard what has been written
since. With this document, a command on any machine can tell that it only repeats the first.
"""

from __future__ import annotations

from msgspec import Struct

from steadlib.errors import InputError
from steadlib.messages import from_plain, to_plain
from steadlib.wire import decode, encode
from supervisor.gossip.records.records import Records
from supervisor.model.lock.scopes import get_restore_key


class UnfinishedRestore(Struct, frozen=True, kw_only=True):
    """A restore that was about to begin. `revision` and `generations` are those before it."""

    wish: str  # It identifies the data that the command has asked for.
    at: float
    commit: str = ""
    revision: int
    generations: dict[str, int]
    is_recovery: bool  # Whether new hosts restore the data as soon as they get its services.
    backup_id: str
    moments: dict[str, float]
    backup_ids: dict[str, str] = {}  # By service.

    def encode(self) -> bytes:
        return encode(to_plain(self))


def read_unfinished_restore(records: Records, owner: str) -> UnfinishedRestore | None:
    key = get_restore_key(owner)
    if (record := records.get(key)) is None or record.body is None:
        return None
    try:
        return from_plain(decode(record.body, thing=key), UnfinishedRestore, thing=key)
    except InputError:  # It must not keep every command from reading the project's state.
        return None
