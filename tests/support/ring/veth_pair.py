"""Two network namespaces that are connected by a veth pair. Requires root.

Each namespace has only a loopback address until a test adds others.
"""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress

from tests.support.fleet.namespaces import ip


class VethPair:
    """A virtual link between two hosts, which are numbered 0 and 1."""

    def __init__(self) -> None:
        self._prefix = f"c{os.getpid() % 100_000}"

    def get_namespace(self, number: int) -> str:
        return f"{self._prefix}n{number}"

    def get_interface(self, number: int) -> str:
        return f"{self._prefix}p{number}"

    def within(self, number: int) -> Sequence[str]:
        """Return the command prefix that runs a program on the host."""
        return "ip", "netns", "exec", self.get_namespace(number)

    def build(self) -> None:
        for number in (0, 1):
            ip("netns", "add", self.get_namespace(number))
            ip("-n", self.get_namespace(number), "link", "set", "lo", "up")
        ends = [
            ("name", self.get_interface(number), "netns", self.get_namespace(number))
            for number in (0, 1)
        ]
        ip("link", "add", *ends[0], "type", "veth", "peer", *ends[1])
        for number in (0, 1):
            ip("-n", self.get_namespace(number), "link", "set", self.get_interface(number), "up")

    def add_address(self, number: int, address: str) -> None:
        """Add an address in CIDR notation to the host's interface."""
        ip(
            "-n",
            self.get_namespace(number),
            "addr",
            "add",
            address,
            "dev",
            self.get_interface(number),
            *(["nodad"] if ":" in address else []),
        )

    def remove_address(self, number: int, address: str) -> None:
        ip(
            "-n",
            self.get_namespace(number),
            "addr",
            "del",
            address,
            "dev",
            self.get_interface(number),
        )

    def remove(self) -> None:
        for number in (0, 1):
            with suppress(subprocess.SubprocessError):
                ip("netns", "del", self.get_namespace(number))


@contextmanager
def veth_pair() -> Iterator[VethPair]:
    pair = VethPair()
    try:
        pair.build()
        yield pair
    finally:
        pair.remove()
