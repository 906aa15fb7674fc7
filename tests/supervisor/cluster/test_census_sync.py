"""Tests for `CensusSync`, which publishes service changes to the ring and notifies local services.

Changes are batched, but none may be lost. The census lists the members of each service group.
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
from supervisor.service.protection import (
    BaseTunnel,
)
from tests.support.supervisor.manual_clock import ManualLoop, loop

__all__ = ["loop"]


class SyncHarness:
    """A `CensusSync` on a fake host that records `state` at each publication and notification."""

    def __init__(self, services: int) -> None:
        self.published, self.notifications, self.state = list[int](), list[int](), 0
        self.should_fail = False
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
        self.sync = CensusSync(host, BaseTunnel(host.records))
        self.set_census(Census)
        service: Any = SimpleNamespace(
            published=SimpleNamespace(last_member=None, inactive_member=None),
            job=None,
            inputs_changed=lambda _: self.notifications.append(self.state),
        )
        service.processes = {}
        service.error_boundary = SimpleNamespace(guard=lambda _: nullcontext())
        host.services = {str(number): service for number in range(services)}

    def set_census(self, census: Callable[[], Census]) -> None:
        self.sync._cache = cast(
            Any, SimpleNamespace(refresh=lambda *_, **__: census(), take_errors=list)
        )

    def publish(self) -> None:
        if self.should_fail:
            raise ZeroDivisionError("planted")
        self.published.append(self.state)


def test_simultaneous_changes_are_published_and_notified_once(
    loop: ManualLoop,
) -> None:
    """Without batching, starting 200 services would cause 40,000 notifications."""
    harness = SyncHarness(services=200)
    for harness.state in range(1, 201):
        harness.sync.service_changed(immediately=False)
    loop.run(until=1)
    # Only the final state, 200, is published, and each service is notified of it once.
    assert (harness.published, harness.notifications) == ([200], [200] * 200)


def test_a_service_that_no_longer_serves_is_published_at_once(loop: ManualLoop) -> None:
    harness = SyncHarness(services=1)
    harness.sync.service_changed(immediately=True)
    harness.sync.service_changed(immediately=True)
    loop.run(until=0)
    # The initial state, 0, is published once. Local services are notified later.
    assert (harness.published, harness.notifications) == ([0], [])
    loop.run(until=1)
    assert (harness.published, harness.notifications) == ([0], [0])


def test_failed_publication_is_retried_with_the_next_change(loop: ManualLoop) -> None:
    """Local services are notified despite the failure."""
    harness = SyncHarness(services=1)
    harness.should_fail = True
    harness.sync.service_changed(immediately=False)
    with pytest.raises(ZeroDivisionError):
        loop.run(until=1)
    assert (harness.published, harness.notifications) == ([], [0])
    harness.should_fail = False
    harness.sync.notify_services_soon()
    loop.run(until=2)
    assert (harness.published, harness.notifications) == ([0], [0, 0])


def test_files_are_never_rendered_from_an_older_census_than_before(loop: ManualLoop) -> None:
    """Otherwise a service would restart twice: once without a new peer and once with it."""
    harness = SyncHarness(services=0)
    harness.set_census(lambda: Census({str(harness.state): ()}))
    rendered_groups = list[str]()
    for harness.state in range(1, 7):
        if harness.state == 3:
            harness.sync.notify_services_soon()  # Later changes wait for this notification.
        rendered_groups += (
            harness.sync.refresh_render_census()
            if harness.state == 5
            else harness.sync.render_census
        ).groups
    # The census stays at state 2 while the notification is pending. The explicit refresh advances
    # it to 5, and it does not return to 2 afterwards.
    assert rendered_groups == ["1", "2", "2", "2", "5", "5"]
    loop.run(until=1)
    assert [*harness.sync.render_census.groups] == ["6"]


def test_flush_publishes_pending_changes_once(loop: ManualLoop) -> None:
    harness = SyncHarness(services=1)
    harness.sync.service_changed(immediately=False)
    harness.sync.flush()
    harness.sync.flush()
    assert harness.published == [0]
