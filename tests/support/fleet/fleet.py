"""A ring (cluster) of real supervisors on loopback, for end-to-end tests of rollouts.

The hosts run the HTTP service from web_service.py as the service group `web.default`.
"""

from __future__ import annotations

import os
import signal
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from hart.root import Root
from steadlib.errors import SteadError
from tests.support.fleet.web_service import assign_port, install_web_release
from tests.support.ports import free_port
from tests.support.supervisor.real_supervisor import RealSupervisor, run_supervisor
from tests.support.waiting import DEADLINE_S, until

GROUP = "web.default"


class Fleet:
    """The running supervisors of one ring.

    `members` run the service. `watcher` runs no service, and is used to start and observe rollouts.
    `gateways` lists the supervisors' HTTP ports, with the watcher's last.
    """

    def __init__(
        self,
        hosts: list[RealSupervisor],
        gateways: list[int],
        start: Callable[[int], RealSupervisor],
    ) -> None:
        self.members, self.watcher = hosts[:-1], hosts[-1]
        self.gateways, self._start = gateways, start

    def boot(self, host: RealSupervisor) -> RealSupervisor:
        """Restart a stopped member."""
        number = self.members.index(host)
        self.members[number] = self._start(number)
        return self.members[number]

    def install_release(self, number: int, **behaviour: Any) -> str:
        """Install release `number` on every member, and return its ident."""
        return {install_web_release(host.root, number, **behaviour) for host in self.members}.pop()

    def status(self, host: RealSupervisor | None = None) -> dict[str, Any]:
        """Return the rollout status as `host` sees it. The default is the watcher."""
        status: dict[str, Any] = (host or self.watcher).send_command("deploy status", group=GROUP)
        return status

    def deploy(self, ident: str, **fields: Any) -> dict[str, Any]:
        """Start a rollout of a release from the watcher."""
        status: dict[str, Any] = self.watcher.send_command(
            "deploy start", group=GROUP, release=ident, by="ann", **fields
        )
        return status

    def until(
        self, what: str, condition: Callable[[], object], *, within_s: float = DEADLINE_S
    ) -> None:
        until(
            what,
            condition,
            within_s=within_s,
            retry_on=(SteadError,),
            interval_s=0.1,
            details=self.format_status,
        )

    def wait_for_rollout(
        self, host: RealSupervisor | None = None, *, within_s: float = DEADLINE_S
    ) -> dict[str, Any]:
        """Wait until the rollout has finished, and return its status.

        Pass the host that started the rollout, because other hosts may not know about it yet.
        """
        self.until(
            "the rollout has finished", lambda: not self.status(host)["open"], within_s=within_s
        )
        return self.status(host)

    def format_status(self) -> str:
        """Format the rollout status for a failure message."""
        try:
            status = self.status()
        except SteadError as error:
            return str(error)
        rows = "\n".join(
            f"  {row['host']} {row['step']} {row['because']}" for row in status["rows"]
        )
        return f"{status['result']}: {status.get('because')}\n{rows}"

    def releases(self) -> list[str]:
        """Return the last four digits of the release that each member runs."""
        return [str(host.service_status("web")["release"])[-4:] for host in self.members]

    def all_serve(self, ident: str) -> bool:
        return all(
            row["state"] == "ready" and row["release"] == ident
            for row in (host.service_status("web") for host in self.members)
        )

    def find_member(self, name: str) -> RealSupervisor:
        """Return the member for a host name in the rollout status.

        All members have the same hostname, so the status adds a prefix of the member ID.
        """
        for host in self.members:
            if host.send_command("sup status")["member_id"][:8] in name:
                return host
        raise LookupError(name)

    def get_updating_host(self) -> str:
        """Return the name of the host that is being updated, or an empty string."""
        return next(
            (row["host"] for row in self.status()["rows"] if row["step"] == "switching"), ""
        )


def kill_supervisor(host: RealSupervisor) -> None:
    """Kill only the supervisor process. Its parent, the holder, then restarts it."""
    os.kill(host.send_command("sup status")["pid"], signal.SIGKILL)


@contextmanager
def fleet(
    tmp_path: Path,
    count: int,
    *,
    strategy: str = "rolling",
    options: dict[str, Any] | None = None,
    environ: Callable[[int], dict[str, str]] = lambda _: {},
    extra_arguments: Sequence[str] = (),
    hostnames: Sequence[str] = (),
    **policy: Any,
) -> Iterator[Fleet]:
    """Start `count` members that serve release 1, and a watcher.

    `environ` returns the environment variables for a host's index. `options` are the load options
    of the service, and any other keyword arguments override its rollout policy.
    """
    names = [f"h{number + 1}" for number in range(count)] + ["watcher"]
    ports = [free_port() for _ in names]
    gateways = [free_port() for _ in names]
    with ExitStack() as stack:

        def start(number: int) -> RealSupervisor:
            peers = [f"--peer=127.0.0.1:{ports[0 if number else 1]}"]
            arguments = [
                f"--listen-gossip=127.0.0.1:{ports[number]}",
                *peers,
                f"--listen-http=127.0.0.1:{gateways[number]}",
                *extra_arguments,
            ]
            if hostnames:
                arguments.append(f"--hostname={hostnames[number]}")
            return stack.enter_context(
                run_supervisor(
                    Root(tmp_path / names[number]),
                    *arguments,
                    "--update-period=2",
                    env=environ(number),
                )
            )

        for name in names[:-1]:
            install_web_release(Root(tmp_path / name), 1)
            assign_port(Root(tmp_path / name), free_port())
        cluster = Fleet([start(number) for number in range(len(names))], gateways, start)
        hosts = [*cluster.members, cluster.watcher]
        for host in cluster.members:
            host.load(
                "t/web",
                wait_s=0,
                strategy=strategy,
                policy={"min_healthy_time": "1s", "deadline": "60s", **policy},
                **(options or {}),
            )
        cluster.until(
            "all members are ready",
            lambda: all(host.service_status("web")["state"] == "ready" for host in cluster.members),
        )
        cluster.until(
            "every host knows all members",
            lambda: all(
                sum(
                    row["key"].endswith("/service/web.default")
                    for row in host.send_command("ring records", prefix="member/")["rows"]
                )
                == count
                for host in hosts
            ),
        )
        yield cluster
