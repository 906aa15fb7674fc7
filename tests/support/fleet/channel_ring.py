"""A ring (cluster) of real supervisors whose service follows a channel of a real depot.

Publishing a release of `t/web` to the depot starts a rolling update on the hosts.
"""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path
from typing import Any

from hart.root import Root
from supervisor.base.control.client import UnavailableError
from tests.support.ports import free_port
from tests.support.supervisor.real_depot import TestDepot
from tests.support.supervisor.real_supervisor import RealSupervisor, run_supervisor
from tests.support.waiting import until

GROUP = "web.default"
FIRST, SECOND, THIRD = (f"t/web/1.0/2026010100000{number}" for number in (1, 2, 3))
OPTIONS = {
    "strategy": "rolling",
    "condition": "track-channel",
    "policy": {"min_healthy_time": "0.5s", "deadline": "60s"},
}


class Ring:
    """The supervisors of one ring, and the depot from which they install packages."""

    def __init__(self, tmp_path: Path, stack: ExitStack, depot: TestDepot) -> None:
        self.tmp_path, self.stack, self.depot = tmp_path, stack, depot
        self.ports: list[int] = []
        self.hosts: list[RealSupervisor] = []
        self.update_period_s = 1

    def add_loaded(self) -> RealSupervisor:
        """Start a host that loads the service from its command line, as autoscaled hosts do."""
        return self.start("t/web", "--strategy=rolling", "--min-healthy-time=6s", "--deadline=40s")

    def add(self, **options: Any) -> RealSupervisor:
        """Start a host, wait until it has joined the ring, and load the service."""
        host = self.start()
        host.until(
            "the host has joined the ring",
            lambda: host.send_command("ring status")["counts"]["alive"] == len(self.hosts),
        )
        host.load("t/web", wait_s=0, **{**OPTIONS, "url": self.depot.url, **options})
        return host

    def start(self, *extra_arguments: str) -> RealSupervisor:
        """Start a supervisor that joins the ring through the first host."""
        root = Root(self.tmp_path / f"h{len(self.hosts)}")
        root.path.mkdir()
        self.depot.install_key_in(root)
        self.ports.append(free_port())
        peers = [f"--peer=127.0.0.1:{self.ports[0]}"] if self.hosts else []
        arguments = [
            f"--listen-gossip=127.0.0.1:{self.ports[-1]}",
            *peers,
            "--http-disable",
            f"--update-period={self.update_period_s}",
            f"--url={self.depot.url}",
            *extra_arguments,
        ]
        host = self.stack.enter_context(run_supervisor(root, *arguments))
        self.hosts.append(host)
        return host

    def status(self) -> dict[str, Any]:
        """Return the group's rollout status as the first host sees it."""
        status: dict[str, Any] = self.hosts[0].send_command("deploy status", group=GROUP)
        return status

    def until_all_run(self, ident: str) -> None:
        """Wait until every host runs the release `ident` and no rollout is in progress."""

        def all_run() -> bool:
            rows = [host.service_status("web") for host in self.hosts]
            are_ready = all((row["state"], row["release"]) == ("ready", ident) for row in rows)
            return are_ready and not any(
                host.send_command("deploy status", group=GROUP)["open"] for host in self.hosts
            )

        until(
            f"all hosts run {ident}",
            all_run,
            retry_on=(UnavailableError,),
            interval_s=0.2,
            details=self.status,
        )
