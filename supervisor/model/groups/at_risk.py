"""Encode and read the fact with which a host announces that it may be terminated soon.

This fact exists only while the host is at risk:

    member/<id>/at-risk     {"because": reason}

A host at risk continues to serve. Where possible, other hosts take over the tasks that only one
member performs: leading a group, acting for a whole rollout, and querying the depot or AWS on
behalf of the others. If every host is at risk, the fact has no effect.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from steadlib.errors import InputError
from steadlib.limits import FACT_REASON_MAX
from steadlib.wire import decode_map, encode
from supervisor.base.text import one_line
from supervisor.gossip.messages import MemberId
from supervisor.gossip.records.records import Records
from supervisor.model.groups.fact_view import read_host_fact

FACT_NAME: Final = "at-risk"


def encode_risk_fact(reason: str) -> bytes:
    """Encode the body of the at-risk fact."""
    return encode({"because": one_line(reason, FACT_REASON_MAX)})


def read_risk_reason(records: Records, member: MemberId) -> str:
    """Return the reason why a host is at risk, or "" if it is not at risk."""
    record = read_host_fact(records, member, FACT_NAME)
    if record is None or record.body is None:
        return ""
    try:
        reason = decode_map(record.body, subject=FACT_NAME, limit=4 * FACT_REASON_MAX).get(
            "because"
        )
    except InputError:
        reason = None
    return one_line(reason, FACT_REASON_MAX) or "no reason given"


def hosts_at_risk(records: Records, members: Iterable[MemberId]) -> frozenset[MemberId]:
    return frozenset(member for member in members if read_risk_reason(records, member))
