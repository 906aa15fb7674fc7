"""A ring that is cut in two in the middle of a change: nothing goes further than it may, and it
ends by itself after the cut is mended.
"""

from __future__ import annotations

import os
import time
from contextlib import ExitStack
from pathlib import Path

import pytest

from hart.keys.cache import KeyCache, generate_ring_key
from hart.root import Root
from tests.support.fleet.namespaces import network, possible
from tests.support.fleet.web_service import give_port, lay_web
from tests.support.supervisor.real_supervisor import Supervised, supervised
from tests.support.waiting import until

GROUP = "web.default"
KEY = generate_ring_key("prod", "20260101000000")
CUT_S = float(os.environ.get("STEAD_CUT_S", "20"))  # 120 before a release
pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(300 + CUT_S),
    pytest.mark.skipif(bool(why := possible()), reason=why),
]


def steps(host: Supervised) -> list[str]:
    return [row["step"] for row in host.ask("deploy status", group=GROUP)["rows"]]


def test_four_and_five_of_nine_cannot_hear_each_other_for_a_while(tmp_path: Path) -> None:
    """At most one is away at any moment on both sides together; the status names who is not heard;
    all end on the target.
    """
    with network(9) as net, ExitStack() as stack:
        hosts = []
        for number in range(9):
            root = Root(tmp_path / f"h{number}")
            lay_web(root, 1)
            give_port(root, 8000)
            listen = f"--listen-gossip={net.address(number)}:9638"
            peers = [f"--peer={net.address(0)}:9638"] if number else []
            root.path.mkdir(parents=True, exist_ok=True)
            KeyCache(root.keys).store(KEY)
            hosts.append(
                stack.enter_context(
                    supervised(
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
            "all know all",
            lambda: all(host.ask("ring status")["counts"]["alive"] == 9 for host in hosts),
        )
        for host in hosts:
            host.load(
                "t/web",
                wait_s=0,
                strategy="rolling",
                policy={"min_healthy_time": "1.5s", "deadline": "30s"},
            )
        hosts[0].until(
            "all serve", lambda: all(host.row("web")["state"] == "ready" for host in hosts)
        )
        hosts[0].until("all are known", lambda: len(hosts[0].ask("deploy status")["groups"]) == 1)
        hosts[0].until(
            "nine are counted", lambda: hosts[0].ask("deploy status")["groups"][0]["serving"] == 9
        )
        ident = {lay_web(host.root, 2) for host in hosts}.pop()
        hosts[0].ask("deploy start", group=GROUP, release=ident, by="ann")
        hosts[0].until("two are done", lambda: steps(hosts[0]).count("done") >= 2)
        assert "prepared" in steps(hosts[0]), "there is nothing left to be cut"
        net.part([5, 6, 7, 8])
        cut_at, most_away, named = time.monotonic(), 0, False
        while (passed := time.monotonic() - cut_at) < CUT_S or (not named and passed < CUT_S + 90):
            away = sum(host.row("web")["state"] != "ready" for host in hosts)
            most_away = max(most_away, away)
            named = named or "has been unreachable" in str(
                hosts[0].ask("deploy status", group=GROUP)["because"]
            )
            time.sleep(0.1)
        assert hosts[0].ask("deploy status", group=GROUP)["open"], "half a ring went its own way"
        assert named, "the unreachable host is not named"
        net.heal()

        def are_all_updated() -> bool:
            nonlocal most_away
            if all(host.row("web")["release"] == ident for host in hosts):
                return True
            most_away = max(most_away, sum(host.row("web")["state"] != "ready" for host in hosts))
            return False

        until("all hosts are updated", are_all_updated, within_s=240, retry_on=(), interval_s=0.1)
        hosts[0].until(
            "it is done", lambda: hosts[0].ask("deploy status", group=GROUP)["result"] == "done"
        )
        assert all(host.row("web")["release"] == ident for host in hosts)
        assert most_away <= 1
