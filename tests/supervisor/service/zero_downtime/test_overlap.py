"""During a change the next copy of a service starts while the earlier one serves. In virtual
time.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import pytest

from hart.root import Root
from hart.runtime.probes import Address
from steadlib.errors import ConflictError, ServiceError
from supervisor.base import clock
from supervisor.model.lifecycle.events import Check, Event
from supervisor.model.lifecycle.port_owner import Owner
from supervisor.model.spec.spec import DesiredState
from supervisor.model.storage.record_store import RecordStore
from supervisor.service.run import connections, probe, sockets
from supervisor.service.run.port_owner_lookup import FoundOwner, PortOwnerLookup
from supervisor.service.run.probe import ProbeResult
from supervisor.service.run.reuseport_filter import PROBE_SOURCE_ADDRESS
from supervisor.service.zero_downtime import memory
from supervisor.service.zero_downtime.overlap import Overlap
from tests.support.supervisor.overlap_service import WEB, WEB_2, WEB_3, serving
from tests.support.supervisor.real_supervisor import DEFAULT, SERVICE_TOML, config, lay_package
from tests.support.supervisor.simulated_programs import RUNS, Program, fails
from tests.support.supervisor.simulated_supervisor import simulated

OVERLAP = {"service.toml": f"overlap = true\n{SERVICE_TOML}"}
CHECKED = {
    "service.toml": (
        f"overlap = true\n{SERVICE_TOML}[health]\nexec = 'test -e {{{{pkg.svc_data_path}}}}/well'\n"
        "interval_s = 1\n"
    )
}


@pytest.fixture
def root(tmp_path: Path) -> Root:
    return Root(tmp_path / "root")


@pytest.fixture
def well(root: Root) -> Path:
    """The service with the files CHECKED is healthy while this file is there."""
    path = root.service("web") / "data" / "well"
    path.parent.mkdir(parents=True)
    path.touch()
    return path


def test_the_next_release_starts_while_the_earlier_one_serves(root: Root) -> None:
    lay_package(root, WEB, metafiles=OVERLAP)
    with simulated(root) as host:
        first = host.load("t/web")["pid"]
        host.until("it serves", lambda: serving(host))
        lay_package(root, WEB_2, metafiles=OVERLAP)
        host.load("t/web", force=True, wait_s=0)
        host.until("two copies run", lambda: len(host.holder.running()) == 2)
        assert serving(host) == WEB
        row = host.row("web")
        assert (row["pid"], row["release"], row["state"], row["ready"]) == (
            first,
            WEB,
            "ready",
            True,
        )
        assert row["next"]["release"] == WEB_2
        host.until("the next one serves", lambda: serving(host) == WEB_2)
        assert len(host.holder.running()) == 2, "the earlier one stays for the case that it fails"
        assert (
            f"process {first} is on standby in case the new instance fails"
            in host.stead("svc", "status", "web").stdout
        )
        host.until("it has proved itself", lambda: len(host.holder.running()) == 1)
        assert [*host.holder.running()] == ["web"]
        assert host.row("web")["pid"] != first


def test_a_release_that_fails_costs_nothing(root: Root) -> None:
    """The process before it is the service's again: it is not started anew."""
    lay_package(root, WEB, metafiles=OVERLAP)
    with simulated(root) as host:
        first = host.load("t/web")["pid"]
        host.until("it serves", lambda: serving(host))
        lay_package(root, WEB_2, metafiles=OVERLAP)
        host.does("web", "run", fails(3, "no such table"))
        with pytest.raises(ServiceError, match=f"rolled back to {WEB}.*no such table"):
            host.load("t/web", force=True)
        host.until("only one copy runs", lambda: len(host.holder.running()) == 1)
        row = host.row("web")
        assert (row["pid"], row["release"], row["state"]) == (first, WEB, "ready")
        assert serving(host) == WEB
        assert len(host.started("web")) == 2


def test_a_release_that_fails_after_it_was_ready_gives_the_requests_back(root: Root) -> None:
    lay_package(root, WEB, metafiles=OVERLAP)
    with simulated(root) as host:
        first = host.load("t/web")["pid"]
        host.until("it serves", lambda: serving(host))
        lay_package(root, WEB_2, metafiles=OVERLAP)
        host.load("t/web", force=True)
        host.until("the next one serves", lambda: serving(host) == WEB_2)
        host.exit("web", code=1)
        assert serving(host) == WEB
        host.until(
            "it is back",
            lambda: host.row("web")["pid"] == first and host.row("web")["release"] == WEB,
        )
        assert [*host.holder.running()] == ["web"]


def test_a_restart_that_fails_leaves_the_service_as_it_was(root: Root) -> None:
    lay_package(root, WEB, metafiles=OVERLAP)
    with simulated(root) as host:
        first = host.load("t/web")["pid"]
        host.until("it serves", lambda: serving(host))
        host.does("web", "run", fails(3, "database is away"))
        with pytest.raises(
            ServiceError,
            match=r"not restarted: .*database is away.*; the old instance is still serving",
        ):
            host.ask("restart", name="web", wait_s=60)
        assert host.row("web")["pid"] == first


@pytest.mark.parametrize("after_s", [0.1, 2.0])
def test_a_second_restart_does_not_take_back_the_first_one(root: Root, after_s: float) -> None:
    """Neither before the next copy is ready nor while the earlier one is kept."""
    lay_package(root, WEB, metafiles=OVERLAP)
    with simulated(root) as host:
        first = host.load("t/web")["pid"]
        host.until("it serves", lambda: serving(host))
        host.ask("restart", name="web", wait_s=0)
        host.wait(after_s)
        second = host.row("web").get("next", host.row("web"))["pid"]
        assert host.ask("restart", name="web", wait_s=60)["pid"] not in (first, second)
        host.until("only one copy runs", lambda: [*host.holder.running()] == ["web"])
        assert host.row("web")["pid"] not in (first, second)


def test_a_service_that_stops_during_a_change_leaves_no_copy(root: Root) -> None:
    lay_package(root, WEB, metafiles=OVERLAP)
    with simulated(root) as host:
        host.load("t/web")
        host.until("it serves", lambda: serving(host))
        host.does("web", "run", Program(after_s=None))
        lay_package(root, WEB_2, metafiles=OVERLAP)
        host.load("t/web", force=True, wait_s=0)
        host.until("two copies run", lambda: len(host.holder.running()) == 2)
        host.ask("stop", name="web", wait_s=60)
        assert host.holder.running() == {}
        assert not serving(host)


@pytest.mark.parametrize("stubborn", [False, True])
def test_an_unloaded_service_is_forgotten_when_its_earlier_copy_ends_last(
    root: Root, stubborn: bool
) -> None:
    lay_package(
        root,
        WEB,
        metafiles={
            **OVERLAP,
            "default.toml": DEFAULT.replace(
                "stubborn = false", f"stubborn = {str(stubborn).lower()}"
            ),
        },
    )
    with simulated(root) as host:
        host.load("t/web")
        host.until("it serves", lambda: serving(host))
        lay_package(root, WEB_2, metafiles=OVERLAP)
        host.load("t/web", force=True, wait_s=0)
        host.until("the next one serves", lambda: serving(host) == WEB_2)
        host.ask("unload", name="web", wait_s=60)
        host.wait(1)
        assert (host.holder.running(), host.ask("status")) == ({}, [])


def test_a_change_during_a_change_ends_with_the_last_one(root: Root) -> None:
    lay_package(root, WEB, metafiles=OVERLAP)
    with simulated(root) as host:
        host.load("t/web")
        host.until("it serves", lambda: serving(host))
        for release in (WEB_2, WEB_3):
            lay_package(root, release, metafiles=OVERLAP)
            host.load("t/web", force=True, wait_s=0)
            host.until("two copies run", lambda: len(host.holder.running()) == 2)
            assert serving(host)
        host.until("the last one serves", lambda: serving(host) == WEB_3)
        host.until("only one copy runs", lambda: len(host.holder.running()) == 1)


def test_the_next_release_may_need_the_place_for_itself(root: Root) -> None:
    """The earlier copy leaves first, also its load balancer."""
    hooks = {f"hooks/{name}": "#!/bin/sh\ntrue\n" for name in ("lb-in", "lb-out", "pre-stop")}
    lay_package(root, WEB, metafiles=OVERLAP, files=hooks)
    with simulated(root) as host:
        host.load("t/web")
        host.until("it serves", lambda: serving(host))
        lay_package(root, WEB_2, files=hooks)
        host.does("web", "run", RUNS)
        host.load("t/web", force=True, wait_s=0)
        host.until("the next one starts", lambda: len(host.started("web")) == 2)
        assert len(host.holder.running()) == 1
        assert (len(host.started("web", "lb-out")), len(host.started("web", "pre-stop"))) == (1, 1)


@pytest.mark.parametrize(
    ("address", "copies"), [("127.0.0.1:8080", 2), ("8080", 2), ("[::1]:8080", 1)]
)
def test_two_copies_share_a_port_if_probes_can_tell_them_apart(
    root: Root, monkeypatch: pytest.MonkeyPatch, address: str, copies: int
) -> None:
    """A probe that reached the earlier copy would say that the next one is ready."""
    for function in ("provide_sockets", "route_connections", "close"):
        monkeypatch.setattr(sockets, function, lambda *_, **__: None)
    toml = {"service.toml": f'listen = ["{address}"]\n{OVERLAP["service.toml"]}'}
    lay_package(root, WEB, metafiles=toml)
    with simulated(root) as host:
        host.load("t/web")
        host.until("it serves", lambda: serving(host))
        host.ask("restart", name="web", wait_s=0)
        host.until("the next one starts", lambda: len(host.started("web")) == 2)
        assert len(host.holder.running()) == copies


def test_without_memory_for_two_copies_the_earlier_one_stops_first(
    root: Root, monkeypatch: pytest.MonkeyPatch
) -> None:
    lay_package(root, WEB, metafiles=OVERLAP)
    with simulated(root) as host:
        host.load("t/web")
        host.until("it serves", lambda: serving(host))
        monkeypatch.setattr(
            memory, "check_memory", lambda *_: memory.describe_shortage(600 << 20, 200 << 20)
        )
        lay_package(root, WEB_2, metafiles=OVERLAP)
        why = host.load("t/web", force=True)["why"]
        assert any(
            "not enough memory for two instances: one instance uses 600 MiB, and 200 MiB are "
            "available" in line["because"]
            for line in why
        )
        assert [*host.holder.running()] == ["web"]


def test_a_change_may_wait_for_the_memory_of_two_copies(
    root: Root, monkeypatch: pytest.MonkeyPatch
) -> None:
    lay_package(root, WEB, metafiles=OVERLAP)
    with simulated(root) as host:
        first = host.load("t/web", wait_for_memory=True)["pid"]
        host.until("it serves", lambda: serving(host))
        with monkeypatch.context() as full:
            full.setattr(
                memory, "check_memory", lambda *_: memory.describe_shortage(600 << 20, 200 << 20)
            )
            lay_package(root, WEB_2, metafiles=OVERLAP)
            host.load("t/web", force=True, wait_s=0)
            host.wait(60.0)
            assert (host.row("web")["pid"], serving(host)) == (first, WEB)
            assert (
                "the update is postponed: not enough memory for two instances"
                in host.row("web")["because"]
            )
        while serving(host) != WEB_2:
            assert serving(host) == WEB
            host.wait(0.01)
        assert len(host.started("web")) == 2


@pytest.mark.parametrize("after", [0.0, 0.05, 0.3, 1.0, 5.0, 11.0])
def test_a_supervisor_that_is_killed_during_a_change_leaves_one_copy(
    root: Root, after: float
) -> None:
    lay_package(root, WEB, metafiles=OVERLAP)
    with simulated(root) as host:
        host.load("t/web")
        host.until("it serves", lambda: serving(host))
        lay_package(root, WEB_2, metafiles=OVERLAP)
        host.load("t/web", force=True, wait_s=0)
        host.wait(after)
        assert host.holder.running()
        host.kill_supervisor()
        assert host.holder.running()
        host.until("the next release serves", lambda: serving(host) == WEB_2)
        host.until("only one copy runs", lambda: [*host.holder.running()] == ["web"])


def test_a_new_supervisor_goes_on_with_the_change_while_the_earlier_copy_serves(
    root: Root, well: Path
) -> None:
    """Also before its first health check."""
    assert well.exists()
    lay_package(root, WEB, metafiles=CHECKED)
    with simulated(root) as host:
        host.load("t/web")
        host.until("it serves", lambda: serving(host))
        lay_package(root, WEB_2, metafiles=CHECKED)
        host.load("t/web", force=True, wait_s=0)
        host.until("two copies run", lambda: len(host.holder.running()) == 2)
        host.kill_supervisor()
        while serving(host) != WEB_2:
            assert serving(host), host.row("web")["because"]
            host.wait(0.01)


def test_an_unhealthy_copy_gets_no_requests_during_a_change(root: Root, well: Path) -> None:
    lay_package(root, WEB, metafiles=CHECKED)
    with simulated(root) as host:
        host.load("t/web")
        host.until("it serves", lambda: serving(host))
        well.unlink()
        host.until("it is unhealthy", lambda: not serving(host))
        host.ask("restart", name="web", wait_s=0)
        while len(host.started("web")) < 2:
            assert not serving(host), host.row("web")["because"]
            host.wait(0.01)


def test_a_leader_stops_before_its_next_copy_starts(root: Root) -> None:
    """Both would lead, and the earlier one also after this host has lost the lease."""
    lay_package(
        root,
        WEB,
        metafiles=OVERLAP,
        files={"config/service.json": config(', "leads": {{toJson svc.me.leader}}')},
    )
    with simulated(root, in_ring=True) as host:
        host.load("t/web", topology="leader", wait_s=0)
        host.ask(
            "lease electorate",
            group="web.default",
            hosts=[host.ask("sup status")["member_id"]],
            by="me",
        )
        host.until("it serves", lambda: serving(host))
        host.ask("restart", name="web", wait_s=0)
        host.until("the next one starts", lambda: len(host.started("web")) == 2)
        assert len(host.holder.running()) == 1


def test_a_copy_that_cannot_get_the_name_of_the_service_is_replaced_as_any_other(
    root: Root, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A restart that waits for the end of the earlier copy is not lost either."""

    async def refuse(service: str, **_: str) -> None:
        raise ServiceError(service, "the new names cannot be recorded")

    lay_package(root, WEB, metafiles=OVERLAP)
    with simulated(root) as host:
        host.load("t/web")
        host.until("it serves", lambda: serving(host))
        lay_package(root, WEB_2, metafiles=OVERLAP)
        with monkeypatch.context() as refusing:
            refusing.setattr(host.holder, "promote", refuse)
            host.load("t/web", force=True, wait_s=0)
            host.until("the next one serves", lambda: serving(host) == WEB_2)
            host.ask("restart", name="web", wait_s=0)
            host.until("it restarts", lambda: len(host.started("web")) == 3)
        host.until("it serves", lambda: serving(host) == WEB_2)
        host.until("only one copy runs", lambda: [*host.holder.running()] == ["web"])


def test_a_service_that_is_to_stop_while_its_earlier_copy_comes_back_stops(
    root: Root, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The order to stop is in the queue before the news that the earlier copy serves on."""
    resume = Overlap._resume

    def stop_first(overlap: Overlap, because: str) -> None:
        service = overlap._service
        service.apply_spec(replace(service.spec, desired=DesiredState.DOWN))
        service.send(Event.WANTED_DOWN, "stead svc stop")
        resume(overlap, because)

    monkeypatch.setattr(Overlap, "_resume", stop_first)
    lay_package(root, WEB, metafiles=OVERLAP)
    with simulated(root) as host:
        host.load("t/web")
        host.until("it serves", lambda: serving(host))
        host.does("web", "run", fails(3))
        host.ask("restart", name="web", wait_s=0)
        host.until("it has stopped", lambda: not host.holder.running())
        assert host.until_state("web", "down")["desired"] == "down"


def test_a_supervisor_that_is_killed_before_it_records_the_next_copy_leaves_that_one_running(
    root: Root, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The copy has the service's name in the holder already."""
    keep_run = RecordStore.set_serving_run
    monkeypatch.setattr(
        RecordStore,
        "set_serving_run",
        lambda store, run: None if run is None else keep_run(store, run),
    )
    lay_package(root, WEB, metafiles=OVERLAP)
    with simulated(root) as host:
        host.load("t/web")
        host.until("it serves", lambda: serving(host))
        lay_package(root, WEB_2, metafiles=OVERLAP)
        host.load("t/web", force=True, wait_s=0)
        host.until("the next one serves", lambda: serving(host) == WEB_2)
        monkeypatch.undo()
        next_copy = host.row("web")["pid"]
        host.kill_supervisor()
        host.until("only one copy runs", lambda: [*host.holder.running()] == ["web"])
        assert (host.row("web")["pid"], serving(host)) == (next_copy, WEB_2)


@pytest.mark.parametrize(("requests_s", "stays_s"), [(15.0, 15.0), (1000.0, 60.0)])
def test_the_earlier_copy_answers_its_last_requests(
    root: Root, monkeypatch: pytest.MonkeyPatch, requests_s: float, stays_s: float
) -> None:
    """As long as [service.drain] gives it."""
    lay_package(root, WEB, metafiles=OVERLAP)
    with simulated(root) as host:
        host.load("t/web")
        host.until("it serves", lambda: serving(host))
        asked = list[float]()
        monkeypatch.setattr(
            connections,
            "has_active_requests",
            lambda *_: asked.append(clock.now()) or clock.now() < asked[0] + requests_s,
        )
        lay_package(root, WEB_2, metafiles=OVERLAP)
        host.load("t/web", force=True)
        host.until("the next one has proved itself", lambda: asked)
        host.until("only one copy runs", lambda: len(host.holder.running()) == 1)
        assert stays_s - 1 <= clock.now() - asked[0] <= stays_s + 1


def test_it_does_so_also_under_the_next_supervisor(
    root: Root, monkeypatch: pytest.MonkeyPatch
) -> None:
    lay_package(root, WEB, metafiles=OVERLAP)
    with simulated(root) as host:
        host.load("t/web")
        host.until("it serves", lambda: serving(host))
        host.ask("restart", name="web", wait_s=60)
        host.until("it is replaced", lambda: "earlier" in host.row("web"))
        with monkeypatch.context() as busy:
            busy.setattr(connections, "has_active_requests", lambda *_: True)
            host.kill_supervisor()
            host.wait(30)
            assert host.row("web")["earlier"]["state"] == "finishing"
        host.wait(1)
        assert [*host.holder.running()] == ["web"]


def test_an_answer_of_the_earlier_copy_does_not_make_the_next_one_ready(
    root: Root, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It answered the probe, and the next copy had opened the port when the owner of the answer was
    looked up.
    """
    server, asked = ("127.0.0.1", 8080), list[str]()

    async def answers(_: Address, __: float, source: str = "", ___: str = "") -> ProbeResult:
        asked.append(source)
        return ProbeResult(
            Check.OK if asked.count(PROBE_SOURCE_ADDRESS) < 2 else Check.CRITICAL, "HTTP", server
        )

    async def own(*_: object, **__: object) -> FoundOwner:
        return FoundOwner(Owner.SERVICE)

    monkeypatch.setattr(probe, "probe_http", answers)
    monkeypatch.setattr(PortOwnerLookup, "look_up", own)
    toml = {
        "service.toml": (
            "overlap = true\n[ready]\nhttp = 'http://127.0.0.1:8080/'\ninterval_s = 1\n"
            "deadline_s = 5\n"
        )
    }
    lay_package(root, WEB, metafiles=toml)
    with simulated(root) as host:
        host.load("t/web")
        host.until("it serves", lambda: serving(host))
        lay_package(root, WEB_2, metafiles=toml)
        with pytest.raises(ServiceError, match="rolled back"):
            host.load("t/web", force=True)
        assert serving(host) == WEB


def test_after_a_copy_has_failed_for_its_port_the_earlier_one_stops_first(root: Root) -> None:
    """The kernel does not let them share it: the next one has another address, say."""
    lay_package(root, WEB, metafiles=OVERLAP)
    with simulated(root) as host:
        first = host.load("t/web")["pid"]
        host.until("it serves", lambda: serving(host))
        host.does("web", "run", fails(1, "bind: Address already in use"))
        with pytest.raises(ServiceError, match="Address already in use"):
            host.ask("restart", name="web", wait_s=60)
        assert host.row("web")["pid"] == first
        host.does("web", "run", RUNS)
        host.ask("restart", name="web", wait_s=0)
        host.until("the next one starts", lambda: len(host.started("web")) == 3)
        assert len(host.holder.running()) == 1


def test_the_next_copy_shares_the_port_of_an_earlier_one_that_has_just_crashed(
    root: Root, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The holder still has that socket: a port that is in use would roll a good release back."""
    listens = {"service.toml": f'listen = ["8080"]\noverlap = true\n{SERVICE_TOML}'}
    lay_package(root, WEB, metafiles=listens)
    with simulated(root) as host, monkeypatch.context() as patch:
        host.load("t/web")
        provided, listen = list[tuple[str, str]](), Overlap.set_up_sockets

        async def after_a_crash(overlap: Overlap, held_as: str, addresses: list[str]) -> None:
            host.holder.exit("web", 1)
            await listen(overlap, held_as, addresses)

        patch.setattr(Overlap, "set_up_sockets", after_a_crash)
        patch.setattr(
            sockets,
            "provide_sockets",
            lambda _, held_as, __, beside="": provided.append((held_as, beside)),
        )
        host.ask("restart", name="web", wait_s=60)
        assert provided == [("web._next", "web")]


def test_a_process_that_has_ended_does_not_become_the_earlier_copy(root: Root) -> None:
    """Its end would never be reported again, and every later change would wait for it."""
    lay_package(root, WEB, metafiles=OVERLAP)
    with simulated(root) as host:
        host.load("t/web")
        lay_package(root, WEB_2, metafiles=OVERLAP, files={"hooks/init": "#!/bin/sh\n"})
        host.does("web", "init", Program(after_s=5), Program(after_s=0))
        host.load("t/web", force=True, wait_s=0)
        host.until("the next copy is prepared", lambda: host.started("web", "init"))
        host.holder.exit("web", 1)
        host.kill_supervisor()
        host.until("the next release serves", lambda: serving(host) == WEB_2)
        before = host.row("web")["pid"]
        host.ask("restart", name="web", wait_s=0)
        host.until_again("web", before)


def test_the_earlier_copy_keeps_its_name_when_the_next_one_ends_as_it_gets_the_requests(
    root: Root, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Under another name than the holder's it would get no signal, and no later change would have
    two copies.
    """
    lay_package(root, WEB, metafiles=OVERLAP)
    with simulated(root) as host:
        first, choose = host.load("t/web")["pid"], Overlap._route_connections

        async def with_a_crash(overlap: Overlap, place: int) -> None:
            if place == 1 and len(host.started("web")) == 2:
                host.holder.exit("web._next", 1)
                await asyncio.sleep(0.01)
            await choose(overlap, place)

        monkeypatch.setattr(Overlap, "_route_connections", with_a_crash)
        with suppress(ServiceError):
            host.ask("restart", name="web", wait_s=60)
        host.wait(30)
        assert host.row("web")["pid"] == first
        host.ask("restart", name="web", wait_s=0)
        host.until("two copies run", lambda: len(host.holder.running()) == 2)


def test_a_start_waits_for_the_port_of_a_copy_that_a_crash_has_left(
    root: Root, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Holder and earlier copy died together. A port that is in use would count as a failure of the
    service.
    """
    listens = {"service.toml": f'listen = ["8080"]\noverlap = true\n{SERVICE_TOML}'}
    lay_package(root, WEB, metafiles=listens)
    with simulated(root) as host, monkeypatch.context() as patch:

        def provide(_: Path, held_as: str, __: list[str], beside: str = "") -> None:
            if not beside and host.holder.running():
                raise ConflictError(f"service {held_as}", "port 8080 is in use by another process")

        patch.setattr(sockets, "provide_sockets", provide)
        host.load("t/web")
        host.ask("restart", name="web", wait_s=0)
        host.until("two copies run", lambda: len(host.holder.running()) == 2)
        with host.without_supervisor():
            host.exit("web", code=1)
        host.until("one copy serves", lambda: serving(host) and [*host.holder.running()] == ["web"])
        assert not [each for each in host.row("web")["why"] if "in use" in each["because"]]


def test_sockets_of_a_next_copy_that_was_never_started_are_closed(
    root: Root, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Also if the earlier copy is gone, so that the next supervisor finds no process. They would
    keep the port in use after a stop.
    """
    lay_package(
        root, WEB, metafiles={"service.toml": f'listen = ["8080"]\noverlap = true\n{SERVICE_TOML}'}
    )
    with simulated(root) as host, monkeypatch.context() as patch:
        first, closed = host.load("t/web")["pid"], list[str]()
        with host.without_supervisor():
            host.exit("web", code=1)
            host.holder._held.clear()
            patch.setattr(sockets, "close", lambda _, held_as: closed.append(held_as))
        host.until_again("web", first)
        assert sorted(closed) == ["web._former", "web._next"]


def test_the_status_says_whether_a_copy_would_serve_during_a_change(
    root: Root, well: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    lay_package(root, WEB, files=CHECKED)
    lay_package(root, "t/db/1.0/20260101000000")
    with simulated(root) as host:

        def can(name: str = "web") -> bool:
            return host.ask("status", name=name, overlap=True)[0]["can_overlap"]

        host.load("t/web")
        host.load("t/db")
        assert (can(), can("db")) == (True, False)
        for module, name, answer in (
            (memory, "check_memory", "it is full"),
            (sockets, "can_share", False),
        ):
            with monkeypatch.context() as patched:
                patched.setattr(module, name, lambda *_, answer=answer: answer)
                assert not can()
        host.does("web", "probe", fails(1))
        host.until("it is unhealthy", lambda: host.row("web")["health"] == "unhealthy")
        assert not can()


@pytest.mark.parametrize("command", ["config apply", "restart", "load"])
def test_a_command_waits_until_the_new_instance_receives_the_requests(
    root: Root, monkeypatch: pytest.MonkeyPatch, command: str
) -> None:
    """The new instance is ready before it is healthy, and healthy before the traffic is moved."""
    route_connections = Overlap._route_connections

    async def route_slowly(overlap: Overlap, socket_index: int) -> None:
        await asyncio.sleep(2)
        await route_connections(overlap, socket_index)

    monkeypatch.setattr(Overlap, "_route_connections", route_slowly)
    metafiles = {"service.toml": f"{OVERLAP['service.toml']}[health]\nexec = 'sleep 1'\n"}
    lay_package(root, WEB, metafiles=metafiles)
    with simulated(root) as host:
        host.load("t/web")
        host.wait(30)
        old_instance = host.holder.running()["web"]
        if command == "config apply":
            host.apply("web.default", 1, 'word = "second"\n', wait_s=60)
        elif command == "restart":
            host.ask("restart", name="web", wait_s=60)
        else:
            lay_package(root, WEB_2, metafiles=metafiles)
            host.load("t/web", force=True)
        assert host.holder.running()["web"] != old_instance
