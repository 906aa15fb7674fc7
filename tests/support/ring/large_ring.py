"""Sample data for a large ring, as shown in the web UI.

The other hosts do not run. Their signed announcements and records are inserted directly into one
supervisor's tables.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from random import Random

from hart.ident import Ident
from steadlib.limits import GIB, MIB
from steadlib.version import VERSION
from supervisor.base import clock
from supervisor.features.metrics.core.rows import HOST, RING
from supervisor.features.metrics.core.spans import SPANS
from supervisor.features.metrics.store import add_sample
from supervisor.gossip.keys.identity import MemberKey, announce, sign_record
from supervisor.gossip.messages import MemberHealth, RecordVersion
from supervisor.gossip.record_types import fact_prefix
from supervisor.model.groups.census import GroupMember, Sys
from supervisor.model.groups.facts import encode_facts
from supervisor.model.spec.spec import ServiceGroup
from tests.support.gateway.fake_host import FakeHost

CLOSED_PORT = 1  # Requests from the UI to a fake member go to this closed loopback port.
RELEASE = Ident.parse_full("t/web/1.0/20260101000000")


def add_fake_members(host: FakeHost, count: int, services: int, group_max: int = 1 << 30) -> None:
    """Add `count` fake hosts that each run `services` services.

    One host in 50 is unreachable, and one in 20 has a failing service. Hosts beyond the first
    `group_max` are placed in groups other than `default`.
    """
    ring, now = host.ring.keyring.ring_id, clock.now()
    for number in range(count):
        key = MemberKey(number.to_bytes(32, "big"))
        name = f"web-{number}"
        announcement = announce(
            key,
            ring=ring,
            generation=1,
            incarnation=0,
            session=bytes(8),
            host=f"127.1.{number >> 8}.{number & 255}",
            port=CLOSED_PORT,
            name=name,
        )
        member = host.ring.members.admit(key.id, announcement, MemberHealth.ALIVE, now)
        assert member is not None
        sys = Sys(
            version=VERSION,
            member_id=key.id.hex(),
            ip=announcement.host,
            hostname=name,
            zone=f"eu-central-1{'abc'[number % 3]}",
        )
        group = f"cell-{number // group_max}" if number >= group_max else "default"
        facts, _ = encode_facts(
            [
                _make_service(sys, index, group, fails=index == 0 and number % 20 == 3)
                for index in range(services)
            ],
            sys,
            {},
        )
        for kind, body in facts.items():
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


def _make_service(sys: Sys, number: int, name: str, *, fails: bool) -> GroupMember:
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


def write_sample_metrics(path: Path, groups: Sequence[str]) -> None:
    """Write sample metrics for every step of every time span.

    The services leak memory and had an incident ten minutes ago.
    """
    rng, now = Random(1), clock.wall()
    for span in reversed(SPANS.values()):
        for age in range(span.steps + 2, 0, -1):
            in_incident, requests = span.step_s == 60 and 9 <= age <= 12, rng.randrange(1500, 2400)
            web = {
                "seconds": 60,
                "requests": requests,
                "errors": 40 * in_incident,
                "waited_s": requests * rng.uniform(0.02, 0.03) * (1 + 9 * in_incident),
            }
            service = {
                **web,
                "processor_s": rng.uniform(10, 20),
                "memory": (400 - 8 * ((age - 12) % 40)) * MIB,
                "restarts": in_incident,
            }
            host = {
                **web,
                "processor_s": rng.uniform(30, 70),
                "memory": rng.uniform(2, 3) * GIB,
                "disk": 20 * GIB,
            }
            ring = {
                "seconds": 60,
                "serving": 12 - 3 * in_incident,
                "failing": 3 * in_incident,
                "unreachable": 0,
            }
            add_sample(
                path,
                now - (age - 1) * span.step_s,
                {HOST: host, RING: ring, **dict.fromkeys(groups, service)},
            )
