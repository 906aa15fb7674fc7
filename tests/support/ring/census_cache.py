"""DESCRIBE ME."""

from __future__ import annotations

from supervisor.gossip.keys.identity import MemberKey
from supervisor.gossip.messages import MemberHealth, MemberId, Record
from supervisor.gossip.records.records import Records
from supervisor.model.groups import facts
from supervisor.model.groups.census import Census, GroupMember
from supervisor.model.groups.census_cache import CensusCache
from tests.support.ring.records import ME, PEER, THIRD, fact, records_with


def told(of: GroupMember, key: MemberKey, counter: int = 1) -> Record:
    return fact(key, f"service/{of.group}", facts.encode_service_fact(of), counter)


class Ring:
    """Records, and what is believed of hosts."""

    def __init__(self) -> None:
        self.records: Records = records_with()
        self.healths: dict[MemberId, MemberHealth | None] = {
            PEER.id: MemberHealth.ALIVE,
            THIRD.id: MemberHealth.ALIVE,
            ME.id: MemberHealth.ALIVE,
        }
        self.cache = CensusCache()

    def census(self, *own: GroupMember) -> Census:
        return self.cache.refresh(own, ME.id, self.records, self.healths.get)
