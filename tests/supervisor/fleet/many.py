"""A ring of many members for the pages: the tables of one member are filled with the signed announcements and facts of the others."""

from __future__ import annotations

from hart.ident import Ident
from supervisor import clock
from supervisor.gossip.keys.identity import MemberKey, announce, sign_record
from supervisor.gossip.messages import MemberHealth, RecordVersion
from supervisor.gossip.record_types import fact_prefix
from supervisor.groups.census import GroupMember, Sys
from supervisor.groups.facts import publishable_facts
from supervisor.spec.spec import ServiceGroup
from tests.supervisor.fake_host import FakeHost

CLOSED = 1  # a page may ask a member: that stays on this machine, and is refused
RELEASE = Ident.parse_full("t/web/1.0/20260101000000")


def many_members(host: FakeHost, count: int, services: int, group_max: int = 1 << 30) -> None:
    """So many other hosts with so many services each. One in fifty is unreachable, and on one in twenty a service fails.
    `group_max`: further hosts are in other groups than `default`."""
    ring, now = host.ring.keyring.ring_id, clock.now()
    for number in range(count):
        key = MemberKey(number.to_bytes(32, "big"))
        name = f"web-{number}"
        said = announce(
            key,
            ring=ring,
            generation=1,
            incarnation=0,
            session=bytes(8),
            host=f"127.1.{number >> 8}.{number & 255}",
            port=CLOSED,
            name=name,
        )
        member = host.ring.members.admit(key.id, said, MemberHealth.ALIVE, now)
        assert member is not None
        sys = Sys(version="0.1.0", member_id=key.id.hex(), ip=said.host, hostname=name, zone=f"eu-central-1{'abc'[number % 3]}")
        group = f"cell-{number // group_max}" if number >= group_max else "default"
        told, _ = publishable_facts([_service(sys, each, group, fails=each == 0 and number % 20 == 3) for each in range(services)], sys, {})
        for kind, body in told.items():
            fact = sign_record(key, ring=ring, record_key=f"{fact_prefix(key.id)}{kind}", version=RecordVersion(1, 1), body=body)
            assert host.records.merge(fact)
        if number % 50 == 7:
            host.ring.members.judge(member, MemberHealth.DEAD, 0, now - 600)


def _service(sys: Sys, number: int, name: str, *, fails: bool) -> GroupMember:
    state, health = ("crash-looping", "unknown") if fails else ("ready", "healthy")
    group = ServiceGroup(f"app-{number}", name)
    return GroupMember(group=group, pkg=RELEASE, sys=sys, serving=not fails, state=state, health=health, strategy="rolling")
