"""Helpers for testing `CensusCache`, which derives service group membership from ring records."""

from __future__ import annotations

from supervisor.gossip.keys.identity import MemberKey
from supervisor.gossip.messages import MemberHealth, MemberId, Record
from supervisor.gossip.records.records import Records
from supervisor.model.groups import facts
from supervisor.model.groups.census import Census, GroupMember
from supervisor.model.groups.census_cache import CensusCache
from tests.support.ring.records import ME, PEER, THIRD, fact, make_record_store


def make_service_fact(member: GroupMember, key: MemberKey, counter: int = 1) -> Record:
    """Return the signed record with which a host publishes one of its services."""
    return fact(key, f"service/{member.group}", facts.encode_service_fact(member), counter)


class CensusHarness:
    """A census cache together with its inputs: the ring's records and each host's health."""

    def __init__(self) -> None:
        self.records: Records = make_record_store()
        self.healths: dict[MemberId, MemberHealth | None] = {
            PEER.id: MemberHealth.ALIVE,
            THIRD.id: MemberHealth.ALIVE,
            ME.id: MemberHealth.ALIVE,
        }
        self.cache = CensusCache()

    def census(self, *own: GroupMember) -> Census:
        """Refresh and return the census, given this host's own services."""
        return self.cache.refresh(own, ME.id, self.records, self.healths.get)
