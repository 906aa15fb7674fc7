"""The audit trail, a hash chain with one entry for every change to the depot.

Each entry is written in the same transaction as its change. Entries are numbered consecutively from
1, and an entry's hash is the BLAKE2b-256 of the previous hash followed by the entry as canonical
JSON. The chain reveals entries that were edited, removed or inserted.

The catalog stores the head of the chain separately, which reveals removal of the newest entries. A
rewrite of the entire chain can be detected only with a copy of the head kept outside the depot.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Final

GENESIS: Final = bytes(32)  # The "previous hash" of the first entry.


@dataclass(frozen=True, slots=True, kw_only=True)
class AuditEntry:
    """The record of one change. `at_us` is in microseconds since the Unix epoch."""

    seq: int
    at_us: int
    account: str
    action: str
    subject: str
    detail: Mapping[str, object]


def hash_entry(previous: bytes, entry: AuditEntry) -> bytes:
    """Compute an entry's hash from its fields and the previous entry's hash."""
    fields = [entry.seq, entry.at_us, entry.account, entry.action, entry.subject, entry.detail]
    canonical = json.dumps(fields, sort_keys=True, separators=(",", ":"), ensure_ascii=True)
    return hashlib.blake2b(
        previous + canonical.encode(), digest_size=32, person=b"stead-audit"
    ).digest()


def find_first_break(
    rows: Iterable[tuple[AuditEntry, bytes]], head: tuple[int, bytes]
) -> str | None:
    """Describe the first inconsistency in the chain, or return None if it is valid.

    The chain must end at `head`, a `(sequence number, hash)` pair.
    """
    previous = GENESIS
    expected_seq = 1
    for entry, stored_hash in rows:
        if entry.seq != expected_seq:
            return f"audit entry {expected_seq} is missing"
        if hash_entry(previous, entry) != stored_hash:
            return f"audit entry {entry.seq} ({entry.action} {entry.subject}) was changed"
        previous = stored_hash
        expected_seq += 1
    last_seq = expected_seq - 1
    head_seq, head_hash = head
    if last_seq != head_seq or previous != head_hash:
        return f"the audit trail ends at entry {last_seq}, but its head is entry {head_seq}"
    return None
