"""Helpers for a simulated supervisor whose peers exist only in its tables.

tests/support/ring/large_ring.py adds the fake peers. A fact is a record that a host publishes about
itself.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from functools import cache
from unittest.mock import patch

from hart.root import Root
from supervisor.gossip.engine.core.node import Node
from supervisor.gossip.keys.identity import MemberKey, sign_record
from supervisor.gossip.messages import Record, RecordVersion
from supervisor.gossip.record_types import fact_prefix
from tests.support.supervisor.simulated_supervisor import SimulatedSupervisor, simulated


@contextmanager
def without_gossip(root: Root) -> Iterator[SimulatedSupervisor]:
    """Run a simulated supervisor with probing disabled, so that its fake peers stay alive."""
    with (
        patch.multiple(Node, tick=lambda *_: [], deadline=lambda _: math.inf),
        simulated(root, in_ring=True) as host,
    ):
        yield host


@cache
def key_of(number: int) -> MemberKey:
    return MemberKey(number.to_bytes(32, "big"))


def sign_next_fact(host: SimulatedSupervisor, number: int, fact: str, body: bytes | None) -> Record:
    """Return the next signed version of a fake peer's fact."""
    records, name = host.internals.records, f"{fact_prefix(key_of(number).id)}{fact}"
    version = RecordVersion(
        1, before.version.minor + 1 if (before := records.get(name)) is not None else 1
    )
    return sign_record(
        key_of(number), ring=records.ring, record_key=name, version=version, body=body
    )


def publish_peer_facts(
    host: SimulatedSupervisor, fact: str, bodies: Iterable[bytes | None]
) -> None:
    """Publish `bodies[n]` as a fact of fake peer n, and let the supervisor process the changes."""
    for number, body in enumerate(bodies):
        assert host.internals.records.merge(sign_next_fact(host, number, fact, body))
    host.soon(host.internals.sync.notify_services_soon)
    host.wait(2)
