"""Tests for deciding which of a host's ports belong to which isolated service.

The firewall closes an assigned port to everyone except the service's allowed clients. A scan is the
list of listening sockets at one point in time.
"""

import pytest
from msgspec.structs import replace

from supervisor.features.firewall.core.ports import (
    OTHER_PROGRAM,
    Listener,
    LocalService,
    assign_ports,
)
from supervisor.model.groups.exposure import TCP, UDP, Port

EPHEMERAL = range(32768, 61000)


def make_service(name: str, *numbers: int) -> LocalService:
    ports = tuple(Port(TCP, number) for number in numbers)
    return LocalService(name=name, group=name, uids=(), is_isolated=True, declared_ports=ports)


def make_listener(owner: str, number: int, address: str = "::", protocol: str = TCP) -> Listener:
    return Listener(Port(protocol, number, address), owner)


def assign(services, *scans):
    """Return each service's closed ports after the scans. In a scan of `[]`, nothing listens."""
    owners = {}
    for listeners in scans:
        ports, owners = assign_ports(services, listeners, owners, EPHEMERAL)
    return ports


def test_declared_ports_are_closed_before_the_service_listens():
    assert assign([make_service("db", 5432)], []) == {"db": (Port(TCP, 5432),)}


def test_a_stopped_service_has_no_ports():
    owners = {Port(TCP, 9000): "db"}
    stopped = replace(make_service("db", 5432), is_stopped=True)
    ports, new_owners = assign_ports(
        [stopped], listeners=[], last_owners=owners, ephemeral=EPHEMERAL
    )
    assert ports == {"db": ()}
    assert new_owners == {}


@pytest.mark.parametrize("protocol", [TCP, UDP])
def test_an_undeclared_port_stays_closed_until_another_program_takes_it(protocol):
    own, foreign = (make_listener(name, 9000, protocol=protocol) for name in ("db", OTHER_PROGRAM))
    assert assign([make_service("db")], [own], [], []) == {"db": (Port(protocol, 9000),)}
    assert assign([make_service("db")], [own], [foreign], []) == {"db": ()}


def test_ssh_is_never_closed_in_advance():
    assert assign([make_service("git", 22)], []) == {"git": ()}
    assert assign([make_service("git", 22)], [make_listener("git", 22)], []) == {"git": ()}


def test_declared_port_used_by_another_program_stays_open_during_its_restart():
    assert assign([make_service("git", 2222)], [make_listener(OTHER_PROGRAM, 2222)], [], []) == {
        "git": ()
    }


def test_a_service_that_shares_a_port_number_gets_only_its_own_address():
    scan = [make_listener(OTHER_PROGRAM, 22, "10.0.0.1"), make_listener("git", 22, "10.0.0.2")]
    assert assign([make_service("git", 22)], scan) == {"git": (Port(TCP, 22, "10.0.0.2"),)}


def test_client_exporting_its_servers_port_is_not_assigned_it_during_restart():
    services = [make_service("app", 5432), make_service("db", 5432)]
    assert assign(services, [make_listener("db", 5432)], []) == {
        "app": (),
        "db": (Port(TCP, 5432),),
    }


def test_ephemeral_ports_are_closed_only_for_tcp_and_only_while_in_use():
    scan = [make_listener("app", 40000), make_listener("app", 40001, protocol=UDP)]
    assert assign([make_service("app")], scan) == {"app": (Port(TCP, 40000),)}
    assert assign([make_service("app")], scan, []) == {"app": ()}


def test_a_service_that_shares_its_declared_port_keeps_it_during_a_restart():
    own, foreign = make_listener("db", 5432, "10.0.0.1"), make_listener(OTHER_PROGRAM, 5432, "::1")
    services, scans = [make_service("db", 5432)], [[own, foreign], [foreign], [foreign]]
    # While db restarts and the other program listens, only db's own address stays closed.
    assert assign(services, *scans) == {"db": (own.port,)}
    # Once nothing listens, the port is closed on all addresses.
    assert assign(services, *scans, []) == {"db": (Port(TCP, 5432),)}
    # The port opens if the other program takes db's address or a wildcard address.
    for address in ("10.0.0.1", "0.0.0.0", "::"):
        assert assign(services, *scans, [make_listener(OTHER_PROGRAM, 5432, address)]) == {"db": ()}


def test_port_stays_closed_while_service_switches_to_new_user():
    """The process still runs as its old user, 900, so its socket looks like another program's."""
    converting = replace(make_service("db", 5432), uids=(900,))
    assert assign([converting], [make_listener(OTHER_PROGRAM, 5432)], []) == {
        "db": (Port(TCP, 5432),)
    }
