"""A virtual network with one namespace per host, for tests of partitions. It requires root.

A veth pair connects each host to a bridge. A partition moves some hosts to a second bridge.
"""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress


def ip(*arguments: str) -> None:
    subprocess.run(["ip", *arguments], check=True, capture_output=True, timeout=20)


class Network:
    """The namespaces and bridges for `count` hosts, which are numbered from 0."""

    def __init__(self, count: int) -> None:
        self.mark = f"s{os.getpid() % 10_000}"  # The prefix of all namespace and link names.
        self.count = count

    def space(self, number: int) -> str:
        """Return the name of a host's namespace."""
        return f"{self.mark}n{number}"

    def address(self, number: int) -> str:
        return f"10.199.{os.getpid() % 250}.{number + 1}"

    def within(self, number: int) -> Sequence[str]:
        """Return the command prefix that runs a program in a host's namespace."""
        return "ip", "netns", "exec", self.space(number)

    def build(self) -> None:
        for side in (0, 1):
            ip("link", "add", f"{self.mark}b{side}", "type", "bridge")
            ip("link", "set", f"{self.mark}b{side}", "up")
        for number in range(self.count):
            namespace, bridge_end, host_end = (
                self.space(number),
                f"{self.mark}v{number}",
                f"{self.mark}p{number}",
            )
            ip("netns", "add", namespace)
            ip(
                "link",
                "add",
                bridge_end,
                "type",
                "veth",
                "peer",
                "name",
                host_end,
                "netns",
                namespace,
            )
            ip("link", "set", bridge_end, "master", f"{self.mark}b0", "up")
            ip("-n", namespace, "addr", "add", f"{self.address(number)}/24", "dev", host_end)
            ip("-n", namespace, "link", "set", host_end, "up")
            ip("-n", namespace, "link", "set", "lo", "up")

    def part(self, others: Sequence[int]) -> None:
        """Disconnect the hosts in `others` from the remaining hosts."""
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


def find_namespace_obstacle() -> str:
    """Return why network namespaces are unavailable, or an empty string if they work."""
    if os.geteuid() != 0:
        return "network namespaces require root"
    network = Network(1)
    try:
        network.build()
    except (OSError, subprocess.SubprocessError) as error:
        return f"cannot create network namespaces: {error}"
    finally:
        network.remove()
    return ""


@contextmanager
def network(count: int) -> Iterator[Network]:
    net = Network(count)
    try:
        net.build()
        yield net
    finally:
        net.remove()
