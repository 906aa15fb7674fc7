"""Read this host's listening sockets from the tables in /proc/net. See proc_net(5)."""

import sys
from collections.abc import Iterable, Iterator
from contextlib import suppress
from ipaddress import ip_address
from typing import Final

from msgspec import Struct

TCP_LISTEN: Final = "0A"  # The value of the state column for a listening socket.


class Listener(Struct, frozen=True):
    """A listening TCP socket or a bound UDP socket. `host` is an IP address."""

    host: str
    port: int
    inode: int


def read_listeners(protocol: str = "tcp", *, process: str = "/proc/self") -> Iterator[Listener]:
    """Yield the IPv4 and IPv6 sockets of `tcp` or `udp`. An unreadable table counts as empty.

    `process` is the /proc directory of a process in the network namespace to read.
    """
    for name in (protocol, f"{protocol}6"):
        with suppress(OSError), open(f"{process}/net/{name}") as table:
            next(table, "")  # The first line has the column names.
            yield from parse_listeners(table, protocol)


def parse_listeners(rows: Iterable[str], protocol: str) -> Iterator[Listener]:
    for row in rows:
        fields = row.split(None, 10)
        if len(fields) < 10:
            continue
        local_address, state, inode = fields[1], fields[3], fields[9]
        if protocol == "tcp" and state != TCP_LISTEN:
            return  # The kernel lists listening sockets first, and many connections may follow.
        address, _, port = local_address.partition(":")
        yield Listener(parse_address(address), int(port, 16), int(inode))


def parse_address(digits: str) -> str:
    """Decode an address that is written as 32-bit words in the host's byte order."""
    words = (int(digits[start : start + 8], 16) for start in range(0, len(digits), 8))
    return str(ip_address(b"".join(word.to_bytes(4, sys.byteorder) for word in words)))
