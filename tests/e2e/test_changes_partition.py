"""Test a rollout during a network partition, with one network namespace per supervisor."""

from __future__ import annotations

import os
import time
from contextlib import ExitStack
from pathlib import Path

import pytest

from hart.keys.cache import KeyCache, generate_ring_key
from hart.root import Root
from tests.support.fleet.namespaces import find_namespace_obstacle, network
from tests.support.fleet.web_service import assign_port, install_web_release
from tests.support.supervisor.real_supervisor import RealSupervisor, run_supervisor
from tests.support.waiting import until

GROUP = "web.default"
KEY = generate_ring_key("prod", "20260101000000")
HOST_COUNT = 5
# The default is long enough for each side to declare the other dead. Use 120 before a release.
PARTITION_S = float(os.environ.get("STEAD_CUT_S", "15"))
pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(300 + PARTITION_S),
    pytest.mark.skipif(bool(skip_reason := find_namespace_obstacle()), reason=skip_reason),
]


def list_steps(host: RealSupervisor) -> list[str]:
    return [row["step"] for row in host.send_command("deploy status", group=GROUP)["rows"]]


def test_rollout_waits_during_a_partition_and_completes_after_it_heals(tmp_path: Path) -> None:
    """Two of five hosts are cut off before they have been updated.

    At most one host is unavailable across both sides, and the status reports unreachable hosts.
    """
    with network(HOST_COUNT) as net, ExitStack() as stack:
        hosts = []
        for number in range(HOST_COUNT):
            root = Root(tmp_path / f"h{number}")
            install_web_release(root, 1)
            assign_port(root, 8000)
            listen = f"--listen-gossip={net.address(number)}:9638"
            peers = [f"--peer={net.address(0)}:9638"] if number else []
            root.path.mkdir(parents=True, exist_ok=True)
            KeyCache(root.keys).store(KEY)
            hosts.append(
                stack.enter_context(
                    run_supervisor(
                        root,
                        listen,
                        *peers,
                        "--ring=prod",
                        "--http-disable",
                        within=net.within(number),
                    )
                )
            )
        hosts[0].until(
            "all hosts have joined the ring",
            lambda: all(
                host.send_command("ring status")["counts"]["alive"] == HOST_COUNT for host in hosts
            ),
        )
        for host in hosts:
            host.load(
                "t/web",
                wait_s=0,
                strategy="rolling",
                policy={"min_healthy_time": "1.5s", "deadline": "30s"},
            )
        hosts[0].until(
            "all services are ready",
            lambda: all(host.service_status("web")["state"] == "ready" for host in hosts),
        )
        hosts[0].until(
            "the service group is known",
            lambda: len(hosts[0].send_command("deploy status")["groups"]) == 1,
        )
        hosts[0].until(
            "all members are serving",
            lambda: hosts[0].send_command("deploy status")["groups"][0]["serving"] == HOST_COUNT,
        )
        ident = {install_web_release(host.root, 2) for host in hosts}.pop()
        hosts[0].send_command("deploy start", group=GROUP, release=ident, by="ann")
        hosts[0].until("one host is updated", lambda: "done" in list_steps(hosts[0]))
        assert "prepared" in list_steps(hosts[0]), "the rollout finished before the partition"
        outdated = [
            number
            for number in range(1, HOST_COUNT)
            if hosts[number].service_status("web")["release"] != ident
        ]
        net.part(outdated[:2])
        partitioned_at, max_unavailable, is_reported = time.monotonic(), 0, False
        # Keep the partition for PARTITION_S, and for up to 90 s more until the status explains it
        # in its `because` field.
        while (elapsed_s := time.monotonic() - partitioned_at) < PARTITION_S or (
            not is_reported and elapsed_s < PARTITION_S + 90
        ):
            unavailable = sum(host.service_status("web")["state"] != "ready" for host in hosts)
            max_unavailable = max(max_unavailable, unavailable)
            is_reported = is_reported or "has been unreachable" in str(
                hosts[0].send_command("deploy status", group=GROUP)["because"]
            )
            time.sleep(0.1)
        assert hosts[0].send_command("deploy status", group=GROUP)["open"], (
            "one side finished the rollout alone"
        )
        assert is_reported, "the unreachable host is not named"
        net.heal()

        def are_all_updated() -> bool:
            nonlocal max_unavailable
            if all(host.service_status("web")["release"] == ident for host in hosts):
                return True
            max_unavailable = max(
                max_unavailable,
                sum(host.service_status("web")["state"] != "ready" for host in hosts),
            )
            return False

        until("all hosts are updated", are_all_updated, within_s=240, retry_on=(), interval_s=0.1)
        hosts[0].until(
            "the rollout is done",
            lambda: hosts[0].send_command("deploy status", group=GROUP)["result"] == "done",
        )
        assert all(host.service_status("web")["release"] == ident for host in hosts)
        assert max_unavailable <= 1
