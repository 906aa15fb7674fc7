"""Encode and parse the fact in which a host lists its clients of isolated services on other hosts.

The census lacks stopped services and idle jobs, but their hosts must be admitted for `svc exec` and
for the next run. A host without such clients does not publish this fact.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import lru_cache, partial
from typing import Final

import msgspec

from steadlib.errors import InputError
from steadlib.limits import RING_FACT_MAX
from steadlib.wire import decode, encode
from supervisor.features.firewall.core.peers import Peer, list_addresses
from supervisor.features.firewall.core.ports import LocalService
from supervisor.gossip.messages import MemberHealth, Record
from supervisor.gossip.records.records import Records
from supervisor.model.groups.census_cache import HealthLookup
from supervisor.model.groups.fact_view import read_group_rows

CLIENTS_FACT: Final = "clients"
FACTS_CACHED: Final = 8192


class Client(msgspec.Struct, omit_defaults=True):
    """A loaded service that may connect to an isolated service."""

    group: str
    binds: tuple[str, ...] = ()
    routes: bool = False


class ClientsFact(msgspec.Struct):
    """The addresses of a host, and its clients."""

    addresses: tuple[str, ...]
    clients: list[Client]


def encode_clients(services: Iterable[LocalService], addresses: tuple[str, ...]) -> bytes:
    """Encode the fact. If it is too large, leave out first the services that are not stopped."""
    ordered = sorted(services, key=lambda service: not service.is_stopped)
    clients = [Client(item.group, item.binds, item.receives_routes) for item in ordered]
    while len(body := encode(msgspec.to_builtins(ClientsFact(addresses, clients)))) > RING_FACT_MAX:
        del clients[len(clients) * 9 // 10 :]
    return body


def read_clients(records: Records, own_id: str, get_health: HealthLookup) -> Iterator[Peer]:
    """Yield the clients on other hosts."""
    for member in sorted(records.find_members_with_fact(CLIENTS_FACT)):
        if member.hex() == own_id or get_health(member) in (None, MemberHealth.DEPARTED):
            continue
        parse = partial(_parse_clients, member_id=member.hex())
        yield from read_group_rows(records, member, CLIENTS_FACT, parse)


@lru_cache(maxsize=FACTS_CACHED)
def _parse_clients(record: Record, member_id: str) -> tuple[Peer, ...]:
    try:
        table = decode(record.body or b"", thing=record.key, limit=RING_FACT_MAX)
        fact = msgspec.convert(table, ClientsFact)
        addresses = list_addresses(*fact.addresses)
    except InputError, ValueError:
        return ()
    return tuple(
        Peer(
            member_id=member_id,
            group=client.group,
            addresses=addresses,
            binds=client.binds,
            receives_routes=client.routes,
        )
        for client in fact.clients
    )
