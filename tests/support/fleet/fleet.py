"""A fleet of real supervisors of one ring on loopback, that run one group of the test service."""

from __future__ import annotations

import os
import signal
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from hart.root import Root
from steadlib.errors import SteadError
from tests.support.fleet.web_service import give_port, lay_web
from tests.support.ports import free_port
from tests.support.supervisor.real_supervisor import Supervised, supervised
from tests.support.waiting import DEADLINE_S, until

GROUP = "web.default"


class Fleet:
    """`hosts` in the order in which they were started; the last one is `watcher`, which runs no
    service.
    """

    def __init__(
        self, hosts: list[Supervised], gateways: list[int], start: Callable[[int], Supervised]
    ) -> None:
        self.members, self.watcher = hosts[:-1], hosts[-1]
        self.gateways, self._start = gateways, start

    def boot(self, host: Supervised) -> Supervised:
        """Start one again that was stopped."""
        number = self.members.index(host)
        self.members[number] = self._start(number)
        return self.members[number]

    def lay(self, number: int, **nature: Any) -> str:
        """Install a release everywhere."""
        return {lay_web(host.root, number, **nature) for host in self.members}.pop()

    def status(self, host: Supervised | None = None) -> dict[str, Any]:
        found: dict[str, Any] = (host or self.watcher).ask("deploy status", group=GROUP)
        return found

    def deploy(self, ident: str, **fields: Any) -> dict[str, Any]:
        found: dict[str, Any] = self.watcher.ask(
            "deploy start", group=GROUP, release=ident, by="ann", **fields
        )
        return found

    def until(self, what: str, true: Callable[[], object], *, within_s: float = DEADLINE_S) -> None:
        until(what, true, within_s=within_s, retry_on=(SteadError,), details=self.told)

    def until_over(
        self, host: Supervised | None = None, *, within_s: float = DEADLINE_S
    ) -> dict[str, Any]:
        """The status when the change is over, as this host sees it: the one that was asked to begin
        it knows of it at once.
        """
        self.until("the change is over", lambda: not self.status(host)["open"], within_s=within_s)
        return self.status(host)

    def told(self) -> str:
        try:
            found = self.status()
        except SteadError as error:
            return str(error)
        rows = "\n".join(f"  {row['host']} {row['step']} {row['because']}" for row in found["rows"])
        return f"{found['result']}: {found.get('because')}\n{rows}"

    def releases(self) -> list[str]:
        """What each member runs: the last digits of its release."""
        return [str(host.row("web")["release"])[-4:] for host in self.members]

    def all_serve(self, ident: str) -> bool:
        return all(
            row["state"] == "ready" and row["release"] == ident
            for row in (host.row("web") for host in self.members)
        )

    def named(self, name: str) -> Supervised:
        """The member that a status calls so: its host's name with the first digits of its id, for
        all have one name here.
        """
        for host in self.members:
            if host.ask("sup status")["member_id"][:8] in name:
                return host
        raise LookupError(name)

    def switching(self) -> str:
        """Who has its turn, or nothing."""
        return next(
            (row["host"] for row in self.status()["rows"] if row["step"] == "switching"), ""
        )


def kill_supervisor(host: Supervised) -> None:
    """The supervisor alone; its holder starts another."""
    os.kill(host.ask("sup status")["pid"], signal.SIGKILL)


@contextmanager
def fleet(
    tmp_path: Path,
    count: int,
    *,
    strategy: str = "rolling",
    options: dict[str, Any] | None = None,
    environ: Callable[[int], dict[str, str]] = lambda _: {},
    more: Sequence[str] = (),
    hostnames: Sequence[str] = (),
    **policy: Any,
) -> Iterator[Fleet]:
    """So many members, all serving release 1, and one host that only watches. `more`: arguments of
    `sup run`.
    """
    names = [f"h{number + 1}" for number in range(count)] + ["watcher"]
    ports = [free_port() for _ in names]
    gateways = [free_port() for _ in names]
    with ExitStack() as stack:

        def start(number: int) -> Supervised:
            peers = [f"--peer=127.0.0.1:{ports[0 if number else 1]}"]
            arguments = [
                f"--listen-gossip=127.0.0.1:{ports[number]}",
                *peers,
                f"--listen-http=127.0.0.1:{gateways[number]}",
                *more,
            ]
            if hostnames:
                arguments.append(f"--hostname={hostnames[number]}")
            return stack.enter_context(
                supervised(
                    Root(tmp_path / names[number]),
                    *arguments,
                    "--update-period=2",
                    env=environ(number),
                )
            )

        for name in names[:-1]:
            lay_web(Root(tmp_path / name), 1)
            give_port(Root(tmp_path / name), free_port())
        made = Fleet([start(number) for number in range(len(names))], gateways, start)
        hosts = [*made.members, made.watcher]
        for host in made.members:
            host.load(
                "t/web",
                wait_s=0,
                strategy=strategy,
                policy={"min_healthy_time": "1s", "deadline": "60s", **policy},
                **(options or {}),
            )
        made.until(
            "all serve", lambda: all(host.row("web")["state"] == "ready" for host in made.members)
        )
        made.until(
            "all know all",
            lambda: all(
                sum(
                    row["key"].endswith("/service/web.default")
                    for row in host.ask("ring records", prefix="member/")["rows"]
                )
                == count
                for host in hosts
            ),
        )
        yield made
