"""Helpers for running a ring of real supervisors on loopback.

`DB` and `APP` are the files of two sample packages. `APP` binds to the port that `DB` exports.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from hart.keys.cache import KeyCache, RingKey, generate_ring_key
from hart.root import Root
from tests.support.ports import free_port
from tests.support.supervisor.real_supervisor import RealSupervisor, run_supervisor

KEY = generate_ring_key("prod", "20260101000000")
RUN = "#!/bin/sh\nexec sleep 1000\n"
DB = {
    "default.toml": "port = 7000\n",
    "EXPORTS": "port=port\n",
    "config/db.conf": "port={{cfg.port}}\n",
    "config/service.json": "",
    "service.toml": "",
    "hooks/run": RUN,
}
APP = {
    "BINDS": "db=port\n",
    "config/app.conf": "{{#each bind.db.members as |m|}}db={{m.sys.ip}}:{{m.cfg.port}}\n{{/each}}",
    "config/service.json": "",
    "service.toml": "",
    "hooks/run": RUN,
    "hooks/reconfigure": "#!/bin/sh\ntrue\n",
}


class LocalRing:
    """A set of named supervisors that all use the first supervisor as their peer."""

    def __init__(self, path: Path, stack: ExitStack, *, key: RingKey | None = KEY) -> None:
        self.path, self._stack, self._key = path, stack, key
        self.ports: dict[str, int] = {}

    def root(self, name: str) -> Root:
        return Root(self.path / name)

    def start(self, name: str, *arguments: str) -> RealSupervisor:
        root = self.root(name)
        if self._key is not None:
            KeyCache(root.keys).store(self._key)
        port = self.ports.setdefault(name, free_port())
        first_port = next(iter(self.ports.values()))
        options = [
            f"--listen-gossip=127.0.0.1:{port}",
            f"--peer=127.0.0.1:{first_port}",
            "--no-mdns",
            "--http-disable",
            "--network=local",
        ]
        return self._stack.enter_context(run_supervisor(root, *options, *arguments))


@contextmanager
def local_ring(path: Path, **options: RingKey | None) -> Iterator[LocalRing]:
    with ExitStack() as stack:
        yield LocalRing(path, stack, **options)


def get_member_health(host: RealSupervisor) -> dict[str, str]:
    """Return the health of each member as this host sees it, by member ID."""
    return {row["member"]: row["health"] for row in host.send_command("ring members")["rows"]}


def wait_for_ring(*hosts: RealSupervisor) -> None:
    """Wait until every host sees at least `len(hosts)` live members."""
    for host in hosts:
        host.until(
            f"{len(hosts)} members are alive",
            lambda host=host: list(get_member_health(host).values()).count("alive") >= len(hosts),
        )
