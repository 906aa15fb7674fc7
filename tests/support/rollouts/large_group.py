"""A simulated supervisor among many hosts that exist only in its tables (fleet/many.py)."""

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
from tests.support.supervisor.simulated_supervisor import Simulated, simulated


@contextmanager
def without_gossip(root: Root) -> Iterator[Simulated]:
    """It is in a ring, and sends nothing: it would find that the other hosts do not answer."""
    with (
        patch.multiple(Node, tick=lambda *_: [], deadline=lambda _: math.inf),
        simulated(root, in_ring=True) as host,
    ):
        yield host


@cache
def key_of(number: int) -> MemberKey:
    return MemberKey(number.to_bytes(32, "big"))


def signed(host: Simulated, number: int, fact: str, body: bytes | None) -> Record:
    """The next version of a fact of one of the other hosts."""
    records, name = host.inside.records, f"{fact_prefix(key_of(number).id)}{fact}"
    version = RecordVersion(
        1, before.version.minor + 1 if (before := records.get(name)) is not None else 1
    )
    return sign_record(
        key_of(number), ring=records.ring, record_key=name, version=version, body=body
    )


def tell(host: Simulated, fact: str, bodies: Iterable[bytes | None]) -> None:
    """A fact of the first hosts, one body for each. Then some time passes."""
    for number, body in enumerate(bodies):
        assert host.inside.records.merge(signed(host, number, fact, body))
    host.soon(host.inside.sync.notify_services_soon)
    host.wait(2)
