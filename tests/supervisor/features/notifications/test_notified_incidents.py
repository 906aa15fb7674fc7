"""An end-to-end test of incident notifications in a cluster of three real supervisors."""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from hart.root import Root
from supervisor.features.notifications import notifier
from supervisor.health.symptoms.core import incidents
from supervisor.model.symptom import IncidentKind
from tests.support import forked
from tests.support.ports import free_port
from tests.support.supervisor.real_supervisor import RealSupervisor, install_package, run_supervisor

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

OLD, NEW = (f"t/web/{version}/20260101000000" for version in ("1.0", "2.0"))
HEALTH = {
    "service.toml": (
        '[health]\nexec = "test ! -e {{pkg.svc_data_path}}/sick"\ninterval_s = 0.2\nfailures = 2\n'
        "successes = 1\nsplay_s = 0\n"
    )
}
JOB = {
    "hooks/run": "#!/bin/sh\ntest ! -e {{pkg.svc_data_path}}/full || { echo no room; exit 3; }\n",
    "service.py": "",
    "config/service.json": "",
    "service.toml": "",
    "default.toml": "",
}


def test_each_incident_is_sent_once_with_its_reason_last_change_and_remedy(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Normal operations, such as a start, a rollout or a restart, must not raise incidents."""
    monkeypatch.setattr(incidents, "UNHEALTHY_DELAY_S", 1.0)
    monkeypatch.setattr(incidents, "GROUP_DOWN_DELAY_S", 1.0)
    monkeypatch.setattr(notifier, "NOTIFY_POLL_S", 0.3)
    monkeypatch.setattr(incidents, "RESOLVE_AFTER_S", dict.fromkeys(IncidentKind, 1.0))
    message_file, hook = tmp_path / "told", tmp_path / "hook"
    hook.write_text(f"#!/bin/sh\n(cat; echo) >>{message_file}\n")
    hook.chmod(0o755)

    def read_messages(*ignored_types: str) -> list[dict[str, Any]]:
        lines = message_file.read_text().splitlines() if message_file.exists() else []
        return [
            message for line in lines if (message := json.loads(line))["type"] not in ignored_types
        ]

    with ExitStack() as stack:
        port, hosts = free_port(), list[RealSupervisor]()
        for number in range(3):
            root = Root(tmp_path / f"h{number}")
            install_package(root, OLD, files=HEALTH)
            install_package(root, "t/backup/1.0/20260101000000", files=JOB)
            gossip_options = (
                (f"--listen-gossip=127.0.0.1:{free_port()}", f"--peer=127.0.0.1:{port}")
                if hosts
                else (f"--listen-gossip=127.0.0.1:{port}",)
            )
            options = (
                "--own-user",
                "--no-mdns",
                "--http-disable",
                f"--hostname=h{number}",
                f"--notify=exec:{hook}",
            )
            hosts.append(stack.enter_context(run_supervisor(root, *gossip_options, *options)))
        last_host = hosts[-1]
        hosts[0].send_command("incident rules", group_wait_s=0)
        reports = "/notifications/"
        last_host.until(
            "all hosts are monitoring",
            lambda: (
                sum(
                    reports in row["key"]
                    for row in last_host.send_command("ring records", prefix="member/")["rows"]
                )
                == 3
            ),
        )

        def set_marker(
            name: str, file: str, *, on: list[RealSupervisor], exists: bool = True
        ) -> None:
            """Create or delete the marker file that makes a service fail."""
            for host in on:
                path = host.root.service(name) / "data" / file
                path.touch() if exists else path.unlink()

        def expect_messages(*expected: tuple[str, Mapping[str, str]]) -> list[dict[str, Any]]:
            """Wait until exactly these (type, partial data) messages were sent, and return them."""

            def all_match() -> bool:
                received = read_messages("rollout started", "rollout done")
                return len(received) == len(expected) and all(
                    any(
                        kind == entry["type"] and data.items() <= entry["data"].items()
                        for entry in received
                    )
                    for kind, data in expected
                )

            last_host.until(f"{expected}, not {read_messages()}", all_match)
            return read_messages("rollout started", "rollout done")

        def run_backup() -> None:
            forked.stead("svc", "run-once", "backup", "--root", str(last_host.root.path))

        # Normal operations send only the rollout's two notifications.
        policy = {"min_healthy_time": "0.5s"}
        for host in hosts:
            host.load("t/web", strategy="rolling", policy=policy)
            install_package(host.root, NEW, files=HEALTH)
        last_host.send_command(
            "deploy start", group="web.default", release=NEW, by="ann", wait_s=60
        )
        last_host.send_command("restart", name="web")
        last_host.load("t/backup", every="1h")
        run_backup()
        last_host.until(
            "the rollout notifications are sent",
            lambda: (
                [entry["type"] for entry in read_messages()] == ["rollout started", "rollout done"]
            ),
        )

        # One member becomes unhealthy.
        set_marker("web", "sick", on=hosts[:1])
        unhealthy = (
            "unhealthy",
            {"group": "web.default", "host": "h0", "next": "stead --on h0 why web"},
        )
        (message,) = expect_messages(unhealthy)
        assert message["data"]["changed"] == f"release {NEW} (was {OLD})"
        assert "the probe command exited with code 1" in message["text"]
        # The other members fail too, so the group is down.
        set_marker("web", "sick", on=hosts[1:])
        down = (
            "group down",
            {"group": "web.default", "next": "stead rollout rollback web.default"},
        )
        expect_messages(unhealthy, down)
        # All members recover.
        set_marker("web", "sick", on=hosts, exists=False)
        resolutions = [
            ("resolved", {"event": "unhealthy", "host": "h0"}),
            ("resolved", {"event": "group down", "group": "web.default"}),
        ]
        expect_messages(unhealthy, down, *resolutions)

        # A job fails, and its next run succeeds.
        set_marker("backup", "full", on=[last_host])
        run_backup()
        failed = (
            "job failed",
            {
                "group": "backup.default",
                "host": "h2",
                "because": "exited with code 3; last output: no room",
            },
        )
        expect_messages(unhealthy, down, *resolutions, failed)
        set_marker("backup", "full", on=[last_host], exists=False)
        run_backup()
        expect_messages(
            unhealthy,
            down,
            *resolutions,
            failed,
            ("resolved", {"event": "job failed", "host": "h2"}),
        )
