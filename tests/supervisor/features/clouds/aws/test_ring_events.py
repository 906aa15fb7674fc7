"""Test that a ring of three real supervisors sends each event to EventBridge exactly once."""

from __future__ import annotations

import json
import os
import re
import signal
from collections import Counter
from contextlib import ExitStack
from pathlib import Path

import pytest

from hart.root import Root
from tests.support.aws.fake_aws import AwsProxy, Call, HttpResponse, json_error, json_response
from tests.support.ports import free_port
from tests.support.supervisor.real_supervisor import RealSupervisor, install_package, run_supervisor

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

RELEASE = "t/web/1.0/20260101000000"


class FakeEventBus:
    """An event bus that records events with their sender, and rejects `denied_hosts`."""

    def __init__(self, aws: AwsProxy) -> None:
        self.events: list[tuple[str, str]] = []  # host and type
        self.denied_hosts: set[str] = set()
        aws.rules.append(self.respond)

    def respond(self, call: Call) -> HttpResponse | None:
        if call.action != "PutEvents":
            return None
        match = re.search("Credential=([^/]+)/", call.headers["authorization"])
        assert match is not None
        if match[1] in self.denied_hosts:
            return json_error("AccessDeniedException")
        entries = json.loads(call.body)["Entries"]
        self.events += [(match[1], entry["DetailType"]) for entry in entries]
        return json_response(
            {"Entries": [{"EventId": "1"} for _ in entries], "FailedEntryCount": 0}
        )

    def count_by_type(self) -> Counter[str]:
        return Counter(kind for _, kind in self.events)


def test_each_event_is_sent_once_when_the_sender_fails_over(tmp_path: Path, aws: AwsProxy) -> None:
    """The longest-running host sends the events.

    The second host takes over when the first is denied, and the third when the second is killed.
    """
    bus, port = FakeEventBus(aws), free_port()
    with ExitStack() as stack:

        def start(name: str, *options: str) -> RealSupervisor:
            root = Root(tmp_path / name)
            install_package(root, RELEASE)
            return stack.enter_context(
                run_supervisor(
                    root, "--notify=eventbridge", *options, env={"AWS_ACCESS_KEY_ID": name}
                )
            )

        start("first", f"--listen-gossip=127.0.0.1:{port}")
        second, third = (
            start(name, f"--listen-gossip=127.0.0.1:{free_port()}", f"--peer=127.0.0.1:{port}")
            for name in ("second", "third")
        )
        third.load("t/web", strategy="rolling", policy={"min_healthy_time": "1s"})
        report_key = "/notifications/"
        third.until(
            "all hosts have published a notification record",
            lambda: (
                sum(
                    report_key in row["key"]
                    for row in third.send_command("ring records", prefix="member/")["rows"]
                )
                == 3
            ),
        )

        def list_sent_events() -> list[list[object]]:
            """Return the events that each host has sent, according to the third host."""
            rows = third.send_command("ring records", prefix="member/", reveal=True)["rows"]
            return [row["body"]["sent"] for row in rows if report_key in row["key"]]

        def roll_out(count: int) -> set[str]:
            """Run rollout number `count` and return the hosts that sent its events."""
            before = len(bus.events)
            third.send_command(
                "deploy start", group="web.default", release=RELEASE, by="ann", wait_s=60
            )
            third.until(
                "the rollout's final event has arrived",
                lambda: bus.count_by_type()["rollout done"] >= count,
            )
            return {host for host, _ in bus.events[before:]}

        assert roll_out(1) == {"first"}
        bus.denied_hosts.add("first")
        assert roll_out(2) == {"second"}
        third.until(
            "the third host knows which events were sent",
            # Two hosts have each sent the two events of one rollout.
            lambda: [len(sent) for sent in list_sent_events()].count(2) == 2,
        )
        os.killpg(second.process.pid, signal.SIGKILL)
        assert roll_out(3) == {"third"}
        third.until("the host lost event has arrived", lambda: bus.count_by_type()["host lost"])
        assert roll_out(4) == {"third"}
    assert bus.count_by_type() == {"rollout started": 4, "rollout done": 4, "host lost": 1}, (
        bus.events
    )
