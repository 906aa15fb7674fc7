"""Changes that follow a real depot's channel: one host asks, demotions go back, what joins starts
the last good release.
"""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

import pytest

from steadlib.errors import NotFoundError
from tests.support.fleet.channel_ring import FIRST, GROUP, OPTIONS, SECOND, THIRD, Ring
from tests.support.ports import free_port
from tests.support.supervisor.real_depot import depot
from tests.support.supervisor.real_supervisor import Supervised
from tests.support.waiting import DEADLINE_S

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


def results(host: Supervised) -> list[str]:
    return [row["result"] for row in host.ask("deploy history", group=GROUP)["rows"]]


@contextmanager
def ring(tmp_path: Path, count: int, **options: Any) -> Iterator[Ring]:
    with depot(tmp_path / "depot") as place, ExitStack() as stack:
        place.publish(FIRST)
        made = Ring(tmp_path, stack, place)
        for _ in range(count):
            made.add(**options)
        made.until_all_run(FIRST)
        yield made


def test_the_group_follows_its_channel_there_and_back(tmp_path: Path) -> None:
    """Promote: all update. Demote: all go back, and a later promotion still works (reference 10.1:
    7 and 8).
    """
    with ring(tmp_path, 3) as made:
        made.depot.publish(SECOND)
        made.until_all_run(SECOND)
        made.hosts[1].ask("deploy rollback", group=GROUP, by="ann", wait_s=60)
        time.sleep(3)  # None of the next three polls may retry the rolled-back release.
        made.until_all_run(FIRST)
        with pytest.raises(
            NotFoundError, match="not installed on this host and is not in the depot"
        ):
            made.hosts[0].ask("deploy start", group=GROUP, release=f"{FIRST[:-4]}7777", by="ann")
        made.hosts[2].ask("deploy retry", group=GROUP, by="ann")
        made.until_all_run(SECOND)
        asked = [host for host in made.hosts if "channel stable" in str(host.row("web")["update"])]
        assert len(asked) == 1, "more than one host asks the depot"
        made.depot.demote(SECOND)
        made.until_all_run(FIRST)
        made.depot.publish(THIRD)
        made.until_all_run(THIRD)
        story = ["done", "done", "done", "rolled back", "done"]
        made.hosts[1].until(
            f"it is history everywhere: {results(made.hosts[1])}",
            lambda: results(made.hosts[1]) == story,
        )


def test_a_channel_that_is_demoted_in_the_middle_supersedes_and_wedges_nothing(
    tmp_path: Path,
) -> None:
    """The change ends with a named result, all on the channel's head."""
    slow = {**OPTIONS, "policy": {"min_healthy_time": "4s", "deadline": "30s"}}
    with ring(tmp_path, 3, **slow) as made:
        made.depot.publish(SECOND)
        made.hosts[0].until(
            "one is done", lambda: any(row["step"] == "done" for row in made.status()["rows"])
        )
        made.depot.demote(SECOND)
        made.hosts[0].until(
            "it is superseded",
            lambda: made.status()["to"].startswith(FIRST) and not made.status()["open"],
        )
        made.until_all_run(FIRST)
        made.hosts[2].until(
            "it is history everywhere", lambda: results(made.hosts[2]) == ["done", "superseded"]
        )


def test_the_depot_may_be_killed_when_all_have_prepared(tmp_path: Path) -> None:
    """Neither forward nor back needs it."""
    slow = {**OPTIONS, "policy": {"min_healthy_time": "2s", "deadline": "30s"}}
    with ring(tmp_path, 3, **slow) as made:
        made.depot.publish(SECOND)
        made.hosts[0].until(
            "one has its turn",
            lambda: any(row["step"] == "switching" for row in made.status()["rows"]),
        )
        made.depot.process.kill()
        made.until_all_run(SECOND)
        assert made.status()["result"] in ("done", "rolling")


def test_a_host_that_joins_during_a_change_starts_the_last_good_release(tmp_path: Path) -> None:
    """The channel's head is a release that is just being tried, and it fails."""
    bad = {
        "default.toml": 'word = "bad"\ncrash = true\nstubborn = false\npython = "/usr/bin/false"\n'
    }
    careful = {**OPTIONS, "policy": {"min_healthy_time": "6s", "deadline": "40s"}}
    with ring(tmp_path, 2, **careful) as made:
        made.hosts[0].ask("deploy hold", group=GROUP, by="ann")
        made.depot.publish(SECOND, files=bad)
        made.hosts[0].until(
            "all have prepared",
            lambda: [row["step"] for row in made.status()["rows"]] == ["prepared"] * 2,
        )
        joined = made.add_loaded()
        joined.until_listed("web", "ready")
        assert joined.row("web")["release"] == FIRST
        assert f"of {SECOND} is up" not in joined.log(), "not even for a moment"
        made.hosts[1].ask("deploy lift", group=GROUP, by="ann")
        made.hosts[0].until("it was turned back", lambda: made.status()["result"] == "rolled back")
        made.until_all_run(FIRST)
        time.sleep(3)  # None of the next three polls may retry the rolled-back release.
        assert made.status()["result"] == "rolled back"


def test_a_release_that_is_promoted_again_is_tried_again(tmp_path: Path) -> None:
    """The channel had another one in between, which ends the quarantine on every host."""
    bad = {
        "default.toml": 'word = "bad"\ncrash = true\nstubborn = false\npython = "/usr/bin/false"\n'
    }
    with ring(tmp_path, 2) as made:
        made.depot.publish(SECOND, files=bad)
        made.hosts[0].until("it was turned back", lambda: made.status()["result"] == "rolled back")
        assert made.status()["quarantine"]
        made.depot.demote(SECOND)
        for host in made.hosts:
            host.until(
                "the quarantine ends",
                lambda host=host: not host.ask("deploy status", group=GROUP)["quarantine"],
            )
        made.until_all_run(FIRST)
        made.depot.stead("pkg", "promote", SECOND, "stable")
        made.hosts[0].until(
            "it is tried again", lambda: results(made.hosts[0]).count("rolled back") == 2
        )


def test_another_host_asks_when_the_depot_does_not_answer_the_first(tmp_path: Path) -> None:
    """One broken route must not keep a whole group from its updates."""
    with ring(tmp_path, 2) as made:
        first = min(made.hosts, key=lambda host: host.ask("sup status")["member_id"])
        first.load("t/web", wait_s=0, force=True, url=f"http://127.0.0.1:{free_port()}")
        made.depot.publish(SECOND)
        other = next(host for host in made.hosts if host is not first)
        other.until(
            "the other one asks", lambda: "starting a rollout" in str(other.row("web")["update"])
        )


def test_a_promotion_is_noticed_at_once_through_a_proxy_and_after_a_restart(tmp_path: Path) -> None:
    """The hosts ask at intervals of 100 s, so only an answer that waits for the channel can tell
    them in time. A proxy ends each request after some seconds.
    """
    was_cut = threading.Event()
    with (
        depot(tmp_path / "depot") as place,
        cutting_proxy(place.url, 6.0, was_cut) as url,
        ExitStack() as stack,
    ):
        place.publish(FIRST)
        made = Ring(tmp_path, stack, place)
        made.update_period_s = 600
        for _ in range(2):
            made.add(url=url)
        made.until_all_run(FIRST)
        was_cut.clear()
        assert was_cut.wait(DEADLINE_S), "the proxy did not cut any request"
        place.publish(SECOND)
        made.until_all_run(SECOND)
        place.restart()
        place.publish(THIRD)
        made.until_all_run(THIRD)


@contextmanager
def cutting_proxy(url: str, after_s: float, was_cut: threading.Event) -> Iterator[str]:
    """The URL of a proxy in front of a depot that closes every connection after `after_s`."""
    port = int(url.rsplit(":", 1)[1])

    async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while block := await reader.read(65536):
            writer.write(block)
            await writer.drain()
        writer.close()

    async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        ends = [writer]
        with suppress(OSError, TimeoutError):
            async with asyncio.timeout(after_s) as timeout:
                answers, requests = await asyncio.open_connection("127.0.0.1", port)
                ends.append(requests)
                await asyncio.gather(copy(reader, requests), copy(answers, writer))
        for end in ends:
            end.close()
        if timeout.expired():
            was_cut.set()

    async def serve(bound: Future[int], stop: asyncio.Event) -> None:
        async with await asyncio.start_server(relay, "127.0.0.1", 0) as server:
            bound.set_result(server.sockets[0].getsockname()[1])
            await stop.wait()

    loop, bound, stop = asyncio.new_event_loop(), Future[int](), asyncio.Event()
    thread = threading.Thread(target=loop.run_until_complete, args=(serve(bound, stop),))
    thread.start()
    try:
        yield f"http://127.0.0.1:{bound.result(timeout=DEADLINE_S)}"
    finally:
        loop.call_soon_threadsafe(stop.set)
        thread.join()
        loop.close()


def test_an_approval_is_waited_for(tmp_path: Path) -> None:
    """The channel's head is named, with what to type."""
    careful = {**OPTIONS, "policy": {"min_healthy_time": "0.5s", "approve": True}}
    with ring(tmp_path, 2, **careful) as made:
        made.depot.publish(SECOND)
        for host in made.hosts:  # whichever of them asks the depot
            host.until(
                "it says so",
                lambda host=host: (
                    "requires manual approval"
                    in str(host.ask("deploy status", group=GROUP)["channel"])
                ),
            )
        assert made.status()["result"] == "never changed"
        made.hosts[1].ask("deploy start", group=GROUP, by="ann")
        made.until_all_run(SECOND)
        made.hosts[0].until("nothing waits", lambda: not made.status()["channel"])
