"""Tests for a service's event loop: order of effects, stale results and unexpected errors.

The tests use a fake host without processes. A service publishes its state to the census, the
cluster-wide list of group members that clients use to find it.
"""

from __future__ import annotations

import asyncio
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from supervisor.model.lifecycle.events import Event, ServiceState
from supervisor.service.driver import ServiceDriver
from supervisor.service.instance import Service
from tests.support.gateway.fake_host import FakeHost, become_ready, fake_host

pytestmark = pytest.mark.asyncio

WEB = "t/web/1.0/20260101000000"


def start_ready_service(host: FakeHost) -> tuple[Service, list[str]]:
    """Start a ready service's driver, and return the service and a log of its effects."""
    service, effects = host.load(WEB), list[str]()

    async def record_signal(_: int) -> None:
        effects.append("signal")

    process: Any = SimpleNamespace(signal=record_signal, pid=1, start_id="first")
    service.run.process = process
    host.sync.service_changed = lambda *, immediately: effects.append(
        "published at once" if immediately else "published"
    )
    become_ready(service)
    service.published.update()
    host.tasks.create_task(ServiceDriver(service).run())
    return service, effects


async def test_a_service_leaves_the_census_before_it_is_signalled(tmp_path: Path) -> None:
    """Otherwise clients would keep connecting to a process that is shutting down."""
    async with fake_host(tmp_path) as host:
        service, effects = start_ready_service(host)
        service.send(Event.WANTED_DOWN, "stead svc stop")
        assert await host.changed.wait_until(
            lambda: service.machine.state is ServiceState.STOPPING, timeout_s=60
        )
        # The first entry is from the setup, when the service became ready.
        assert effects == ["published", "published at once", "signal"]


async def test_crashed_service_is_restarted_before_its_state_is_published(tmp_path: Path) -> None:
    """Publishing is deferred so that restart latency does not grow with the number of services."""
    async with fake_host(tmp_path) as host:
        service, effects = start_ready_service(host)
        service.run.process.pid = None
        service.send(Event.EXITED, "the process was killed")
        assert await host.changed.wait_until(
            lambda: service.is_idle and not service.serving, timeout_s=60
        )
        # The first entry is from the setup. The second is the crash, which is not "at once".
        assert effects[:2] == ["published", "published"]


async def test_result_of_cancelled_operation_is_dropped(tmp_path: Path) -> None:
    """An example is a release that finishes installing after its start was cancelled."""
    async with fake_host(tmp_path) as host:
        service, _ = start_ready_service(host)
        cancelled_number = service.current_operation.number
        service.current_operation.cancel()
        service.post_result(cancelled_number, Event.EXITED, "late")
        service.post_result(service.current_operation.number, Event.WANTED_DOWN, "in time")
        assert await host.changed.wait_until(lambda: service.is_idle, timeout_s=60)
        assert (service.machine.state, service.machine.reason) == (
            ServiceState.STOPPING,
            "in time",
        )


async def test_an_unexpected_error_in_one_event_does_not_end_the_loop(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with fake_host(tmp_path) as host:
        service, _ = start_ready_service(host)
        with monkeypatch.context() as patch:
            patch.setattr(service, "notify_parts", lambda *_: 1 / 0)
            service.send(Event.WANTED_UP)
            assert await host.changed.wait_until(
                lambda: (
                    "ZeroDivisionError" in service.error_boundary.recent_error and service.is_idle
                ),
                timeout_s=60,
            )
        service.send(Event.WANTED_DOWN, "stead svc stop")
        assert await host.changed.wait_until(
            lambda: service.machine.state is ServiceState.STOPPING, timeout_s=60
        )


async def test_failing_component_does_not_block_callbacks_of_other_components(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with fake_host(tmp_path) as host:
        service, _ = start_ready_service(host)
        stopped = []
        monkeypatch.setattr(service.parts[0], "before_stop", lambda: 1 / 0)
        monkeypatch.setattr(service.parts[-1], "before_stop", lambda: stopped.append(True))
        service.send(Event.WANTED_DOWN, "stead svc stop")
        assert await host.changed.wait_until(
            lambda: service.machine.state is ServiceState.STOPPING, timeout_s=60
        )
        assert stopped == [True]
        assert "ZeroDivisionError" in service.error_boundary.recent_error


async def test_stop_cancels_background_install(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise the service would start again when the download completes."""
    async with fake_host(tmp_path) as host:
        service, _ = start_ready_service(host)
        monkeypatch.setattr(
            host,
            "depots",
            SimpleNamespace(find_or_install=lambda *_, **__: asyncio.sleep(60)),
            raising=False,
        )
        completions = []
        service.preparation.install_in_background(on_done=lambda: completions.append(True))
        assert service.preparation.is_fetching
        service.send(Event.WANTED_DOWN, "unloaded")
        assert await host.changed.wait_until(
            lambda: service.machine.state is ServiceState.STOPPING, timeout_s=60
        )
        assert (service.preparation.is_fetching, completions) == (False, [])
