"""Test that a service's leader information stays stable across restarts of its supervisor."""

from __future__ import annotations

import json
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from hart.root import Root
from tests.support.ports import free_port
from tests.support.supervisor.real_supervisor import (
    RealSupervisor,
    config_template,
    install_package,
    run_supervisor,
)

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

GROUP = "web.default"


def read_config(host: RealSupervisor) -> dict[str, Any]:
    return dict(json.loads((host.root.service("web") / "config" / "service.json").read_text()))


def test_restarting_a_followers_supervisor_does_not_restart_its_service(tmp_path: Path) -> None:
    """The new supervisor must learn who leads before it checks for configuration changes."""
    port, template = (
        free_port(),
        config_template(', "leads": {{toJson svc.me.leader}}, "term": {{svc.leader_term}}'),
    )
    with ExitStack() as stack:
        hosts = []
        for number in range(3):
            root = Root(tmp_path / f"h{number}")
            install_package(root, "t/web/1/20260101000000", files={"config/service.json": template})
            gossip_options = [
                f"--listen-gossip=127.0.0.1:{port if not number else 0}",
                *([f"--peer=127.0.0.1:{port}"] if number else []),
            ]
            hosts.append(
                stack.enter_context(
                    run_supervisor(
                        root, *gossip_options, "--no-mdns", "--http-disable", "--network=local"
                    )
                )
            )
        hosts[0].until(
            "all hosts have joined the ring",
            lambda: all(host.send_command("ring status")["counts"]["alive"] == 3 for host in hosts),
        )
        hosts[0].send_command(
            "lease electorate",
            group=GROUP,
            hosts=[host.send_command("sup status")["member_id"] for host in hosts],
        )
        for host in hosts:
            host.load("t/web", wait_s=0, topology="leader")
        hosts[0].until(
            "all services are ready",
            lambda: all(host.service_status("web")["state"] == "ready" for host in hosts),
        )
        hosts[0].until(
            "all hosts know the leader",
            lambda: len({read_config(host)["term"] for host in hosts}) == 1,
        )
        follower = next(host for host in hosts if not read_config(host)["leads"])
        pid, notes = follower.service_status("web")["pid"], follower.recorded_events("web")
        for _ in range(3):
            follower.kill_supervisor()
            follower.until(
                "the follower has rejoined the ring",
                lambda: follower.send_command("ring status")["counts"]["alive"] == 3,
            )
            follower.until(
                "the follower knows the leader",
                lambda: follower.send_command("lease status", group=GROUP)["leader"],
            )
            follower.until(
                "the service is ready", lambda: follower.service_status("web")["state"] == "ready"
            )
        assert (follower.service_status("web")["pid"], follower.recorded_events("web")) == (
            pid,
            notes,
        ), follower.service_status("web")["why"]
