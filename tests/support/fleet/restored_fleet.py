"""Real hosts that got their releases from a real depot, with a history to go back in."""

from __future__ import annotations

import json
import math
import time
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from hart.ident import Ident
from hart.root import Root
from supervisor.base import clock
from tests.support.fleet.web_service import give_port, lay_web
from tests.support.ports import free_port
from tests.support.supervisor.real_depot import TestDepot, depot
from tests.support.supervisor.real_supervisor import Supervised, supervised

GROUP = "web.default"
# of the rollouts that make the history
FAST = {"max_unavailable": "100%", "min_healthy_time": "0s"}


@dataclass(frozen=True, slots=True)
class ChangedFleet:
    """At `moment` all ran release 1 and said "then"; now they run release 3 and say "now".
    `watcher` runs no service.
    """

    members: list[Supervised]
    watcher: Supervised
    ports: list[int]
    moment: str

    def answers(self) -> list[tuple[int, str]]:
        """The release and the word of each service, as its clients get them."""
        found = []
        for port in self.ports:
            with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(
                f"http://127.0.0.1:{port}/", timeout=10
            ) as answer:
                said = json.load(answer)
            found.append((said["release"], said["word"]))
        return found


def publish(store: TestDepot, number: int) -> str:
    """Upload a release with the default drain."""
    release = lay_web(store.bench, number)
    package = store.bench.package(Ident.parse(release))
    settings = package / "service.toml"
    settings.write_text(settings.read_text().replace("[drain]\nwait_s = 2\n", ""))
    (package / "RELOCATABLE").write_text("yes\n")
    store.upload(Ident.parse(release), "unstable")
    return release


@contextmanager
def changed_fleet(path: Path, count: int, *, min_healthy_time: str) -> Iterator[ChangedFleet]:
    """The depot is stopped."""
    gossip, ports, hosts = (
        [free_port() for _ in range(count + 1)],
        [free_port() for _ in range(count)],
        list[Supervised](),
    )
    with ExitStack() as stack:
        with depot(path / "depot") as store:
            store.stead("pkg", "promote", publish(store, 1), "stable")
            for number, port in enumerate(gossip):
                root = Root(path / f"h{number}")
                store.trusted_by(root)
                ring = [
                    f"--listen-gossip=127.0.0.1:{port}",
                    f"--peer=127.0.0.1:{gossip[0 if number else 1]}",
                    "--no-mdns",
                ]
                hosts.append(
                    stack.enter_context(
                        supervised(
                            root,
                            *ring,
                            "--http-disable",
                            f"--hostname=h{number}",
                            f"--url={store.url}",
                        )
                    )
                )
            for host, port in zip(hosts, ports, strict=False):
                give_port(host.root, port)
                host.until(
                    "the ring is complete",
                    lambda host=host: host.ask("ring status")["counts"]["alive"] == len(hosts),
                )
                host.load(
                    "t/web",
                    strategy="rolling",
                    url=store.url,
                    policy={"min_healthy_time": min_healthy_time},
                )
            first = hosts[0]
            first.until(
                "all serve", lambda: first.ask("deploy status")["groups"][0]["serving"] == count
            )
            first.ask(
                "config apply",
                group=GROUP,
                body=b'word = "then"\nweb.domains = ["then.example.org"]\n',
                policy=FAST,
            )
            moment = math.ceil(clock.wall())
            time.sleep(moment - clock.wall())
            first.ask(
                "deploy start", group=GROUP, release=publish(store, 2), policy=FAST, wait_s=120
            )
            body = b'word = "now"\nweb.domains = ["now.example.org"]\n'
            first.ask(
                "deploy start",
                group=GROUP,
                release=(last := publish(store, 3)),
                body=body,
                policy=FAST,
                wait_s=120,
            )
            store.stead("pkg", "promote", last, "stable")
        hosts[-1].until(
            "it knows the end",
            lambda: hosts[-1].ask("deploy status", group=GROUP)["result"] == "done",
        )
        yield ChangedFleet(hosts[:-1], hosts[-1], ports, clock.format_timestamp(moment))
