"""Leader election with real supervisors.

The leader holds a lease from a majority of the electorate, the hosts that may vote. Every new lease
has a greater fencing token, which templates can read as `svc.leader_term`.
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
    RealSupervisor,
    config_template,
    install_package,
    run_supervisor,
)

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

WEB = "t/web/1.0/20260101000000"
TEMPLATE = config_template(
    ', "term": {{svc.leader_term}}, "leads": {{toJson svc.me.leader}}, "leader": '
    '"{{svc.leader.sys.hostname}}"'
)
GROUP = "web.default"


def start_ring(tmp_path: Path, stack: ExitStack, count: int) -> list[RealSupervisor]:
    ports = [free_port() for _ in range(count)]
    hosts = []
    for number, port in enumerate(ports):
        root = Root(tmp_path / f"h{number}")
        install_package(
            root, WEB, files={"config/service.json": TEMPLATE, "hooks/reconfigure": RECONFIGURE}
        )
        peers = [f"--peer=127.0.0.1:{ports[0]}"] if number else []
        hosts.append(
            stack.enter_context(
                run_supervisor(
                    root,
                    f"--listen-gossip=127.0.0.1:{port}",
                    *peers,
                    "--http-disable",
                    "--network=local",
                )
            )
        )
    hosts[0].until(
        "all hosts have joined the ring",
        lambda: all(host.send_command("ring status")["counts"]["alive"] == count for host in hosts),
    )
    return hosts


def get_lease(host: RealSupervisor) -> tuple[str | None, int]:
    """Return the leader and the fencing token as this host sees them."""
    status: dict[str, Any] = host.send_command("lease status", group=GROUP)
    return status["leader"], status["token"] or 0


def read_config(host: RealSupervisor) -> dict[str, Any]:
    return dict(json.loads((host.root.service("web") / "config" / "service.json").read_text()))


def kill_host(host: RealSupervisor) -> None:
    """Simulate a machine failure by killing the supervisor's parent process and the service."""
    service_pid = host.service_status("web")["pid"]
    os.kill(host.send_command("sup status")["holder_pid"], signal.SIGKILL)
    host.process.wait(timeout=20)
    os.kill(service_pid, signal.SIGKILL)


def test_each_change_of_leader_increases_the_fencing_token(tmp_path: Path) -> None:
    """The leader changes after a step-down, a service stop and a host failure.

    Without a quorum, there is no leader.
    """
    with ExitStack() as stack:
        hosts = start_ring(tmp_path, stack, 3)
        ids = [host.send_command("sup status")["member_id"] for host in hosts]
        # No leader is elected until the electorate is configured.
        hosts[0].load("t/web", wait_s=0, topology="leader")
        hosts[0].until(
            "the status reports the missing electorate",
            lambda: "no electorate is configured" in hosts[0].service_status("web")["because"],
        )
        hosts[1].send_command("lease electorate", group=GROUP, hosts=ids)
        with pytest.raises(ConflictError, match="one member at a time"):
            hosts[1].send_command("lease electorate", group=GROUP, hosts=ids[:1])
        for host in hosts[1:]:
            host.load("t/web", wait_s=0, topology="leader")
        hosts[0].until(
            "all hosts agree on a leader",
            lambda: len({get_lease(host) for host in hosts}) == 1 and get_lease(hosts[0])[1] > 0,
        )
        hosts[0].until(
            "all services are ready",
            lambda: all(host.service_status("web")["state"] == "ready" for host in hosts),
        )
        first_token = get_lease(hosts[0])[1]
        hosts[0].until(
            "all hosts have rendered the token",
            lambda: [read_config(host)["term"] for host in hosts] == [first_token] * 3,
        )
        hosts[0].until(
            "exactly one host is the leader",
            lambda: sorted(read_config(host)["leads"] for host in hosts) == [False, False, True],
        )
        # The leader steps down.
        hosts[0].send_command("lease step-down", group=GROUP, wait_s=60)
        second_token = get_lease(hosts[0])[1]
        assert second_token > first_token
        hosts[0].until(
            "all hosts have rendered the new token",
            lambda: [read_config(host)["term"] for host in hosts] == [second_token] * 3,
        )
        leader = next(host for host in hosts if read_config(host)["leads"])
        # The leader's service stops, and its host cannot be promoted until the service runs.
        leader.send_command("stop", name="web")
        hosts[0].until(
            "the stopped leader is replaced", lambda: get_lease(hosts[0])[1] > second_token
        )
        stopped_id = leader.send_command("sup status")["member_id"]
        with pytest.raises(ConflictError, match="is not running"):
            hosts[0].send_command("lease promote", group=GROUP, host=stopped_id, wait_s=5)
        leader.send_command("start", name="web")
        second_token = get_lease(hosts[0])[1]
        hosts[0].until(
            "all hosts have rendered the new token",
            lambda: [read_config(host)["term"] for host in hosts] == [second_token] * 3,
        )
        hosts[0].until(
            "exactly one host is the leader",
            lambda: sum(read_config(host)["leads"] for host in hosts) == 1,
        )
        leader = next(host for host in hosts if read_config(host)["leads"])
        other = next(host for host in hosts if host is not leader)
        killed_id = leader.send_command("sup status")["member_id"]
        # The leader's host fails.
        kill_host(leader)
        other.until("the killed leader is replaced", lambda: get_lease(other)[1] > second_token)
        survivors = [host for host in hosts if host is not leader]
        with pytest.raises(ConflictError, match="is unreachable"):
            survivors[0].send_command("lease pin", group=GROUP, host=killed_id, wait_s=5)
        third_token = get_lease(survivors[0])[1]
        # A second failure leaves one host of three, which is not a majority.
        kill_host(survivors[1])
        survivors[0].until(
            "the last host reports no leader", lambda: get_lease(survivors[0])[0] is None
        )
        assert "no quorum" in survivors[0].send_command("lease status", group=GROUP)["because"]
        assert third_token > second_token
