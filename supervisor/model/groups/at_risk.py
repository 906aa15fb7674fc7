"""Encode and read the fact with which a host announces that it may be terminated soon.

This fact exists only while the host is at risk:

    member/<id>/at-risk     {"because": reason, "leaving": true or absent}

A host at risk continues to serve. Where possible, other hosts take over the tasks that only one
member performs: leading a group, acting for a whole rollout, and querying the depot or AWS on
behalf of the others. If every host is at risk, the fact has no effect.

A host is *leaving* if its termination is certain. It then hands its leases over in its turn (see
cluster/departure).
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, Final

from steadlib.errors import InputError
from steadlib.limits import FACT_REASON_MAX
from steadlib.wire import decode_map, encode
from supervisor.base.text import shorten_line
from supervisor.gossip.messages import MemberId
from supervisor.gossip.records.records import Records
from supervisor.model.groups.fact_view import read_host_fact

FACT_NAME: Final = "at-risk"


def encode_risk_fact(reason: str, *, is_leaving: bool = False) -> bytes:
    """Encode the body of the at-risk fact."""
    flags = {"leaving": True} if is_leaving else {}
    return encode({"because": shorten_line(reason, FACT_REASON_MAX), **flags})


def _read_fact(records: Records, member: MemberId) -> Mapping[Any, object] | None:
    record = read_host_fact(records, member, FACT_NAME)
    if record is None or record.body is None:
        return None
    try:
        return decode_map(record.body, subject=FACT_NAME, limit=4 * FACT_REASON_MAX)
    except InputError:
        return {}


def read_risk_reason(records: Records, member: MemberId) -> str:
    """Return the reason why a host is at risk, or "" if it is not at risk."""
    if (fact := _read_fact(records, member)) is None:
        return ""
    return shorten_line(fact.get("because"), FACT_REASON_MAX) or "no reason given"


def is_leaving(records: Records, member: MemberId) -> bool:
    return (_read_fact(records, member) or {}).get("leaving") is True


def hosts_at_risk(records: Records, members: Iterable[MemberId]) -> frozenset[MemberId]:
    return frozenset(member for member in members if read_risk_reason(records, member))
