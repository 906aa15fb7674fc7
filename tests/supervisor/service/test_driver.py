"""The loop of one service, without processes: the order of effects, late answers, and unexpected
errors.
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


def ready(made: FakeHost) -> tuple[Service, list[str]]:
    """A ready service with its driver, and a list of what is published and signalled."""
    service, seen = made.load(WEB), list[str]()

    async def signalled(_: int) -> None:
        seen.append("signal")

    process: Any = SimpleNamespace(signal=signalled, pid=1, start_id="first")
    service.run.process = process
    made.sync.service_changed = lambda *, immediately: seen.append(
        "published at once" if immediately else "published"
    )
    become_ready(service)
    service.published.update()
    made.tasks.create_task(ServiceDriver(service).run())
    return service, seen


async def test_a_service_leaves_the_census_before_it_is_signalled(tmp_path: Path) -> None:
    """Others would still connect to it."""
    async with fake_host(tmp_path) as made:
        service, seen = ready(made)
        service.send(Event.WANTED_DOWN, "stead svc stop")
        assert await made.changed.wait_until(
            lambda: service.machine.state is ServiceState.STOPPING, 60
        )
        assert seen == ["published", "published at once", "signal"]


async def test_a_crashed_service_is_started_before_others_are_told(tmp_path: Path) -> None:
    """They are told a moment later: until then the time of a restart does not depend on the number
    of services.
    """
    async with fake_host(tmp_path) as made:
        service, seen = ready(made)
        service.run.process.pid = None
        service.send(Event.EXITED, "the process was killed")
        assert await made.changed.wait_until(lambda: service.is_idle and not service.serving, 60)
        assert seen[:2] == ["published", "published"]


async def test_an_answer_to_cancelled_work_is_dropped(tmp_path: Path) -> None:
    """A prepared release, for a start that was given up meanwhile."""
    async with fake_host(tmp_path) as made:
        service, _ = ready(made)
        late = service.current_operation.number
        service.current_operation.cancel()
        service.post_result(late, Event.EXITED, "late")
        service.post_result(service.current_operation.number, Event.WANTED_DOWN, "in time")
        assert await made.changed.wait_until(lambda: service.is_idle, 60)
        assert (service.machine.state, service.machine.reason) == (
            ServiceState.STOPPING,
            "in time",
        )


async def test_an_unexpected_error_in_one_event_does_not_end_the_loop(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with fake_host(tmp_path) as made:
        service, _ = ready(made)
        with monkeypatch.context() as patch:
            patch.setattr(service, "notify_parts", lambda *_: 1 / 0)
            service.send(Event.WANTED_UP)
            assert await made.changed.wait_until(
                lambda: (
                    "ZeroDivisionError" in service.error_boundary.recent_error and service.is_idle
                ),
                60,
            )
        service.send(Event.WANTED_DOWN, "stead svc stop")
        assert await made.changed.wait_until(
            lambda: service.machine.state is ServiceState.STOPPING, 60
        )


async def test_a_part_that_fails_keeps_no_other_from_a_moment(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with fake_host(tmp_path) as made:
        service, _ = ready(made)
        stopped = []
        monkeypatch.setattr(service.parts[0], "before_stop", lambda: 1 / 0)
        monkeypatch.setattr(service.parts[-1], "before_stop", lambda: stopped.append(True))
        service.send(Event.WANTED_DOWN, "stead svc stop")
        assert await made.changed.wait_until(
            lambda: service.machine.state is ServiceState.STOPPING, 60
        )
        assert (stopped, "ZeroDivisionError" in service.error_boundary.recent_error) == (
            [True],
            True,
        )


async def test_a_stop_ends_the_wait_for_the_release_of_a_changed_spec(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise it would come back with that release, when the depot answers."""
    async with fake_host(tmp_path) as made:
        service, _ = ready(made)
        monkeypatch.setattr(
            made,
            "depots",
            SimpleNamespace(find_or_install=lambda *_, **__: asyncio.sleep(60)),
            raising=False,
        )
        came = []
        service.preparation.install_in_background(on_done=lambda: came.append(True))
        assert service.preparation.is_fetching
        service.send(Event.WANTED_DOWN, "unloaded")
        assert await made.changed.wait_until(
            lambda: service.machine.state is ServiceState.STOPPING, 60
        )
        assert (service.preparation.is_fetching, came) == (False, [])
