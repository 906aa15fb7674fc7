"""Find out which members have stored all revocations (see gossip/concurrency/tables.py).

Each member publishes a digest of the revocations on its disk as the fact `revocations`.
"""

from __future__ import annotations

from typing import Final

from supervisor.gossip.concurrency import tables
from supervisor.gossip.engine.core.record_exchange import has_left
from supervisor.gossip.membership.members import Members, RingMember
from supervisor.gossip.record_types import departed_key
from supervisor.gossip.records.digest import hash16
from supervisor.gossip.records.records import Records
from supervisor.model.groups.fact_view import read_host_fact

FACT: Final = "revocations"


def is_revoked(revocations: tables.Table, key: str, *token_ids: object) -> bool:
    """Return whether one of these tokens has been revoked from the document `key`."""
    return any(tables.identify_revocation(key, token_id) in revocations for token_id in token_ids)


def read_revocations(records: Records) -> tables.Table:
    return tables.read_rows(records, tables.REVOKED_KEY)


def build_confirmation(records: Records) -> dict[str, bytes]:
    """Return the fact that confirms the stored revocations, by name."""
    revoked_ids = sorted(read_revocations(records))
    return {FACT: hash16(*revoked_ids)} if revoked_ids else {}


def list_unconfirmed_members(records: Records, members: Members) -> list[RingMember]:
    """Return the other members that have not confirmed the revocations in `records`."""
    digest = build_confirmation(records).get(FACT)
    if digest is None:
        return []

    def has_confirmed(member: RingMember) -> bool:
        fact = read_host_fact(records, member.id, FACT)
        return fact is not None and fact.body == digest

    return [
        member
        for member in members
        if member is not members.me
        and not has_confirmed(member)
        and not has_left(records.get(departed_key(member.id)), member.generation)
    ]
