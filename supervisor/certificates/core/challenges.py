"""Read the record in which a host lists the ACME challenge tokens that it responds to.

The record is a fact, which means that it is replicated in the ring and only that host writes it:

    member/<id>/certificates    {"answers": [token, …]}
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from steadlib.errors import InputError
from steadlib.limits import RING_FACT_MAX
from steadlib.wire import decode_map
from supervisor.gossip.records.records import Records
from supervisor.model.groups.census import GroupMember
from supervisor.model.groups.fact_view import read_group_fact

FACT: Final = "certificates"


def responds_to(records: Records, member: GroupMember, tokens: Collection[str]) -> bool:
    """Return whether a member's host has published all of these tokens."""
    record = read_group_fact(records, bytes.fromhex(member.sys.member_id), FACT, str(member.group))
    if record is None or record.body is None:
        return False
    try:
        published = decode_map(record.body, subject=FACT, limit=RING_FACT_MAX).get("answers")
    except InputError:
        return False
    return isinstance(published, list) and all(token in published for token in tokens)
