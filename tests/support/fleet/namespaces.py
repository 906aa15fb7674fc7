"""Network namespaces, one for each host, on bridges of their own: a partition is a host's cable in
another bridge. Needs root.
"""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress


def ip(*words: str) -> None:
    subprocess.run(["ip", *words], check=True, capture_output=True, timeout=20)


class Network:
    """`within(n)` is the command that runs a program in the namespace of host n; its address is
    `address(n)`.
    """

    def __init__(self, count: int) -> None:
        self.mark = f"s{os.getpid() % 10_000}"
        self.count = count

    def space(self, number: int) -> str:
        return f"{self.mark}n{number}"

    def address(self, number: int) -> str:
        return f"10.199.{os.getpid() % 250}.{number + 1}"

    def within(self, number: int) -> Sequence[str]:
        return "ip", "netns", "exec", self.space(number)

    def build(self) -> None:
        for side in (0, 1):
            ip("link", "add", f"{self.mark}b{side}", "type", "bridge")
            ip("link", "set", f"{self.mark}b{side}", "up")
        for number in range(self.count):
            space, cable, plug = (
                self.space(number),
                f"{self.mark}v{number}",
                f"{self.mark}p{number}",
            )
            ip("netns", "add", space)
            ip("link", "add", cable, "type", "veth", "peer", "name", plug, "netns", space)
            ip("link", "set", cable, "master", f"{self.mark}b0", "up")
            ip("-n", space, "addr", "add", f"{self.address(number)}/24", "dev", plug)
            ip("-n", space, "link", "set", plug, "up")
            ip("-n", space, "link", "set", "lo", "up")

    def part(self, others: Sequence[int]) -> None:
        """These hosts are on the other side from now on."""
        for number in range(self.count):
            ip(
                "link",
                "set",
                f"{self.mark}v{number}",
                "master",
                f"{self.mark}b{int(number in others)}",
            )

    def heal(self) -> None:
        self.part([])

    def remove(self) -> None:
        for number in range(self.count):
            with suppress(subprocess.SubprocessError):
                ip("netns", "del", self.space(number))
            with suppress(subprocess.SubprocessError):
                ip("link", "del", f"{self.mark}v{number}")
        for side in (0, 1):
            with suppress(subprocess.SubprocessError):
                ip("link", "del", f"{self.mark}b{side}")


def possible() -> str:
    """Why there can be no namespaces here; empty when there can."""
    if os.geteuid() != 0:
        return "only root makes network namespaces"
    network = Network(1)
    try:
        network.build()
    except (OSError, subprocess.SubprocessError) as error:
        return f"this system makes no network namespaces: {error}"
    finally:
        network.remove()
    return ""


@contextmanager
def network(count: int) -> Iterator[Network]:
    made = Network(count)
    try:
        made.build()
        yield made
    finally:
        made.remove()
