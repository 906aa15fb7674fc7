"""DESCRIBE ME."""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path
from typing import Any

from hart.root import Root
from tests.support.ports import free_port
from tests.support.supervisor.real_depot import TestDepot
from tests.support.supervisor.real_supervisor import Supervised, supervised

GROUP = "web.default"
FIRST, SECOND, THIRD = (f"t/web/1.0/2026010100000{number}" for number in (1, 2, 3))
OPTIONS = {
    "strategy": "rolling",
    "condition": "track-channel",
    "policy": {"min_healthy_time": "0.5s", "deadline": "60s"},
}


class Ring:
    """Hosts of one ring and their depot."""

    def __init__(self, tmp_path: Path, stack: ExitStack, place: TestDepot) -> None:
        self.tmp_path, self.stack, self.depot = tmp_path, stack, place
        self.ports: list[int] = []
        self.hosts: list[Supervised] = []
        self.update_period_s = 1

    def add_loaded(self) -> Supervised:
        """As a host of an autoscaling group boots: one command, and its service is there."""
        return self.start("t/web", "--strategy=rolling", "--min-healthy-time=6s", "--deadline=40s")

    def add(self, **options: Any) -> Supervised:
        host = self.start()
        host.until(
            "it is in the ring",
            lambda: host.ask("ring status")["counts"]["alive"] == len(self.hosts),
        )
        host.load("t/web", wait_s=0, **{**OPTIONS, "url": self.depot.url, **options})
        return host

    def start(self, *more: str) -> Supervised:
        root = Root(self.tmp_path / f"h{len(self.hosts)}")
        root.path.mkdir()
        self.depot.trusted_by(root)
        self.ports.append(free_port())
        peers = [f"--peer=127.0.0.1:{self.ports[0]}"] if self.hosts else []
        arguments = [
            f"--listen-gossip=127.0.0.1:{self.ports[-1]}",
            *peers,
            "--http-disable",
            f"--update-period={self.update_period_s}",
            f"--url={self.depot.url}",
            *more,
        ]
        host = self.stack.enter_context(supervised(root, *arguments))
        self.hosts.append(host)
        return host

    def status(self) -> dict[str, Any]:
        found: dict[str, Any] = self.hosts[0].ask("deploy status", group=GROUP)
        return found

    def until_all_run(self, ident: str) -> None:
        def all_run() -> bool:
            rows = [host.row("web") for host in self.hosts]
            there = all((row["state"], row["release"]) == ("ready", ident) for row in rows)
            return there and not any(
                host.ask("deploy status", group=GROUP)["open"] for host in self.hosts
            )

        self.hosts[0].until(f"all run {ident}: {self.status().get('because')}", all_run)
