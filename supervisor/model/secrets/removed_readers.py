"""Track the hosts that were removed from the readers of a group's secrets.

The ring stores each removal as a row of `group/<service.group>/removed-readers`. Adding the host
again undoes only the removals that are known at that time, so a concurrent removal stays in effect.
"""

from __future__ import annotations

import secrets
from collections.abc import Iterable
from typing import Final

from supervisor.gossip.concurrency import tables
from supervisor.gossip.keys.identity import PUBLIC_KEY_SIZE
from supervisor.gossip.records.records import Records
from supervisor.model.secrets.sealed import PublicKey

UNDONE: Final = b"undone"
NONCE_SIZE: Final = 4  # A row's ID is the host's public key followed by a nonce.


def make_table_key(group: str) -> str:
    return f"group/{group}/{tables.REMOVED_READERS}"


def get_removed_readers(records: Records, group: str) -> frozenset[PublicKey]:
    return frozenset(row_id[:PUBLIC_KEY_SIZE] for row_id in _list_removals(records, group))


def build_removal_rows(readers: Iterable[PublicKey]) -> dict[bytes, bytes]:
    return {reader + secrets.token_bytes(NONCE_SIZE): b"" for reader in readers}


def build_undo_rows(
    records: Records, group: str, readers: Iterable[PublicKey]
) -> dict[bytes, bytes]:
    added = set(readers)
    removals = _list_removals(records, group)
    return {row_id: UNDONE for row_id in removals if row_id[:PUBLIC_KEY_SIZE] in added}


def _list_removals(records: Records, group: str) -> list[bytes]:
    table = tables.read_rows(records, make_table_key(group))
    return [row_id for row_id, (_, state) in table.items() if state != UNDONE]
