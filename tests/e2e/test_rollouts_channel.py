"""End-to-end tests of rollouts that follow a channel in a real depot.

One host polls the depot for its service group. Promoting a release to the channel rolls it out, and
demoting it returns the group to the previous release.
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
from tests.support.supervisor.real_supervisor import RealSupervisor
from tests.support.waiting import DEADLINE_S

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


def list_rollout_results(host: RealSupervisor) -> list[str]:
    return [row["result"] for row in host.send_command("deploy history", group=GROUP)["rows"]]


@contextmanager
def running_ring(tmp_path: Path, count: int, **options: Any) -> Iterator[Ring]:
    with depot(tmp_path / "depot") as depot_server, ExitStack() as stack:
        depot_server.publish(FIRST)
        ring = Ring(tmp_path, stack, depot_server)
        for _ in range(count):
            ring.add(**options)
        ring.until_all_run(FIRST)
        yield ring


def test_group_follows_promotions_and_demotions(tmp_path: Path) -> None:
    """A promotion still works after a manual rollback, a retry and a demotion."""
    with running_ring(tmp_path, 3) as ring:
        ring.depot.publish(SECOND)
        ring.until_all_run(SECOND)
        ring.hosts[1].send_command("deploy rollback", group=GROUP, by="ann", wait_s=60)
        time.sleep(3)  # None of the next three polls may retry the rolled-back release.
        ring.until_all_run(FIRST)
        with pytest.raises(
            NotFoundError, match="not installed on this host and is not in the depot"
        ):
            ring.hosts[0].send_command(
                "deploy start", group=GROUP, release=f"{FIRST[:-4]}7777", by="ann"
            )
        ring.hosts[2].send_command("deploy retry", group=GROUP, by="ann")
        ring.until_all_run(SECOND)
        polling_hosts = [
            host
            for host in ring.hosts
            if "channel stable" in str(host.service_status("web")["update"])
        ]
        assert len(polling_hosts) == 1, "more than one host polls the depot"
        ring.depot.demote(SECOND)
        ring.until_all_run(FIRST)
        ring.depot.publish(THIRD)
        ring.until_all_run(THIRD)
        # Newest first: THIRD, the demotion, the retry, the rollback, and the promotion of SECOND.
        expected_results = ["done", "done", "done", "rolled back", "done"]
        ring.hosts[1].until(
            f"the history is replicated: {list_rollout_results(ring.hosts[1])}",
            lambda: list_rollout_results(ring.hosts[1]) == expected_results,
        )


def test_demotion_during_a_rollout_supersedes_the_rollout(
    tmp_path: Path,
) -> None:
    """All hosts end up on the latest release that remains in the channel."""
    options = {**OPTIONS, "policy": {"min_healthy_time": "4s", "deadline": "30s"}}
    with running_ring(tmp_path, 3, **options) as ring:
        ring.depot.publish(SECOND)
        ring.hosts[0].until(
            "one host is updated",
            lambda: any(row["step"] == "done" for row in ring.status()["rows"]),
        )
        ring.depot.demote(SECOND)
        ring.hosts[0].until(
            "the rollout is superseded",
            # `to` is the target of the latest rollout, and `open` means that it is in progress.
            lambda: ring.status()["to"].startswith(FIRST) and not ring.status()["open"],
        )
        ring.until_all_run(FIRST)
        ring.hosts[2].until(
            "the history is replicated",
            lambda: list_rollout_results(ring.hosts[2]) == ["done", "superseded"],
        )


def test_rollout_completes_without_the_depot_once_all_hosts_have_prepared(tmp_path: Path) -> None:
    """Every host downloads the release before the first host is updated."""
    options = {**OPTIONS, "policy": {"min_healthy_time": "2s", "deadline": "30s"}}
    with running_ring(tmp_path, 3, **options) as ring:
        ring.depot.publish(SECOND)
        ring.hosts[0].until(
            "a host is being updated",
            lambda: any(row["step"] == "switching" for row in ring.status()["rows"]),
        )
        ring.depot.process.kill()
        ring.until_all_run(SECOND)
        assert ring.status()["result"] in ("done", "rolling")


def test_host_that_joins_during_a_rollout_starts_the_last_good_release(tmp_path: Path) -> None:
    """The channel's latest release is still unproven, and later turns out to crash."""
    crashing_files = {
        "default.toml": 'word = "bad"\ncrash = true\nstubborn = false\npython = "/usr/bin/false"\n'
    }
    options = {**OPTIONS, "policy": {"min_healthy_time": "6s", "deadline": "40s"}}
    with running_ring(tmp_path, 2, **options) as ring:
        ring.hosts[0].send_command("deploy hold", group=GROUP, by="ann")
        ring.depot.publish(SECOND, files=crashing_files)
        ring.hosts[0].until(
            "all hosts have prepared the release",
            lambda: [row["step"] for row in ring.status()["rows"]] == ["prepared"] * 2,
        )
        new_host = ring.add_loaded()
        new_host.until_listed("web", "ready")
        assert new_host.service_status("web")["release"] == FIRST
        assert f"of {SECOND} is up" not in new_host.log(), "the new host started the bad release"
        ring.hosts[1].send_command("deploy lift", group=GROUP, by="ann")
        ring.hosts[0].until(
            "the release is rolled back", lambda: ring.status()["result"] == "rolled back"
        )
        ring.until_all_run(FIRST)
        time.sleep(3)  # None of the next three polls may retry the rolled-back release.
        assert ring.status()["result"] == "rolled back"


def test_a_release_that_is_promoted_again_is_tried_again(tmp_path: Path) -> None:
    """Demoting a failed release lifts its quarantine on every host."""
    crashing_files = {
        "default.toml": 'word = "bad"\ncrash = true\nstubborn = false\npython = "/usr/bin/false"\n'
    }
    with running_ring(tmp_path, 2) as ring:
        ring.depot.publish(SECOND, files=crashing_files)
        ring.hosts[0].until(
            "the release is rolled back", lambda: ring.status()["result"] == "rolled back"
        )
        assert ring.status()["quarantine"]
        ring.depot.demote(SECOND)
        for host in ring.hosts:
            host.until(
                "the quarantine ends",
                lambda host=host: not host.send_command("deploy status", group=GROUP)["quarantine"],
            )
        ring.until_all_run(FIRST)
        ring.depot.stead("pkg", "promote", SECOND, "stable")
        ring.hosts[0].until(
            "the release is tried again",
            lambda: list_rollout_results(ring.hosts[0]).count("rolled back") == 2,
        )


def test_another_host_polls_when_the_first_cannot_reach_the_depot(tmp_path: Path) -> None:
    """One host's broken connection must not block updates for the whole group."""
    with running_ring(tmp_path, 2) as ring:
        # The host with the lowest ID polls first. Give it a depot URL on which nothing listens.
        first = min(ring.hosts, key=lambda host: host.send_command("sup status")["member_id"])
        first.load("t/web", wait_s=0, force=True, url=f"http://127.0.0.1:{free_port()}")
        ring.depot.publish(SECOND)
        other = next(host for host in ring.hosts if host is not first)
        other.until(
            "the other host finds the release",
            lambda: "starting a rollout" in str(other.service_status("web")["update"]),
        )


def test_long_polling_survives_proxy_timeouts_and_a_depot_restart(tmp_path: Path) -> None:
    """The regular polling interval exceeds the test's deadline, so only a long poll is in time."""
    was_cut = threading.Event()
    with (
        depot(tmp_path / "depot") as depot_server,
        cutting_proxy(depot_server.url, 6.0, was_cut) as url,
        ExitStack() as stack,
    ):
        depot_server.publish(FIRST)
        ring = Ring(tmp_path, stack, depot_server)
        ring.update_period_s = 600
        for _ in range(2):
            ring.add(url=url)
        ring.until_all_run(FIRST)
        was_cut.clear()
        assert was_cut.wait(DEADLINE_S), "the proxy did not cut any request"
        depot_server.publish(SECOND)
        ring.until_all_run(SECOND)
        depot_server.restart()
        depot_server.publish(THIRD)
        ring.until_all_run(THIRD)


@contextmanager
def cutting_proxy(url: str, after_s: float, was_cut: threading.Event) -> Iterator[str]:
    """Run a proxy that closes every connection after `after_s` seconds, and yield its URL."""
    port = int(url.rsplit(":", 1)[1])

    async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while block := await reader.read(65536):
            writer.write(block)
            await writer.drain()
        writer.close()

    async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writers = [writer]
        with suppress(OSError, TimeoutError):
            async with asyncio.timeout(after_s) as timeout:
                depot_reader, depot_writer = await asyncio.open_connection("127.0.0.1", port)
                writers.append(depot_writer)
                await asyncio.gather(copy(reader, depot_writer), copy(depot_reader, writer))
        for stream in writers:
            stream.close()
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


def test_rollout_waits_for_manual_approval(tmp_path: Path) -> None:
    options = {**OPTIONS, "policy": {"min_healthy_time": "0.5s", "approve": True}}
    with running_ring(tmp_path, 2, **options) as ring:
        ring.depot.publish(SECOND)
        for host in ring.hosts:  # Every host reports this, not only the one that polls.
            host.until(
                "the status asks for approval",
                lambda host=host: (
                    "requires manual approval"
                    in str(host.send_command("deploy status", group=GROUP)["channel"])
                ),
            )
        assert ring.status()["result"] == "never changed"
        ring.hosts[1].send_command("deploy start", group=GROUP, by="ann")
        ring.until_all_run(SECOND)
        ring.hosts[0].until("no approval is pending", lambda: not ring.status()["channel"])
