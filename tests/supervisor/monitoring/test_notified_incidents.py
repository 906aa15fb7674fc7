"""Three real supervisors notify of incidents: each once for the whole ring, with what a person
needs, and nothing in normal operation.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from hart.root import Root
from supervisor.monitoring.incidents.core import incidents
from supervisor.monitoring.incidents.core.incidents import IncidentKind
from supervisor.monitoring.notifications import notifier
from tests.support import forked
from tests.support.ports import free_port
from tests.support.supervisor.real_supervisor import Supervised, lay_package, supervised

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


def test_incidents_are_told_once_with_reason_change_and_remedy(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A start, a rollout, a restart and a stop are none."""
    monkeypatch.setattr(incidents, "UNHEALTHY_DELAY_S", 1.0)
    monkeypatch.setattr(incidents, "GROUP_DOWN_DELAY_S", 1.0)
    monkeypatch.setattr(notifier, "NOTIFY_POLL_S", 0.3)
    monkeypatch.setattr(incidents, "RESOLVE_AFTER_S", dict.fromkeys(IncidentKind, 1.0))
    told, hook = tmp_path / "told", tmp_path / "hook"
    hook.write_text(f"#!/bin/sh\n(cat; echo) >>{told}\n")
    hook.chmod(0o755)

    def messages(*left_out: str) -> list[dict[str, Any]]:
        lines = told.read_text().splitlines() if told.exists() else []
        return [message for line in lines if (message := json.loads(line))["type"] not in left_out]

    with ExitStack() as stack:
        port, hosts = free_port(), list[Supervised]()
        for number in range(3):
            root = Root(tmp_path / f"h{number}")
            lay_package(root, OLD, files=HEALTH)
            lay_package(root, "t/backup/1.0/20260101000000", files=JOB)
            beside = (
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
            hosts.append(stack.enter_context(supervised(root, *beside, *options)))
        last = hosts[-1]
        hosts[0].ask("incident rules", group_wait_s=0)
        reports = "/notifications/"
        last.until(
            "all watch",
            lambda: (
                sum(
                    reports in row["key"]
                    for row in last.ask("ring records", prefix="member/")["rows"]
                )
                == 3
            ),
        )

        def put(name: str, file: str, *, on: list[Supervised], there: bool = True) -> None:
            for host in on:
                path = host.root.service(name) / "data" / file
                path.touch() if there else path.unlink()

        def until(*wanted: tuple[str, Mapping[str, str]]) -> list[dict[str, Any]]:
            """The messages, when there are exactly these, by type and a part of their data."""

            def fits() -> bool:
                found = messages("rollout started", "rollout done")
                return len(found) == len(wanted) and all(
                    any(
                        kind == each["type"] and data.items() <= each["data"].items()
                        for each in found
                    )
                    for kind, data in wanted
                )

            last.until(f"{wanted}, not {messages()}", fits)
            return messages("rollout started", "rollout done")

        def run() -> None:
            """The job, once."""
            forked.stead("svc", "run-once", "backup", "--root", str(last.root.path))

        policy = {"min_healthy_time": "0.5s"}
        for host in hosts:
            host.load("t/web", strategy="rolling", policy=policy)
            lay_package(host.root, NEW, files=HEALTH)
        last.ask("deploy start", group="web.default", release=NEW, by="ann", wait_s=60)
        last.ask("restart", name="web")
        last.load("t/backup", every="1h")
        run()
        last.until(
            "the rollout was told",
            lambda: [each["type"] for each in messages()] == ["rollout started", "rollout done"],
        )

        put("web", "sick", on=hosts[:1])
        sick = (
            "unhealthy",
            {"group": "web.default", "host": "h0", "next": "stead --on h0 why web"},
        )
        (message,) = until(sick)
        assert message["data"]["changed"] == f"release {NEW} (was {OLD})"
        assert "the probe command exited with code 1" in message["text"]
        put("web", "sick", on=hosts[1:])
        down = (
            "group down",
            {"group": "web.default", "next": "stead rollout rollback web.default"},
        )
        until(sick, down)
        put("web", "sick", on=hosts, there=False)
        ends = [
            ("resolved", {"event": "unhealthy", "host": "h0"}),
            ("resolved", {"event": "group down", "group": "web.default"}),
        ]
        until(sick, down, *ends)

        put("backup", "full", on=[last])
        run()
        failed = (
            "job failed",
            {
                "group": "backup.default",
                "host": "h2",
                "because": "exited with code 3; last output: no room",
            },
        )
        until(sick, down, *ends, failed)
        put("backup", "full", on=[last], there=False)
        run()
        until(sick, down, *ends, failed, ("resolved", {"event": "job failed", "host": "h2"}))
