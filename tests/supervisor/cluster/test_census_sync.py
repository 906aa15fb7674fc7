"""What a supervisor publishes of its services: nothing is lost, and many changes cost little more
than one.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import nullcontext
from types import SimpleNamespace
from typing import Any, cast

import pytest

from supervisor.base.condition import ChangeCondition
from supervisor.cluster.census_sync import CensusSync
from supervisor.model.groups.census import Census
from tests.support.supervisor.manual_clock import Clockwork, loop

__all__ = ["loop"]


class Stage:
    """The sync of a host without processes, ring and disk; it counts what is done."""

    def __init__(self, services: int) -> None:
        self.published, self.looks, self.state = list[int](), list[int](), 0
        self.fails = False
        host: Any = SimpleNamespace(
            sys=SimpleNamespace(member_id="00"),
            changed=ChangeCondition(),
            ring=SimpleNamespace(
                lock=SimpleNamespace(is_locked=False),
                publish=self.publish,
                get_member_health=None,
                members=SimpleNamespace(changes=None),
            ),
            records={},
            rollout_wakeup=asyncio.Event(),
        )
        self.sync = CensusSync(host)
        self.show(Census)
        one: Any = SimpleNamespace(
            published=SimpleNamespace(last_member=None, inactive_member=None),
            job=None,
            inputs_changed=lambda _: self.looks.append(self.state),
        )
        one.processes = {}
        one.error_boundary = SimpleNamespace(guard=lambda _: nullcontext())
        host.services = {str(number): one for number in range(services)}

    def show(self, census: Callable[[], Census]) -> None:
        self.sync._cache = cast(
            Any, SimpleNamespace(refresh=lambda *_, **__: census(), take_errors=list)
        )

    def publish(self) -> None:
        if self.fails:
            raise ZeroDivisionError("planted")
        self.published.append(self.state)


def test_changes_of_one_moment_are_published_once_and_each_service_looks_once(
    loop: Clockwork,
) -> None:
    """With 200 services that start, changes times services would be 40,000 looks."""
    stage = Stage(services=200)
    for stage.state in range(1, 201):
        stage.sync.service_changed(immediately=False)
    loop.run(1)
    assert (stage.published, stage.looks) == ([200], [200] * 200)


def test_a_service_that_no_longer_serves_is_published_at_once(loop: Clockwork) -> None:
    stage = Stage(services=1)
    stage.sync.service_changed(immediately=True)
    stage.sync.service_changed(immediately=True)
    loop.run(0)
    assert (stage.published, stage.looks) == ([0], [])
    loop.run(1)
    assert (stage.published, stage.looks) == ([0], [0])


def test_what_could_not_be_published_is_published_with_the_next_change(loop: Clockwork) -> None:
    """And the services look all the same."""
    stage = Stage(services=1)
    stage.fails = True
    stage.sync.service_changed(immediately=False)
    with pytest.raises(ZeroDivisionError):
        loop.run(1)
    assert (stage.published, stage.looks) == ([], [0])
    stage.fails = False
    stage.sync.notify_services_soon()
    loop.run(2)
    assert (stage.published, stage.looks) == ([0], [0, 0])


def test_files_are_never_rendered_from_an_older_census_than_before(loop: Clockwork) -> None:
    """A service that was rendered with a new peer would restart without it, and once more with
    it.
    """
    stage = Stage(services=0)
    stage.show(lambda: Census({str(stage.state): ()}))
    seen = list[str]()
    for stage.state in range(1, 7):
        if stage.state == 3:
            stage.sync.notify_services_soon()  # from now on a change waits to be announced
        seen += (
            stage.sync.refresh_render_census() if stage.state == 5 else stage.sync.render_census
        ).groups
    assert seen == ["1", "2", "2", "2", "5", "5"]
    loop.run(1)
    assert [*stage.sync.render_census.groups] == ["6"]


def test_a_stop_publishes_what_is_left(loop: Clockwork) -> None:
    stage = Stage(services=1)
    stage.sync.service_changed(immediately=False)
    stage.sync.flush()
    stage.sync.flush()
    assert stage.published == [0]
