"""Two hosts on one cable: network namespaces without any address but loopback until a test gives
them some. Needs root.
"""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress

from tests.support.fleet.namespaces import ip


class Cable:
    """`within(n)` is the command that runs a program on host n, which is 0 or 1."""

    def __init__(self) -> None:
        self._mark = f"c{os.getpid() % 100_000}"

    def space(self, number: int) -> str:
        return f"{self._mark}n{number}"

    def plug(self, number: int) -> str:
        return f"{self._mark}p{number}"

    def within(self, number: int) -> Sequence[str]:
        return "ip", "netns", "exec", self.space(number)

    def build(self) -> None:
        for number in (0, 1):
            ip("netns", "add", self.space(number))
            ip("-n", self.space(number), "link", "set", "lo", "up")
        ends = [("name", self.plug(number), "netns", self.space(number)) for number in (0, 1)]
        ip("link", "add", *ends[0], "type", "veth", "peer", *ends[1])
        for number in (0, 1):
            ip("-n", self.space(number), "link", "set", self.plug(number), "up")

    def give(self, number: int, address: str) -> None:
        """`address` with the length of its prefix."""
        ip(
            "-n",
            self.space(number),
            "addr",
            "add",
            address,
            "dev",
            self.plug(number),
            *(["nodad"] if ":" in address else []),
        )

    def take(self, number: int, address: str) -> None:
        ip("-n", self.space(number), "addr", "del", address, "dev", self.plug(number))

    def remove(self) -> None:
        for number in (0, 1):
            with suppress(subprocess.SubprocessError):
                ip("netns", "del", self.space(number))


@contextmanager
def cable() -> Iterator[Cable]:
    made = Cable()
    try:
        made.build()
        yield made
    finally:
        made.remove()
