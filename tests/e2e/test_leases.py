"""Leader topology with real processes: one leader, a token that only grows, and somebody else when
it is gone.
"""

from __future__ import annotations

import json
import os
import signal
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from hart.root import Root
from steadlib.errors import ConflictError
from tests.support.ports import free_port
from tests.support.supervisor.real_supervisor import (
    RECONFIGURE,
    Supervised,
    config,
    lay_package,
    supervised,
)

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

WEB = "t/web/1.0/20260101000000"
TEMPLATE = config(
    ', "term": {{svc.leader_term}}, "leads": {{toJson svc.me.leader}}, "leader": '
    '"{{svc.leader.sys.hostname}}"'
)
GROUP = "web.default"


def ring(tmp_path: Path, stack: ExitStack, count: int) -> list[Supervised]:
    ports = [free_port() for _ in range(count)]
    hosts = []
    for number, port in enumerate(ports):
        root = Root(tmp_path / f"h{number}")
        lay_package(
            root, WEB, files={"config/service.json": TEMPLATE, "hooks/reconfigure": RECONFIGURE}
        )
        peers = [f"--peer=127.0.0.1:{ports[0]}"] if number else []
        hosts.append(
            stack.enter_context(
                supervised(
                    root,
                    f"--listen-gossip=127.0.0.1:{port}",
                    *peers,
                    "--http-disable",
                    "--network=local",
                )
            )
        )
    hosts[0].until(
        "all know all",
        lambda: all(host.ask("ring status")["counts"]["alive"] == count for host in hosts),
    )
    return hosts


def seen(host: Supervised) -> tuple[str | None, int]:
    found: dict[str, Any] = host.ask("lease status", group=GROUP)
    return found["leader"], found["token"] or 0


def rendered(host: Supervised) -> dict[str, Any]:
    return dict(json.loads((host.root.service("web") / "config" / "service.json").read_text()))


def lose(host: Supervised) -> None:
    """As if its machine were gone: holder, supervisor and service."""
    service = host.row("web")["pid"]
    os.kill(host.ask("sup status")["holder_pid"], signal.SIGKILL)
    host.process.wait(timeout=20)
    os.kill(service, signal.SIGKILL)


def test_one_member_leads_and_another_follows_it_with_a_greater_token(tmp_path: Path) -> None:
    """Templates have the token; a step-down, a kill and a restart of everybody each bring a greater
    one; no quorum names who is missing.
    """
    with ExitStack() as stack:
        hosts = ring(tmp_path, stack, 3)
        ids = [host.ask("sup status")["member_id"] for host in hosts]
        hosts[0].load("t/web", wait_s=0, topology="leader")
        hosts[0].until(
            "it says what it lacks",
            lambda: "no electorate is configured" in hosts[0].row("web")["because"],
        )
        hosts[1].ask("lease electorate", group=GROUP, hosts=ids)
        with pytest.raises(ConflictError, match="one member at a time"):
            hosts[1].ask("lease electorate", group=GROUP, hosts=ids[:1])
        for host in hosts[1:]:
            host.load("t/web", wait_s=0, topology="leader")
        hosts[0].until(
            "all are up under one leader",
            lambda: len({seen(host) for host in hosts}) == 1 and seen(hosts[0])[1] > 0,
        )
        hosts[0].until(
            "all are ready", lambda: all(host.row("web")["state"] == "ready" for host in hosts)
        )
        first = seen(hosts[0])[1]
        hosts[0].until(
            "they know the token", lambda: [rendered(host)["term"] for host in hosts] == [first] * 3
        )
        hosts[0].until(
            "one of them leads",
            lambda: sorted(rendered(host)["leads"] for host in hosts) == [False, False, True],
        )
        hosts[0].ask("lease step-down", group=GROUP, wait_s=60)
        second = seen(hosts[0])[1]
        assert second > first
        hosts[0].until(
            "all know the next one",
            lambda: [rendered(host)["term"] for host in hosts] == [second] * 3,
        )
        leader = next(host for host in hosts if rendered(host)["leads"])
        leader.ask("stop", name="web")
        hosts[0].until("who has no service does not lead", lambda: seen(hosts[0])[1] > second)
        stopped = leader.ask("sup status")["member_id"]
        with pytest.raises(ConflictError, match="is not running"):
            hosts[0].ask("lease promote", group=GROUP, host=stopped, wait_s=5)
        leader.ask("start", name="web")
        second = seen(hosts[0])[1]
        hosts[0].until(
            "all follow it", lambda: [rendered(host)["term"] for host in hosts] == [second] * 3
        )
        hosts[0].until(
            "one of them leads", lambda: sum(rendered(host)["leads"] for host in hosts) == 1
        )
        leader = next(host for host in hosts if rendered(host)["leads"])
        other = next(host for host in hosts if host is not leader)
        lost = leader.ask("sup status")["member_id"]
        lose(leader)
        other.until("another leads", lambda: seen(other)[1] > second)
        left = [host for host in hosts if host is not leader]
        with pytest.raises(ConflictError, match="is unreachable"):
            left[0].ask("lease pin", group=GROUP, host=lost, wait_s=5)
        third = seen(left[0])[1]
        lose(left[1])
        left[0].until("nobody leads without a majority", lambda: seen(left[0])[0] is None)
        assert "no quorum" in left[0].ask("lease status", group=GROUP)["because"]
        assert third > second
