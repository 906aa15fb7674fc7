"""Tests for parsing the kernel's socket tables in /proc/net."""

import os
import socket
from ipaddress import ip_address

import pytest

from steadlib.linux.listeners import Listener, parse_address, parse_listeners, read_listeners


def row(local: str, state: str, inode: int) -> str:
    return (
        f"   0: {local} 00000000:0000 {state} 00000000:00000000 00:00000000 00000000     0        "
        f"0 {inode} 1 0 100 0 0 10 0\n"
    )


def test_connections_and_truncated_rows_are_skipped() -> None:
    """State 0A is LISTEN and 01 is ESTABLISHED. Ports are hexadecimal, so 22C4 is 8900."""
    rows = [
        row("00000000:22C4", "0A", inode=1),
        "cut off: 01",
        row("00000000:22C5", "0A", inode=2),
        row("00000000:22C4", "01", inode=3),
    ]
    assert list(parse_listeners(rows, "tcp")) == [
        Listener("0.0.0.0", port=8900, inode=1),
        Listener("0.0.0.0", port=8901, inode=2),
    ]


@pytest.mark.parametrize(
    ("digits", "address"),
    [
        ("0100007F", "127.0.0.1"),
        ("00000000000000000000000000000000", "::"),
        ("00000000000000000000000001000000", "::1"),
        ("0000000000000000FFFF00000100007F", "::ffff:127.0.0.1"),
    ],
)
def test_hex_address_is_parsed_in_host_byte_order(
    digits: str, address: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sys.byteorder", "little")
    assert parse_address(digits) == str(ip_address(address))


def test_real_tcp_and_udp_sockets_are_listed() -> None:
    with (
        socket.create_server(("127.0.0.1", 0)) as tcp,
        socket.socket(type=socket.SOCK_DGRAM) as udp,
    ):
        udp.bind(("127.0.0.1", 0))
        for protocol, server in (("tcp", tcp), ("udp", udp)):
            assert Listener(*server.getsockname(), os.fstat(server.fileno()).st_ino) in list(
                read_listeners(protocol)
            )
