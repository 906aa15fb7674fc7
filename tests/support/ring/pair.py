"""Two supervisors in one ring."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from hart.root import Root
from tests.support.ports import free_port
from tests.support.supervisor.real_supervisor import Supervised, supervised


@contextmanager
def two_hosts(
    folder: Path, lay: Callable[[Root], object]
) -> Iterator[tuple[Supervised, Supervised]]:
    """`lay` installs packages under each root."""
    first, second = free_port(), free_port()
    roots = Root(folder / "one"), Root(folder / "two")
    for root in roots:
        lay(root)
    options = ("--http-disable", "--network=local")
    with (
        supervised(roots[0], f"--listen-gossip=127.0.0.1:{first}", *options) as one,
        supervised(
            roots[1], f"--listen-gossip=127.0.0.1:{second}", f"--peer=127.0.0.1:{first}", *options
        ) as two,
    ):
        for host in (one, two):
            host.until(
                "they know each other", lambda host=host: len(host.ask("ring members")["rows"]) == 2
            )
        yield one, two
