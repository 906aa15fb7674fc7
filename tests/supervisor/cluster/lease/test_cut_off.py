"""A host that is cut off knows no leader, and one that is stopped makes room: real supervisors in
namespaces of their own.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from hart.keys.cache import KeyCache
from hart.root import Root
from tests.support.fleet.namespaces import Network, network, possible
from tests.support.ring.real_ring import KEY, healths
from tests.support.supervisor.real_supervisor import (
    RECONFIGURE,
    RUN,
    Supervised,
    config,
    lay_package,
    supervised,
)

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(600),
    pytest.mark.skipif(bool(possible()), reason="needs network namespaces"),
]

NAMES = config(
    ', "term": {{svc.leader_term}}, "leads": {{toJson svc.me.leader}}, "leader": '
    '"{{svc.leader.sys.hostname}}"'
)
FAILS = "#!/bin/sh\n{{#unless svc.leader}}exit 1{{/unless}}\n"
KNOWS_TERM = RUN.replace("exec", 'echo "term=$LEADER_TERM" >>{{sh pkg.svc_data_path}}/terms\nexec')
TOLD = {  # by service, the files that tell its process of the leader
    "reconfigures": {"config/service.json": NAMES, "hooks/reconfigure": RECONFIGURE},
    "fails-to": {"config/service.json": NAMES, "hooks/reconfigure": FAILS},
    "restarts": {"config/service.json": NAMES},
    "environment": {"hooks/run": KNOWS_TERM},
}


@pytest.fixture
def net() -> Iterator[Network]:
    with network(3) as made:
        yield made


def start(
    path: Path, net: Network, stack: ExitStack, services: Mapping[str, Mapping[str, str]]
) -> list[Supervised]:
    """Three hosts with these services. The first host leads all groups."""
    hosts = []
    for number in range(3):
        root = Root(path / f"h{number}")
        KeyCache(root.keys).store(KEY)
        for name, files in services.items():
            lay_package(root, f"t/{name}/1/20260101000000", files=files)
        peer = f"--peer={net.address(0 if number else 1)}"
        options = (peer, "--no-mdns", "--http-disable", "--network=local")
        hosts.append(stack.enter_context(supervised(root, *options, within=net.within(number))))
    hosts[0].until(
        "all know all",
        lambda: all(list(healths(host).values()).count("alive") == 3 for host in hosts),
    )
    ids = [host.ask("sup status")["member_id"] for host in hosts]
    for name in services:
        hosts[0].ask("lease electorate", group=f"{name}.default", hosts=ids)
        # only a host that runs the service can lead
        hosts[0].load(f"t/{name}", wait_s=0, topology="leader")
    hosts[0].until(
        "it leads",
        lambda: all(ids[0][:8] in (status(hosts[0], name)["leader"] or "") for name in services),
    )
    for host in hosts[1:]:
        for name in services:
            host.load(f"t/{name}", wait_s=0, topology="leader")
    hosts[0].until(
        "all are ready",
        lambda: all(host.row(name)["state"] == "ready" for host in hosts for name in services),
    )
    return hosts


def status(host: Supervised, name: str) -> dict[str, Any]:
    found: dict[str, Any] = host.ask("lease status", group=f"{name}.default")
    return found


def rendered(host: Supervised, name: str) -> dict[str, Any]:
    return dict(json.loads((host.root.service(name) / "config" / "service.json").read_text()))


def terms(host: Supervised) -> list[str]:
    return (host.root.service("environment") / "data/terms").read_text().split()


def test_a_leader_that_is_cut_off_learns_it_before_another_leads(
    tmp_path: Path, net: Network
) -> None:
    """Its processes are told, or stopped where that is not possible; also if only their environment
    says that they lead.
    """
    with ExitStack() as stack:
        hosts = start(tmp_path, net, stack, TOLD)
        old, other = hosts[:2]
        old.until(
            "its files say that it leads",
            lambda: all(rendered(old, name)["leads"] for name in TOLD if name != "environment"),
        )
        tokens, pid = (
            {name: status(old, name)["token"] for name in TOLD},
            old.row("reconfigures")["pid"],
        )
        assert terms(old)[-1] == f"term={tokens['environment']}"
        assert terms(old)[-1] not in terms(other)
        net.part([0])
        for name in followed(other, tokens):
            row = old.row(name)
            assert status(old, name)["leader"] is None
            if name == "reconfigures":
                assert (row["pid"], row["state"]) == (pid, "ready")
                assert rendered(old, name) == {
                    **rendered(old, name),
                    "term": 0,
                    "leads": False,
                    "leader": "",
                }
                assert old.notes(name)[-1].split()[0] == "hup", "and the process was told"
            else:
                assert row["pid"] is None, f"{name} waits for a leader"
                assert "is waiting for a leader" in row["because"]
        old.until("it knows that there is no quorum", lambda: not status(old, "restarts")["quorum"])
        assert "no quorum" in status(old, "restarts")["because"]


def followed(host: Supervised, tokens: dict[str, int]) -> Iterator[str]:
    """Each service as soon as this host sees a later leader of its group."""
    left = dict(tokens)
    while left:
        found: list[str] = []

        def another(found: list[str] = found) -> list[str]:
            found[:] = [
                name for name, token in left.items() if (status(host, name)["token"] or 0) > token
            ][:1]
            return found

        host.until(f"another leads {', '.join(left)}", another)
        del left[found[0]]
        yield found[0]


def test_a_leader_that_is_stopped_gives_the_lease_back(tmp_path: Path, net: Network) -> None:
    """No host waits until it has expired."""
    with ExitStack() as stack:
        first, other, _ = start(tmp_path, net, stack, {"web": {}})
        token = status(first, "web")["token"]
        first.ask("term")
        other.until("another leads", lambda: (status(other, "web")["token"] or 0) > token)
        first.process.wait(timeout=60)
        assert (
            "this host is no longer the leader: lease released: the service is stopped"
            in first.log()
        )
