"""A ring of many members for the pages: the tables of one member are filled with the signed
announcements and facts of the others.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from random import Random

from hart.ident import Ident
from steadlib.limits import GIB, MIB
from supervisor.base import clock
from supervisor.gossip.keys.identity import MemberKey, announce, sign_record
from supervisor.gossip.messages import MemberHealth, RecordVersion
from supervisor.gossip.record_types import fact_prefix
from supervisor.model.groups.census import GroupMember, Sys
from supervisor.model.groups.facts import encode_facts
from supervisor.model.spec.spec import ServiceGroup
from supervisor.monitoring.metrics.core.rows import HOST, RING
from supervisor.monitoring.metrics.core.spans import SPANS
from supervisor.monitoring.metrics.store import add_sample
from tests.support.gateway.fake_host import FakeHost

CLOSED = 1  # a page may ask a member: that stays on this machine, and is refused
RELEASE = Ident.parse_full("t/web/1.0/20260101000000")


def many_members(host: FakeHost, count: int, services: int, group_max: int = 1 << 30) -> None:
    """So many other hosts with so many services each. One in fifty is unreachable, and on one in
    twenty a service fails. `group_max`: further hosts are in other groups than `default`.
    """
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
        sys = Sys(
            version="0.1.0",
            member_id=key.id.hex(),
            ip=said.host,
            hostname=name,
            zone=f"eu-central-1{'abc'[number % 3]}",
        )
        group = f"cell-{number // group_max}" if number >= group_max else "default"
        told, _ = encode_facts(
            [
                _service(sys, each, group, fails=each == 0 and number % 20 == 3)
                for each in range(services)
            ],
            sys,
            {},
        )
        for kind, body in told.items():
            fact = sign_record(
                key,
                ring=ring,
                record_key=f"{fact_prefix(key.id)}{kind}",
                version=RecordVersion(1, 1),
                body=body,
            )
            assert host.records.merge(fact)
        if number % 50 == 7:
            host.ring.members.set_health(member, MemberHealth.DEAD, 0, now - 600)


def _service(sys: Sys, number: int, name: str, *, fails: bool) -> GroupMember:
    state, health = ("crash-looping", "unknown") if fails else ("ready", "healthy")
    group = ServiceGroup(f"app-{number}", name)
    return GroupMember(
        group=group,
        pkg=RELEASE,
        sys=sys,
        serving=not fails,
        state=state,
        health=health,
        strategy="rolling",
    )


def busy_figures(path: Path, groups: Sequence[str]) -> None:
    """Figures in each step of all spans. The services have a memory leak, and had trouble ten
    minutes ago.
    """
    chance, now = Random(1), clock.wall()
    for span in reversed(SPANS.values()):
        for age in range(span.steps + 2, 0, -1):
            trouble, requests = span.step_s == 60 and 9 <= age <= 12, chance.randrange(1500, 2400)
            web = {
                "seconds": 60,
                "requests": requests,
                "errors": 40 * trouble,
                "waited_s": requests * chance.uniform(0.02, 0.03) * (1 + 9 * trouble),
            }
            service = {
                **web,
                "processor_s": chance.uniform(10, 20),
                "memory": (400 - 8 * ((age - 12) % 40)) * MIB,
                "restarts": trouble,
            }
            host = {
                **web,
                "processor_s": chance.uniform(30, 70),
                "memory": chance.uniform(2, 3) * GIB,
                "disk": 20 * GIB,
            }
            ring = {
                "seconds": 60,
                "serving": 12 - 3 * trouble,
                "failing": 3 * trouble,
                "unreachable": 0,
            }
            add_sample(
                path,
                now - (age - 1) * span.step_s,
                {HOST: host, RING: ring, **dict.fromkeys(groups, service)},
            )
