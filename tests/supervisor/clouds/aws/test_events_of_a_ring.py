"""Three real supervisors of one ring send its events to EventBridge: each once, whichever of them
is lost.
"""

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
from tests.support.aws.fake_aws import Answer, Call, Front, json_answer, json_error
from tests.support.ports import free_port
from tests.support.supervisor.real_supervisor import Supervised, lay_package, supervised

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

RELEASE = "t/web/1.0/20260101000000"


class Bus:
    """The event bus: what it has accepted, and from which host. `refuses`: hosts whose role may not
    send.
    """

    def __init__(self, aws: Front) -> None:
        self.events: list[tuple[str, str]] = []  # host and type
        self.refuses: set[str] = set()
        aws.rules.append(self.answer)

    def answer(self, call: Call) -> Answer | None:
        if call.action != "PutEvents":
            return None
        found = re.search("Credential=([^/]+)/", call.headers["authorization"])
        assert found is not None
        if found[1] in self.refuses:
            return json_error("AccessDeniedException")
        entries = json.loads(call.body)["Entries"]
        self.events += [(found[1], entry["DetailType"]) for entry in entries]
        return json_answer({"Entries": [{"EventId": "1"} for _ in entries], "FailedEntryCount": 0})

    def kinds(self) -> Counter[str]:
        return Counter(kind for _, kind in self.events)


def test_each_event_is_sent_once_also_when_its_sender_is_lost(tmp_path: Path, aws: Front) -> None:
    """The first host sends, since it has watched for the longest. The second one when that may not,
    the third one when that is lost.
    """
    bus, port = Bus(aws), free_port()
    with ExitStack() as stack:

        def start(name: str, *options: str) -> Supervised:
            root = Root(tmp_path / name)
            lay_package(root, RELEASE)
            return stack.enter_context(
                supervised(root, "--notify=eventbridge", *options, env={"AWS_ACCESS_KEY_ID": name})
            )

        start("first", f"--listen-gossip=127.0.0.1:{port}")
        second, third = (
            start(name, f"--listen-gossip=127.0.0.1:{free_port()}", f"--peer=127.0.0.1:{port}")
            for name in ("second", "third")
        )
        third.load("t/web", strategy="rolling", policy={"min_healthy_time": "1s"})
        reports = "/notifications/"
        third.until(
            "all watch",
            lambda: (
                sum(
                    reports in row["key"]
                    for row in third.ask("ring records", prefix="member/")["rows"]
                )
                == 3
            ),
        )

        def reported() -> list[list[object]]:
            """What each host has sent, as the third one knows it."""
            rows = third.ask("ring records", prefix="member/", reveal=True)["rows"]
            return [row["body"]["sent"] for row in rows if reports in row["key"]]

        def roll_out(count: int) -> set[str]:
            """The hosts that have sent its events."""
            before = len(bus.events)
            third.ask("deploy start", group="web.default", release=RELEASE, by="ann", wait_s=60)
            third.until("its end is known", lambda: bus.kinds()["rollout done"] >= count)
            return {host for host, _ in bus.events[before:]}

        assert roll_out(1) == {"first"}
        bus.refuses.add("first")
        assert roll_out(2) == {"second"}
        third.until(
            "it knows what was sent", lambda: [len(sent) for sent in reported()].count(2) == 2
        )
        os.killpg(second.process.pid, signal.SIGKILL)
        assert roll_out(3) == {"third"}
        third.until("its loss is known", lambda: bus.kinds()["host lost"])
        assert roll_out(4) == {"third"}
    assert bus.kinds() == {"rollout started": 4, "rollout done": 4, "host lost": 1}, bus.events
