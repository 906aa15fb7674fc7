"""Real supervisors with a history of rollouts, for tests of rollout restore."""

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
from tests.support.fleet.web_service import assign_port, install_web_release
from tests.support.ports import free_port
from tests.support.supervisor.real_depot import TestDepot, depot
from tests.support.supervisor.real_supervisor import RealSupervisor, run_supervisor

GROUP = "web.default"
# The policy for the rollouts that create the history.
FAST_POLICY = {"max_unavailable": "100%", "min_healthy_time": "0s"}


@dataclass(frozen=True, slots=True)
class ChangedFleet:
    """Hosts whose service has been updated since the timestamp `moment`.

    At that time, the members ran release 1 with the setting `word = "then"`. They now run release 3
    with `word = "now"`. `watcher` runs no service.
    """

    members: list[RealSupervisor]
    watcher: RealSupervisor
    ports: list[int]
    moment: str

    def fetch_responses(self) -> list[tuple[int, str]]:
        """Return the release number and the `word` that each member serves over HTTP."""
        responses = []
        for port in self.ports:
            with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(
                f"http://127.0.0.1:{port}/", timeout=10
            ) as response:
                body = json.load(response)
            responses.append((body["release"], body["word"]))
        return responses


def publish(depot_server: TestDepot, number: int) -> str:
    """Upload a release that uses the default drain settings, and return its ident."""
    release = install_web_release(depot_server.build_root, number)
    package = depot_server.build_root.package(Ident.parse(release))
    settings = package / "service.toml"
    settings.write_text(settings.read_text().replace("[drain]\nwait_s = 2\n", ""))
    (package / "RELOCATABLE").write_text("yes\n")
    depot_server.upload(Ident.parse(release), "unstable")
    return release


@contextmanager
def changed_fleet(path: Path, count: int, *, min_healthy_time: str) -> Iterator[ChangedFleet]:
    """Start the hosts, roll out three releases, and stop the depot before yielding."""
    gossip_ports, ports, hosts = (
        [free_port() for _ in range(count + 1)],
        [free_port() for _ in range(count)],
        list[RealSupervisor](),
    )
    with ExitStack() as stack:
        with depot(path / "depot") as depot_server:
            depot_server.stead("pkg", "promote", publish(depot_server, 1), "stable")
            for number, port in enumerate(gossip_ports):
                root = Root(path / f"h{number}")
                depot_server.install_key_in(root)
                ring_options = [
                    f"--listen-gossip=127.0.0.1:{port}",
                    f"--peer=127.0.0.1:{gossip_ports[0 if number else 1]}",
                    "--no-mdns",
                ]
                hosts.append(
                    stack.enter_context(
                        run_supervisor(
                            root,
                            *ring_options,
                            "--http-disable",
                            f"--hostname=h{number}",
                            f"--url={depot_server.url}",
                        )
                    )
                )
            for host, port in zip(hosts, ports, strict=False):
                assign_port(host.root, port)
                host.until(
                    "the ring is complete",
                    lambda host=host: (
                        host.send_command("ring status")["counts"]["alive"] == len(hosts)
                    ),
                )
                host.load(
                    "t/web",
                    strategy="rolling",
                    url=depot_server.url,
                    policy={"min_healthy_time": min_healthy_time},
                )
            first = hosts[0]
            first.until(
                "all members are serving",
                lambda: first.send_command("deploy status")["groups"][0]["serving"] == count,
            )
            first.send_command(
                "config apply",
                group=GROUP,
                body=b'word = "then"\nweb.domains = ["then.example.org"]\n',
                policy=FAST_POLICY,
            )
            moment = math.ceil(clock.wall())
            time.sleep(moment - clock.wall())
            first.send_command(
                "deploy start",
                group=GROUP,
                release=publish(depot_server, 2),
                policy=FAST_POLICY,
                wait_s=120,
            )
            body = b'word = "now"\nweb.domains = ["now.example.org"]\n'
            first.send_command(
                "deploy start",
                group=GROUP,
                release=(last := publish(depot_server, 3)),
                body=body,
                policy=FAST_POLICY,
                wait_s=120,
            )
            depot_server.stead("pkg", "promote", last, "stable")
        hosts[-1].until(
            "the watcher sees that the rollout is done",
            lambda: hosts[-1].send_command("deploy status", group=GROUP)["result"] == "done",
        )
        yield ChangedFleet(hosts[:-1], hosts[-1], ports, clock.format_timestamp(moment))
