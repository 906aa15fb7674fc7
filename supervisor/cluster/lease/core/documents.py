"""Encode and decode the ring records used for leader election.

The electors of a service group vote on which member holds the lease, the right to lead the group.
The election uses these records:
member/<id>/lease/<service.group>/leader
    One elector's vote, as a Snapshot (see lease.py).
group/<service.group>/electorate
    The voting members: {"members": [id]} or {"electors": [id], "lease_s": number}.
    It may also have "size", "first_token" and "recovering". The record's revision is the
    electorate's revision.
group/<service.group>/lease
    The operator's orders: {"pin": id or empty, "favour": id or empty, "down": token}. See
    LeaseOrders.

The stored key "favour" holds the preferred leader, "down" the token whose holder must step down,
and "suits" (in a snapshot) the result of the suitability hook.
"""

from __future__ import annotations

from typing import Final

from steadlib.errors import FormatError, InputError
from steadlib.fields import is_seconds
from steadlib.limits import (
    LEASE_ELECTORS_MAX,
    LEASE_S,
    RING_FACT_MAX,
    RING_GENERATION_MAX,
    RING_NOTE_MAX,
)
from steadlib.messages import from_plain, to_plain
from steadlib.wire import decode, encode
from supervisor.cluster.lease.core.lease import NO_MEMBER, Electorate, LeaseOrders, Phase, Snapshot
from supervisor.cluster.lease.core.note import NOTE_MAX, Note
from supervisor.gossip.messages import MemberId, Record
from supervisor.gossip.records.records import content_hash
from supervisor.model.spec.spec import ServiceGroup

LEASE_MIN_S: Final = 1.0  # The minimum custom lease duration. An election takes this long.
LEASE_MAX_S: Final = 3600.0  # A longer wait for the next leader would be impractical.
LEASE_NAME = "leader"
FACT_PREFIX = "lease/"
MEMBER_ID_BYTES: Final = 16
REVISION_HASH_BITS: Final = 24  # See `revision_number`.
INTEGER_FIELDS = ("electorate", "round", "token", "promised", "accepted", "holder_token", "suits")


def fact_name(group: ServiceGroup) -> str:
    return f"{FACT_PREFIX}{group}/{LEASE_NAME}"


def electorate_key(group: ServiceGroup) -> str:
    return f"group/{group}/electorate"


def orders_key(group: ServiceGroup) -> str:
    return f"group/{group}/lease"


def encode_snapshot(snapshot: Snapshot) -> bytes:
    return encode(
        {
            "electorate": snapshot.electorate,
            "phase": str(snapshot.phase),
            "round": snapshot.round,
            "token": snapshot.token,
            "promised": snapshot.promised,
            "promised_to": snapshot.promised_to,
            "accepted": snapshot.accepted,
            "holder": snapshot.holder,
            "holder_token": snapshot.holder_token,
            "suits": snapshot.suits,
            **({"empty": True} if snapshot.is_empty else {}),
            **({"last": True} if snapshot.is_last_resort else {}),
            **({"handed_over": snapshot.handed_over} if snapshot.handed_over else {}),
            **({"tiebreak": snapshot.tiebreak} if snapshot.tiebreak else {}),
            **({"note": to_plain(snapshot.note)} if snapshot.note is not None else {}),
        }
    )


def read_snapshot(record: Record | None) -> Snapshot | None:
    """Decode an elector's snapshot.

    Return None if the record is missing or invalid, which counts as no vote.
    """
    if record is None or record.body is None:
        return None
    try:
        value = decode(record.body, thing=record.key, limit=RING_FACT_MAX)
        return _parse_snapshot(value, record.key)
    except InputError:
        return None


def _parse_snapshot(value: object, subject: str) -> Snapshot:
    if not isinstance(value, dict):
        raise FormatError(subject, "is not a valid lease snapshot: it is not a map")
    for name in INTEGER_FIELDS:
        if not _is_valid_number(value.get(name)):
            raise FormatError(
                subject, f"is not a valid lease snapshot: {name} is not a valid number"
            )
    for name in ("promised_to", "holder"):
        if value.get(name) != NO_MEMBER and not _is_member_id(value.get(name)):
            raise FormatError(subject, f"is not a valid lease snapshot: {name} is not a member ID")
    try:
        phase = Phase(str(value.get("phase")))
    except ValueError:
        raise FormatError(subject, "has an unknown phase") from None
    return Snapshot(
        electorate=value["electorate"],
        phase=phase,
        round=value["round"],
        token=value["token"],
        promised=value["promised"],
        promised_to=value["promised_to"],
        accepted=value["accepted"],
        holder=value["holder"],
        holder_token=value["holder_token"],
        suits=value["suits"],
        is_empty=value.get("empty") is True,
        is_last_resort=value.get("last") is True,
        handed_over=value["handed_over"] if _is_valid_number(value.get("handed_over")) else 0,
        tiebreak=value["tiebreak"] if _is_valid_number(value.get("tiebreak")) else 0,
        note=_parse_note(value["note"], subject) if "note" in value else None,
    )


def _parse_note(value: object, subject: str) -> Note:
    note = from_plain(value, Note, thing=subject)
    if len(note.text.encode()) > NOTE_MAX or not _is_valid_number(note.sequence):
        raise FormatError(subject, "is not a valid lease snapshot: its note exceeds a limit")
    return note


def _is_valid_number(value: object) -> bool:
    return type(value) is int and 0 <= value <= RING_GENERATION_MAX


def _is_member_id(value: object) -> bool:
    return isinstance(value, bytes) and len(value) == MEMBER_ID_BYTES


def encode_electorate(
    members: tuple[MemberId, ...],
    lease_s: float = LEASE_S,
    *,
    size: int = 0,
    first_token: int = 0,
    is_recovering: bool = False,
) -> bytes:
    """Encode an electorate.

    The stored record has `members` with the default lease duration, and otherwise `electors` and
    `lease_s`.
    """
    extras = {"size": size, "first_token": first_token, "recovering": is_recovering}
    optional = {name: value for name, value in extras.items() if value}
    if lease_s == LEASE_S:
        return encode({"members": list(members), **optional})
    return encode({"electors": list(members), "lease_s": lease_s, **optional})


def read_electorate(record: Record | None) -> Electorate | None:
    """Decode an electorate, or return None if the record is missing or invalid."""
    if record is None or record.body is None:
        return None
    try:
        value = decode(record.body, thing=record.key, limit=RING_NOTE_MAX)
    except InputError:
        return None
    if not isinstance(value, dict):
        return None
    members = value["members"] if "members" in value else value.get("electors")
    lease_s = LEASE_S if "members" in value else value.get("lease_s")
    if not is_seconds(lease_s, LEASE_MAX_S) or lease_s < LEASE_MIN_S:
        return None
    if not isinstance(members, list) or not 0 < len(members) <= LEASE_ELECTORS_MAX:
        return None
    if not all(map(_is_member_id, members)) or len(set(members)) != len(members):
        return None
    size, first_token = value.get("size", 0), value.get("first_token", 0)
    if not (_is_valid_number(size) and _is_valid_number(first_token)):
        return None
    revision, is_recovering = revision_number(record), value.get("recovering") is True
    return Electorate(revision, tuple(members), lease_s, size, first_token, is_recovering)


def revision_number(record: Record) -> int:
    """Return an integer that orders revisions in the same way as the ring.

    Two hosts can write different revisions with the same record version. Their content hashes give
    them different numbers, so all members choose the same one.
    """
    # The low bits come from the content hash, and the higher bits hold the record's version.
    digest = content_hash(record)[: REVISION_HASH_BITS // 8]
    return record.version.major << REVISION_HASH_BITS | int.from_bytes(digest, "big")


def encode_orders(orders: LeaseOrders) -> bytes:
    return encode(
        {"pin": orders.pinned, "favour": orders.preferred_successor, "down": orders.step_down_token}
    )


def read_orders(record: Record | None) -> LeaseOrders:
    if record is None or record.body is None:
        return LeaseOrders()
    try:
        value = decode(record.body, thing=record.key, limit=RING_NOTE_MAX)
    except InputError:
        return LeaseOrders()
    if not isinstance(value, dict) or not _is_valid_number(value.get("down")):
        return LeaseOrders()
    return LeaseOrders(
        pinned=_parse_member_id(value.get("pin")),
        preferred_successor=_parse_member_id(value.get("favour")),
        step_down_token=value["down"],
    )


def _parse_member_id(value: object) -> MemberId:
    return value if isinstance(value, bytes) and len(value) == MEMBER_ID_BYTES else NO_MEMBER
