"""Tests for the record in which a host lists its clients of isolated (firewalled) services.

The record is a fact: it is replicated to the other hosts, which then admit these clients.
"""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from steadlib.wire import encode
from supervisor.features.firewall.core.clients import CLIENTS_FACT, encode_clients, read_clients
from supervisor.features.firewall.core.ports import LocalService
from supervisor.gossip.messages import MemberHealth
from tests.support.ring.records import ME, PEER, fact, make_record_store

APP = LocalService(name="app", group="app.default", uids=(), binds=("db.default",), is_stopped=True)
BODY = encode_clients([APP], ("10.0.0.2",))


def read_peers(body=BODY, author=PEER, health=MemberHealth.ALIVE, may_run=None):
    """Store one fact, and return the clients that this host admits because of it."""
    records = make_record_store([fact(author, CLIENTS_FACT, body)])
    if may_run is not None:
        records.set_guard(SimpleNamespace(is_locked=True, may_run=may_run))
    return list(read_clients(records, ME.id.hex(), lambda _: health))


@pytest.mark.parametrize("health", [MemberHealth.ALIVE, MemberHealth.DEAD])
def test_a_published_client_is_a_peer(health):
    (peer,) = read_peers(health=health)
    assert (peer.group, peer.binds, peer.addresses) == (APP.group, APP.binds, ("10.0.0.2",))


@pytest.mark.parametrize(
    "case",
    [
        {"author": ME},  # This host's own fact.
        {"health": MemberHealth.DEPARTED},
        {"health": None},  # The author is not a known member.
        {"may_run": lambda key, group: False},  # The author is not permitted to run the client.
        {"body": None},  # The fact was deleted.
        {"body": b"\xc1"},  # This body and the following ones are malformed.
        {"body": encode({"clients": 1})},
        {"body": encode_clients([APP], ("not an address",))},
    ],
)
def test_an_unusable_fact_admits_no_host(case):
    assert not read_peers(**case)


def test_stopped_services_are_kept_if_the_fact_is_too_large():
    running = [replace(APP, group=f"app{n}.default", is_stopped=False) for n in range(300)]
    assert APP.group in [peer.group for peer in read_peers(encode_clients([*running, APP], ()))]
