"""The compressed encoding for rollouts with more than ROLLOUT_UNPACKED_MEMBERS_MAX members.

    {id, attempt, packed: zlib of {…the other fields, ids, seats, names, epochs, steps, reasons}}

`ids` holds 16 bytes per member. The first `seats` members form the roster, and the rest were
skipped. The four lists use the same order.

- The document is a single record, so members receive each revision atomically.
- The document must always fit, or the rollout could not be closed. If it does not compress enough,
  all but the first few reasons are dropped, and then the names. A prefix of the member's ID
  replaces a dropped name.

cluster/rollout/core/document.py defines and validates the fields.
"""

from __future__ import annotations

import zlib
from collections.abc import Mapping
from typing import Any, Final

from steadlib.errors import FormatError
from steadlib.limits import KIB, RING_CONFIG_MAX, ROLLOUT_REASONS_KEPT, ROLLOUT_ROSTER_MAX
from steadlib.wire import decode_map, encode

# The limit before compression, which is twice the size of a full roster with names and reasons.
UNPACKED_BYTES_MAX: Final = 512 * KIB
PACKED: Final = "packed"
ROW_FIELDS: Final = (
    "roster",
    "skipped",
    "outcomes",
)  # A plain document has one row per member here.
COLUMN_FIELDS: Final = (
    "names",
    "epochs",
    "steps",
    "reasons",
)  # A packed document has these instead.
ID_BYTES: Final = 16


def pack(plain: Mapping[str, Any]) -> bytes:
    """Encode the fields of a plain document as a compressed record body."""
    # A roster row is [ID, name] with an optional epoch. An outcome is [ID, name, step, reason].
    skipped_members = [[member_id, name] for member_id, name, _, _ in plain["skipped"]]
    members = [*plain["roster"], *skipped_members]
    ids = [member_id for member_id, *_ in members]
    step_by_id = {}
    reason_by_id = {}
    for member_id, _, step, reason in (*plain["outcomes"], *plain["skipped"]):
        step_by_id[member_id] = step
        reason_by_id[member_id] = reason
    reasons = [reason_by_id.get(member_id, "") for member_id in ids]
    full_form = {
        **{key: value for key, value in plain.items() if key not in ROW_FIELDS},
        "ids": b"".join(ids),
        "seats": len(plain["roster"]),
        "names": [name for _, name, *_ in members],
        "epochs": [epoch[0] if epoch else 0 for _, _, *epoch in members],
        "steps": [step_by_id.get(member_id, "") for member_id in ids],
        "reasons": reasons,
    }
    positions_with_reason = [position for position, reason in enumerate(reasons) if reason]
    kept_positions = positions_with_reason[:ROLLOUT_REASONS_KEPT]
    brief_form = {
        **full_form,
        "reasons": [
            reason if position in kept_positions else "" for position, reason in enumerate(reasons)
        ],
    }
    nameless_form = {**brief_form, "names": [""] * len(members)}
    for form in (full_form, brief_form, nameless_form):  # Use the first form that fits.
        body = encode(
            {"id": plain["id"], "attempt": plain["attempt"], PACKED: zlib.compress(encode(form))}
        )
        if len(body) <= RING_CONFIG_MAX:
            break
    return body


def unpack(packed: object, subject: str) -> dict[str, Any]:
    """Return the unvalidated fields of a packed document.

    Raise FormatError or LimitError if it cannot be unpacked.
    """
    fields = decode_map(_decompress(packed, subject), subject=subject, limit=UNPACKED_BYTES_MAX)
    ids = fields.get("ids")
    roster_size = fields.get("seats")
    columns = [fields.get(key, ()) for key in COLUMN_FIELDS]
    if (
        not isinstance(ids, bytes)
        or type(roster_size) is not int
        or not 0 <= roster_size <= len(ids) // ID_BYTES <= ROLLOUT_ROSTER_MAX
    ):
        raise FormatError(subject, "has an invalid member list: its IDs or its size are malformed")
    if not all(
        isinstance(column, list) and len(column) * ID_BYTES == len(ids) for column in columns
    ):
        raise FormatError(subject, "has lists of different lengths")
    lists: dict[str, list[list[Any]]] = {key: [] for key in ROW_FIELDS}
    for position, (stored_name, epoch, step, reason) in enumerate(zip(*columns, strict=True)):
        member = ids[position * ID_BYTES : (position + 1) * ID_BYTES]
        name = stored_name or member.hex()[:8]
        if position < roster_size:
            lists["roster"].append([member, name, epoch])
        if step:
            list_name = "outcomes" if position < roster_size else "skipped"
            lists[list_name].append([member, name, step, reason])
    return {**fields, **lists}


def _decompress(packed: object, subject: str) -> bytes:
    stream = zlib.decompressobj()
    try:
        data = stream.decompress(packed if isinstance(packed, bytes) else b"", UNPACKED_BYTES_MAX)
    except zlib.error:
        data = b""
    if not stream.eof:
        raise FormatError(
            subject, f"is corrupt or larger than {UNPACKED_BYTES_MAX} bytes when decompressed"
        )
    return data
