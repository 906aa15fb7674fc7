"""A context manager that runs two real supervisors in one ring."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from hart.root import Root
from tests.support.ports import free_port
from tests.support.supervisor.real_supervisor import RealSupervisor, run_supervisor


@contextmanager
def two_hosts(
    directory: Path, install_packages: Callable[[Root], object]
) -> Iterator[tuple[RealSupervisor, RealSupervisor]]:
    """Yield two connected supervisors. `install_packages` is first called with each root."""
    first_port, second_port = free_port(), free_port()
    roots = Root(directory / "one"), Root(directory / "two")
    for root in roots:
        install_packages(root)
    options = ("--http-disable", "--network=local")
    with (
        run_supervisor(roots[0], f"--listen-gossip=127.0.0.1:{first_port}", *options) as one,
        run_supervisor(
            roots[1],
            f"--listen-gossip=127.0.0.1:{second_port}",
            f"--peer=127.0.0.1:{first_port}",
            *options,
        ) as two,
    ):
        for host in (one, two):
            host.until(
                "both hosts are ring members",
                lambda host=host: len(host.send_command("ring members")["rows"]) == 2,
            )
        yield one, two
