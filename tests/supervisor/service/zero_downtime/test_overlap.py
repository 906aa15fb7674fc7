"""Tests for zero-downtime updates (`overlap = true`), on a simulated supervisor.

The new instance starts while the old one still serves. The holder, the parent process of all
services, names the new instance `web._next`. When traffic switches, it is promoted to `web` and the
old instance becomes `web._former`. A status describes these two instances in `next` and `earlier`,
and explains the state in `because`.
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
from supervisor.service.health_checks import probe
from supervisor.service.health_checks.probe import ProbeResult
from supervisor.service.run import connections, sockets
from supervisor.service.run.port_owner_lookup import FoundOwner, PortOwnerLookup
from supervisor.service.run.reuseport_filter import PROBE_SOURCE_ADDRESS
from supervisor.service.zero_downtime import memory
from supervisor.service.zero_downtime.overlap import Overlap
from tests.support.supervisor.overlap_service import WEB, WEB_2, WEB_3, get_serving_release
from tests.support.supervisor.real_supervisor import (
    DEFAULT_TOML,
    SERVICE_TOML,
    config_template,
    install_package,
)
from tests.support.supervisor.simulated_programs import RUNS_FOREVER, Program, fails
from tests.support.supervisor.simulated_supervisor import simulated

OVERLAP = {"service.toml": f"overlap = true\n{SERVICE_TOML}"}
WITH_HEALTH_CHECK = {
    "service.toml": (
        f"overlap = true\n{SERVICE_TOML}[health]\n"
        "exec = 'test -e {{pkg.svc_data_path}}/healthy'\n"
        "interval_s = 1\n"
    )
}


@pytest.fixture
def root(tmp_path: Path) -> Root:
    return Root(tmp_path / "root")


@pytest.fixture
def health_file(root: Root) -> Path:
    """Create the file that the health check in WITH_HEALTH_CHECK looks for."""
    path = root.service("web") / "data" / "healthy"
    path.parent.mkdir(parents=True)
    path.touch()
    return path


def test_new_release_starts_while_old_one_serves(root: Root) -> None:
    install_package(root, WEB, metafiles=OVERLAP)
    with simulated(root) as host:
        old_pid = host.load("t/web")["pid"]
        host.until("the service is serving", lambda: get_serving_release(host))
        install_package(root, WEB_2, metafiles=OVERLAP)
        host.load("t/web", force=True, wait_s=0)
        host.until("two instances run", lambda: len(host.holder.running()) == 2)
        assert get_serving_release(host) == WEB
        row = host.service_status("web")
        assert (row["pid"], row["release"], row["state"], row["ready"]) == (
            old_pid,
            WEB,
            "ready",
            True,
        )
        assert row["next"]["release"] == WEB_2
        host.until("the new instance serves", lambda: get_serving_release(host) == WEB_2)
        assert len(host.holder.running()) == 2, "the old instance must stay on standby"
        assert (
            f"process {old_pid} is on standby in case the new instance fails"
            in host.stead("svc", "status", "web").stdout
        )
        host.until("the old instance exits", lambda: len(host.holder.running()) == 1)
        assert [*host.holder.running()] == ["web"]
        assert host.service_status("web")["pid"] != old_pid


def test_failed_release_leaves_old_instance_serving(root: Root) -> None:
    """The rollback reuses the old process instead of restarting it."""
    install_package(root, WEB, metafiles=OVERLAP)
    with simulated(root) as host:
        old_pid = host.load("t/web")["pid"]
        host.until("the service is serving", lambda: get_serving_release(host))
        install_package(root, WEB_2, metafiles=OVERLAP)
        host.stub_hook("web", "run", fails(3, "no such table"))
        with pytest.raises(ServiceError, match=f"rolled back to {WEB}.*no such table"):
            host.load("t/web", force=True)
        host.until("only one instance runs", lambda: len(host.holder.running()) == 1)
        row = host.service_status("web")
        assert (row["pid"], row["release"], row["state"]) == (old_pid, WEB, "ready")
        assert get_serving_release(host) == WEB
        assert len(host.start_times("web")) == 2


def test_traffic_returns_to_old_instance_if_new_one_crashes(root: Root) -> None:
    install_package(root, WEB, metafiles=OVERLAP)
    with simulated(root) as host:
        old_pid = host.load("t/web")["pid"]
        host.until("the service is serving", lambda: get_serving_release(host))
        install_package(root, WEB_2, metafiles=OVERLAP)
        host.load("t/web", force=True)
        host.until("the new instance serves", lambda: get_serving_release(host) == WEB_2)
        host.exit("web", code=1)
        assert get_serving_release(host) == WEB
        host.until(
            "the old instance is restored",
            lambda: (
                host.service_status("web")["pid"] == old_pid
                and host.service_status("web")["release"] == WEB
            ),
        )
        assert [*host.holder.running()] == ["web"]


def test_failed_restart_leaves_old_instance_serving(root: Root) -> None:
    install_package(root, WEB, metafiles=OVERLAP)
    with simulated(root) as host:
        old_pid = host.load("t/web")["pid"]
        host.until("the service is serving", lambda: get_serving_release(host))
        host.stub_hook("web", "run", fails(3, "database is away"))
        with pytest.raises(
            ServiceError,
            match=r"not restarted: .*database is away.*; the old instance is still serving",
        ):
            host.send_command("restart", name="web", wait_s=60)
        assert host.service_status("web")["pid"] == old_pid


@pytest.mark.parametrize("after_s", [0.1, 2.0])
def test_second_restart_does_not_undo_first(root: Root, after_s: float) -> None:
    """The second restart arrives either before the new instance is ready or during standby."""
    install_package(root, WEB, metafiles=OVERLAP)
    with simulated(root) as host:
        old_pid = host.load("t/web")["pid"]
        host.until("the service is serving", lambda: get_serving_release(host))
        host.send_command("restart", name="web", wait_s=0)
        host.wait(after_s)
        second_pid = host.service_status("web").get("next", host.service_status("web"))["pid"]
        assert host.send_command("restart", name="web", wait_s=60)["pid"] not in (
            old_pid,
            second_pid,
        )
        host.until("only one instance runs", lambda: [*host.holder.running()] == ["web"])
        assert host.service_status("web")["pid"] not in (old_pid, second_pid)


def test_stop_during_update_stops_both_instances(root: Root) -> None:
    install_package(root, WEB, metafiles=OVERLAP)
    with simulated(root) as host:
        host.load("t/web")
        host.until("the service is serving", lambda: get_serving_release(host))
        host.stub_hook("web", "run", Program(after_s=None))
        install_package(root, WEB_2, metafiles=OVERLAP)
        host.load("t/web", force=True, wait_s=0)
        host.until("two instances run", lambda: len(host.holder.running()) == 2)
        host.send_command("stop", name="web", wait_s=60)
        assert host.holder.running() == {}
        assert not get_serving_release(host)


@pytest.mark.parametrize("stubborn", [False, True])
def test_unload_completes_when_old_instance_exits_last(root: Root, stubborn: bool) -> None:
    """A stubborn instance ignores SIGTERM and has to be killed."""
    install_package(
        root,
        WEB,
        metafiles={
            **OVERLAP,
            "default.toml": DEFAULT_TOML.replace(
                "stubborn = false", f"stubborn = {str(stubborn).lower()}"
            ),
        },
    )
    with simulated(root) as host:
        host.load("t/web")
        host.until("the service is serving", lambda: get_serving_release(host))
        install_package(root, WEB_2, metafiles=OVERLAP)
        host.load("t/web", force=True, wait_s=0)
        host.until("the new instance serves", lambda: get_serving_release(host) == WEB_2)
        host.send_command("unload", name="web", wait_s=60)
        host.wait(1)
        assert (host.holder.running(), host.send_command("status")) == ({}, [])


def test_latest_of_two_concurrent_updates_wins(root: Root) -> None:
    install_package(root, WEB, metafiles=OVERLAP)
    with simulated(root) as host:
        host.load("t/web")
        host.until("the service is serving", lambda: get_serving_release(host))
        for release in (WEB_2, WEB_3):
            install_package(root, release, metafiles=OVERLAP)
            host.load("t/web", force=True, wait_s=0)
            host.until("two instances run", lambda: len(host.holder.running()) == 2)
            assert get_serving_release(host)
        host.until("the latest release serves", lambda: get_serving_release(host) == WEB_3)
        host.until("only one instance runs", lambda: len(host.holder.running()) == 1)


def test_old_instance_stops_first_if_new_release_does_not_allow_overlap(root: Root) -> None:
    """The old instance is also deregistered from its load balancer."""
    hooks = {f"hooks/{name}": "#!/bin/sh\ntrue\n" for name in ("lb-in", "lb-out", "pre-stop")}
    install_package(root, WEB, metafiles=OVERLAP, files=hooks)
    with simulated(root) as host:
        host.load("t/web")
        host.until("the service is serving", lambda: get_serving_release(host))
        install_package(root, WEB_2, files=hooks)
        host.stub_hook("web", "run", RUNS_FOREVER)
        host.load("t/web", force=True, wait_s=0)
        host.until("the new instance starts", lambda: len(host.start_times("web")) == 2)
        assert len(host.holder.running()) == 1
        assert (
            len(host.start_times("web", "lb-out")),
            len(host.start_times("web", "pre-stop")),
        ) == (1, 1)


@pytest.mark.parametrize(
    # Probes are recognized by an IPv4 source address, which cannot reach an IPv6-only listener.
    ("address", "instance_count"),
    [("127.0.0.1:8080", 2), ("8080", 2), ("[::1]:8080", 1)],
)
def test_instances_overlap_only_if_probes_can_distinguish_them(
    root: Root, monkeypatch: pytest.MonkeyPatch, address: str, instance_count: int
) -> None:
    """A probe that reached the old instance would wrongly report the new one as ready."""
    for function in ("provide_sockets", "route_connections", "close"):
        monkeypatch.setattr(sockets, function, lambda *_, **__: None)
    metafiles = {"service.toml": f'listen = ["{address}"]\n{OVERLAP["service.toml"]}'}
    install_package(root, WEB, metafiles=metafiles)
    with simulated(root) as host:
        host.load("t/web")
        host.until("the service is serving", lambda: get_serving_release(host))
        host.send_command("restart", name="web", wait_s=0)
        host.until("the new instance starts", lambda: len(host.start_times("web")) == 2)
        assert len(host.holder.running()) == instance_count


def test_old_instance_stops_first_if_memory_is_short(
    root: Root, monkeypatch: pytest.MonkeyPatch
) -> None:
    install_package(root, WEB, metafiles=OVERLAP)
    with simulated(root) as host:
        host.load("t/web")
        host.until("the service is serving", lambda: get_serving_release(host))
        monkeypatch.setattr(
            memory, "check_memory", lambda *_: memory.describe_shortage(600 << 20, 200 << 20)
        )
        install_package(root, WEB_2, metafiles=OVERLAP)
        decisions = host.load("t/web", force=True)["why"]
        assert any(
            "not enough memory for two instances: one instance uses 600 MiB, and 200 MiB are "
            "available" in line["because"]
            for line in decisions
        )
        assert [*host.holder.running()] == ["web"]


def test_update_can_wait_until_memory_fits_two_instances(
    root: Root, monkeypatch: pytest.MonkeyPatch
) -> None:
    install_package(root, WEB, metafiles=OVERLAP)
    with simulated(root) as host:
        old_pid = host.load("t/web", wait_for_memory=True)["pid"]
        host.until("the service is serving", lambda: get_serving_release(host))
        with monkeypatch.context() as patch:
            patch.setattr(
                memory, "check_memory", lambda *_: memory.describe_shortage(600 << 20, 200 << 20)
            )
            install_package(root, WEB_2, metafiles=OVERLAP)
            host.load("t/web", force=True, wait_s=0)
            host.wait(60.0)
            assert (host.service_status("web")["pid"], get_serving_release(host)) == (old_pid, WEB)
            assert (
                "the update is postponed: not enough memory for two instances"
                in host.service_status("web")["because"]
            )
        while get_serving_release(host) != WEB_2:
            assert get_serving_release(host) == WEB
            host.wait(0.01)
        assert len(host.start_times("web")) == 2


@pytest.mark.parametrize("delay_s", [0.0, 0.05, 0.3, 1.0, 5.0, 11.0])
def test_supervisor_crash_during_update_leaves_one_instance(root: Root, delay_s: float) -> None:
    install_package(root, WEB, metafiles=OVERLAP)
    with simulated(root) as host:
        host.load("t/web")
        host.until("the service is serving", lambda: get_serving_release(host))
        install_package(root, WEB_2, metafiles=OVERLAP)
        host.load("t/web", force=True, wait_s=0)
        host.wait(delay_s)
        assert host.holder.running()
        host.kill_supervisor()
        assert host.holder.running()
        host.until("the new release serves", lambda: get_serving_release(host) == WEB_2)
        host.until("only one instance runs", lambda: [*host.holder.running()] == ["web"])


def test_new_supervisor_resumes_update_without_downtime(root: Root, health_file: Path) -> None:
    """The old instance serves even before the new supervisor's first health check."""
    assert health_file.exists()
    install_package(root, WEB, metafiles=WITH_HEALTH_CHECK)
    with simulated(root) as host:
        host.load("t/web")
        host.until("the service is serving", lambda: get_serving_release(host))
        install_package(root, WEB_2, metafiles=WITH_HEALTH_CHECK)
        host.load("t/web", force=True, wait_s=0)
        host.until("two instances run", lambda: len(host.holder.running()) == 2)
        host.kill_supervisor()
        while get_serving_release(host) != WEB_2:
            assert get_serving_release(host), host.service_status("web")["because"]
            host.wait(0.01)


def test_unhealthy_instance_gets_no_requests_during_restart(root: Root, health_file: Path) -> None:
    install_package(root, WEB, metafiles=WITH_HEALTH_CHECK)
    with simulated(root) as host:
        host.load("t/web")
        host.until("the service is serving", lambda: get_serving_release(host))
        health_file.unlink()
        host.until("the service is unhealthy", lambda: not get_serving_release(host))
        host.send_command("restart", name="web", wait_s=0)
        while len(host.start_times("web")) < 2:
            assert not get_serving_release(host), host.service_status("web")["because"]
            host.wait(0.01)


def test_leader_stops_before_new_instance_starts(root: Root) -> None:
    """Otherwise both would act as leader, the old one even after the host has lost the lease."""
    install_package(
        root,
        WEB,
        metafiles=OVERLAP,
        files={"config/service.json": config_template(', "leads": {{toJson svc.me.leader}}')},
    )
    with simulated(root, in_ring=True) as host:
        host.load("t/web", topology="leader", wait_s=0)
        host.send_command(
            "lease electorate",
            group="web.default",
            hosts=[host.send_command("sup status")["member_id"]],
            by="me",
        )
        host.until("the service is serving", lambda: get_serving_release(host))
        host.send_command("restart", name="web", wait_s=0)
        host.until("the new instance starts", lambda: len(host.start_times("web")) == 2)
        assert len(host.holder.running()) == 1


def test_instance_whose_promotion_fails_can_still_be_replaced(
    root: Root, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A restart that is queued until the old instance exits is not lost."""

    async def refuse(service: str, **_: str) -> None:
        raise ServiceError(service, "the new names cannot be recorded")

    install_package(root, WEB, metafiles=OVERLAP)
    with simulated(root) as host:
        host.load("t/web")
        host.until("the service is serving", lambda: get_serving_release(host))
        install_package(root, WEB_2, metafiles=OVERLAP)
        with monkeypatch.context() as patch:
            patch.setattr(host.holder, "promote", refuse)
            host.load("t/web", force=True, wait_s=0)
            host.until("the new instance serves", lambda: get_serving_release(host) == WEB_2)
            host.send_command("restart", name="web", wait_s=0)
            host.until("the service restarts", lambda: len(host.start_times("web")) == 3)
        host.until("the service is serving", lambda: get_serving_release(host) == WEB_2)
        host.until("only one instance runs", lambda: [*host.holder.running()] == ["web"])


def test_stop_request_during_fallback_to_old_instance_is_honored(
    root: Root, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The stop event is queued ahead of the event that resumes the old instance."""
    resume = Overlap._resume

    def stop_first(overlap: Overlap, reason: str) -> None:
        service = overlap._service
        service.apply_spec(replace(service.spec, desired=DesiredState.DOWN))
        service.send(Event.WANTED_DOWN, "stead svc stop")
        resume(overlap, reason)

    monkeypatch.setattr(Overlap, "_resume", stop_first)
    install_package(root, WEB, metafiles=OVERLAP)
    with simulated(root) as host:
        host.load("t/web")
        host.until("the service is serving", lambda: get_serving_release(host))
        host.stub_hook("web", "run", fails(3))
        host.send_command("restart", name="web", wait_s=0)
        host.until("the service has stopped", lambda: not host.holder.running())
        assert host.until_state("web", "down")["desired"] == "down"


def test_new_instance_survives_supervisor_crash_before_promotion_is_recorded(
    root: Root, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The holder has already renamed the new instance to `web`."""
    set_serving_run = RecordStore.set_serving_run
    monkeypatch.setattr(
        RecordStore,
        "set_serving_run",
        # Skip the write that records the promotion.
        lambda store, run: None if run is None else set_serving_run(store, run),
    )
    install_package(root, WEB, metafiles=OVERLAP)
    with simulated(root) as host:
        host.load("t/web")
        host.until("the service is serving", lambda: get_serving_release(host))
        install_package(root, WEB_2, metafiles=OVERLAP)
        host.load("t/web", force=True, wait_s=0)
        host.until("the new instance serves", lambda: get_serving_release(host) == WEB_2)
        monkeypatch.undo()
        new_pid = host.service_status("web")["pid"]
        host.kill_supervisor()
        host.until("only one instance runs", lambda: [*host.holder.running()] == ["web"])
        assert (host.service_status("web")["pid"], get_serving_release(host)) == (new_pid, WEB_2)


@pytest.mark.parametrize(("requests_s", "drain_s"), [(15.0, 15.0), (1000.0, 60.0)])
def test_old_instance_finishes_its_requests(
    root: Root, monkeypatch: pytest.MonkeyPatch, requests_s: float, drain_s: float
) -> None:
    """The drain timeout, 60 s by default, limits the wait."""
    install_package(root, WEB, metafiles=OVERLAP)
    with simulated(root) as host:
        host.load("t/web")
        host.until("the service is serving", lambda: get_serving_release(host))
        check_times = list[float]()
        monkeypatch.setattr(
            connections,
            "has_active_requests",
            lambda *_: check_times.append(clock.now()) or clock.now() < check_times[0] + requests_s,
        )
        install_package(root, WEB_2, metafiles=OVERLAP)
        host.load("t/web", force=True)
        host.until("the old instance starts draining", lambda: check_times)
        host.until("only one instance runs", lambda: len(host.holder.running()) == 1)
        assert drain_s - 1 <= clock.now() - check_times[0] <= drain_s + 1


def test_old_instance_keeps_draining_after_supervisor_restart(
    root: Root, monkeypatch: pytest.MonkeyPatch
) -> None:
    install_package(root, WEB, metafiles=OVERLAP)
    with simulated(root) as host:
        host.load("t/web")
        host.until("the service is serving", lambda: get_serving_release(host))
        host.send_command("restart", name="web", wait_s=60)
        host.until("the new instance takes over", lambda: "earlier" in host.service_status("web"))
        with monkeypatch.context() as patch:
            patch.setattr(connections, "has_active_requests", lambda *_: True)
            host.kill_supervisor()
            host.wait(30)
            assert host.service_status("web")["earlier"]["state"] == "finishing"
        host.wait(1)
        assert [*host.holder.running()] == ["web"]


def test_probe_response_from_old_instance_does_not_mark_new_one_ready(
    root: Root, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The new instance opens the port between the old one's response and the port owner lookup."""
    server, probe_sources = ("127.0.0.1", 8080), list[str]()

    async def fake_probe(_: Address, __: float, source: str = "", ___: str = "") -> ProbeResult:
        probe_sources.append(source)
        return ProbeResult(
            # The first probe for the new instance reaches the old one and passes. Later probes
            # fail.
            Check.OK if probe_sources.count(PROBE_SOURCE_ADDRESS) < 2 else Check.CRITICAL,
            "HTTP",
            server,
        )

    async def fake_look_up(*_: object, **__: object) -> FoundOwner:
        return FoundOwner(Owner.SERVICE)

    monkeypatch.setattr(probe, "probe_http", fake_probe)
    monkeypatch.setattr(PortOwnerLookup, "look_up", fake_look_up)
    metafiles = {
        "service.toml": (
            "overlap = true\n[ready]\nhttp = 'http://127.0.0.1:8080/'\ninterval_s = 1\n"
            "deadline_s = 5\n"
        )
    }
    install_package(root, WEB, metafiles=metafiles)
    with simulated(root) as host:
        host.load("t/web")
        host.until("the service is serving", lambda: get_serving_release(host))
        install_package(root, WEB_2, metafiles=metafiles)
        with pytest.raises(ServiceError, match="rolled back"):
            host.load("t/web", force=True)
        assert get_serving_release(host) == WEB


def test_old_instance_stops_first_after_new_one_failed_to_bind_port(root: Root) -> None:
    """The kernel may refuse to share the port, for example if the addresses differ."""
    install_package(root, WEB, metafiles=OVERLAP)
    with simulated(root) as host:
        old_pid = host.load("t/web")["pid"]
        host.until("the service is serving", lambda: get_serving_release(host))
        host.stub_hook("web", "run", fails(1, "bind: Address already in use"))
        with pytest.raises(ServiceError, match="Address already in use"):
            host.send_command("restart", name="web", wait_s=60)
        assert host.service_status("web")["pid"] == old_pid
        host.stub_hook("web", "run", RUNS_FOREVER)
        host.send_command("restart", name="web", wait_s=0)
        host.until("the new instance starts", lambda: len(host.start_times("web")) == 3)
        assert len(host.holder.running()) == 1


def test_new_instance_shares_port_of_old_instance_that_just_crashed(
    root: Root, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The holder still owns the socket, and a port conflict would roll back a good release."""
    metafiles = {"service.toml": f'listen = ["8080"]\noverlap = true\n{SERVICE_TOML}'}
    install_package(root, WEB, metafiles=metafiles)
    with simulated(root) as host, monkeypatch.context() as patch:
        host.load("t/web")
        provided, listen = list[tuple[str, str]](), Overlap.set_up_sockets

        async def crash_then_listen(overlap: Overlap, held_as: str, addresses: list[str]) -> None:
            host.holder.exit("web", 1)
            await listen(overlap, held_as, addresses)

        patch.setattr(Overlap, "set_up_sockets", crash_then_listen)
        patch.setattr(
            sockets,
            "provide_sockets",
            lambda _, held_as, __, beside="": provided.append((held_as, beside)),
        )
        host.send_command("restart", name="web", wait_s=60)
        # The socket of `web._next` is opened beside that of `web`, which shares the port.
        assert provided == [("web._next", "web")]


def test_exited_process_is_not_adopted_as_old_instance(root: Root) -> None:
    """Its exit would never be reported again, so every later update would wait for it."""
    install_package(root, WEB, metafiles=OVERLAP)
    with simulated(root) as host:
        host.load("t/web")
        install_package(root, WEB_2, metafiles=OVERLAP, files={"hooks/init": "#!/bin/sh\n"})
        host.stub_hook("web", "init", Program(after_s=5), Program(after_s=0))
        host.load("t/web", force=True, wait_s=0)
        host.until("the init hook starts", lambda: host.start_times("web", "init"))
        host.holder.exit("web", 1)
        host.kill_supervisor()
        host.until("the new release serves", lambda: get_serving_release(host) == WEB_2)
        old_pid = host.service_status("web")["pid"]
        host.send_command("restart", name="web", wait_s=0)
        host.until_restarted("web", old_pid)


def test_old_instance_keeps_its_name_if_new_one_crashes_during_switchover(
    root: Root, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If the supervisor and the holder disagreed on the name, signals would not reach the
    process and later updates could not overlap.
    """
    install_package(root, WEB, metafiles=OVERLAP)
    with simulated(root) as host:
        old_pid, route_connections = host.load("t/web")["pid"], Overlap._route_connections

        async def crash_then_route(overlap: Overlap, socket_index: int) -> None:
            if socket_index == 1 and len(host.start_times("web")) == 2:
                host.holder.exit("web._next", 1)
                await asyncio.sleep(0.01)
            await route_connections(overlap, socket_index)

        monkeypatch.setattr(Overlap, "_route_connections", crash_then_route)
        with suppress(ServiceError):
            host.send_command("restart", name="web", wait_s=60)
        host.wait(30)
        assert host.service_status("web")["pid"] == old_pid
        host.send_command("restart", name="web", wait_s=0)
        host.until("two instances run", lambda: len(host.holder.running()) == 2)


def test_start_waits_for_leftover_instance_to_release_port(
    root: Root, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The old instance exits while the supervisor is down, which leaves only the new one.

    A port conflict with it would count as a service failure.
    """
    metafiles = {"service.toml": f'listen = ["8080"]\noverlap = true\n{SERVICE_TOML}'}
    install_package(root, WEB, metafiles=metafiles)
    with simulated(root) as host, monkeypatch.context() as patch:

        def provide(_: Path, held_as: str, __: list[str], beside: str = "") -> None:
            if not beside and host.holder.running():
                raise ConflictError(f"service {held_as}", "port 8080 is in use by another process")

        patch.setattr(sockets, "provide_sockets", provide)
        host.load("t/web")
        host.send_command("restart", name="web", wait_s=0)
        host.until("two instances run", lambda: len(host.holder.running()) == 2)
        with host.without_supervisor():
            host.exit("web", code=1)
        host.until(
            "one instance serves",
            lambda: get_serving_release(host) and [*host.holder.running()] == ["web"],
        )
        assert not [
            decision
            for decision in host.service_status("web")["why"]
            if "in use" in decision["because"]
        ]


def test_sockets_of_instance_that_never_started_are_closed(
    root: Root, monkeypatch: pytest.MonkeyPatch
) -> None:
    """They are closed even if the new supervisor finds no process at all.

    Otherwise the port would stay in use after a stop.
    """
    install_package(
        root, WEB, metafiles={"service.toml": f'listen = ["8080"]\noverlap = true\n{SERVICE_TOML}'}
    )
    with simulated(root) as host, monkeypatch.context() as patch:
        old_pid, closed = host.load("t/web")["pid"], list[str]()
        with host.without_supervisor():
            host.exit("web", code=1)
            host.holder._held.clear()
            patch.setattr(sockets, "close", lambda _, held_as: closed.append(held_as))
        host.until_restarted("web", old_pid)
        assert sorted(closed) == ["web._former", "web._next"]


def test_status_reports_whether_zero_downtime_update_is_possible(
    root: Root, health_file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    install_package(root, WEB, files=WITH_HEALTH_CHECK)
    install_package(root, "t/db/1.0/20260101000000")
    with simulated(root) as host:

        def can_overlap(name: str = "web") -> bool:
            return host.send_command("status", name=name, overlap=True)[0]["can_overlap"]

        host.load("t/web")
        host.load("t/db")
        assert (can_overlap(), can_overlap("db")) == (True, False)
        # A memory shortage or a port that cannot be shared prevents an overlap.
        for module, name, result in (
            (memory, "check_memory", "it is full"),
            (sockets, "can_share", False),
        ):
            with monkeypatch.context() as patched:
                patched.setattr(module, name, lambda *_, result=result: result)
                assert not can_overlap()
        host.stub_hook("web", "probe", fails(1))
        host.until(
            "the service is unhealthy", lambda: host.service_status("web")["health"] == "unhealthy"
        )
        assert not can_overlap()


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
    install_package(root, WEB, metafiles=metafiles)
    with simulated(root) as host:
        host.load("t/web")
        host.wait(30)
        old_instance = host.holder.running()["web"]
        if command == "config apply":
            host.apply("web.default", 1, 'word = "second"\n', wait_s=60)
        elif command == "restart":
            host.send_command("restart", name="web", wait_s=60)
        else:
            install_package(root, WEB_2, metafiles=metafiles)
            host.load("t/web", force=True)
        assert host.holder.running()["web"] != old_instance
