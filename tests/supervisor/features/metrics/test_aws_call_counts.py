"""Tests that a host's hourly AWS call counts match docs/reference/aws-integration.md."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Coroutine
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from hart.root import Root
from steadlib.errors import DeniedError, SteadError
from supervisor.base import clock
from supervisor.features.clouds.aws.cloud import AwsCloud
from supervisor.features.log_forwarding.cloudwatch import CloudWatch
from supervisor.features.notifications.core.events import Event
from supervisor.features.notifications.notifier import Notifier
from supervisor.gossip.messages import MemberHealth
from supervisor.model.cloud import Clouds
from supervisor.model.lifecycle.events import ServiceHealth, ServiceState
from tests.support.rollouts.alarms import FakeAlarmHost

HOUR_S = 3600.0
START = 1_800_000_000.0  # seconds since the epoch


class TimeUpError(Exception):
    """Raised to stop a polling loop when the simulated time is up."""


class VirtualClock:
    """A clock that advances when a loop sleeps, and then calls `on_sleep`."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.now, self.end = 0.0, HOUR_S
        self.on_sleep: Callable[[], None] = lambda: None
        monkeypatch.setattr(clock, "now", lambda: self.now)
        monkeypatch.setattr(clock, "wall", lambda: START + self.now)
        monkeypatch.setattr(asyncio, "sleep", self.sleep)

    async def sleep(self, seconds: float) -> None:
        self.now += seconds
        if self.now >= self.end:
            raise TimeUpError
        self.on_sleep()

    def run(self, loop: Coroutine[Any, Any, None], hours: float = 1.0) -> None:
        self.end = hours * HOUR_S
        with pytest.raises(TimeUpError):
            asyncio.run(loop)


@pytest.fixture
def virtual_clock(monkeypatch: pytest.MonkeyPatch) -> VirtualClock:
    return VirtualClock(monkeypatch)


def test_alarms_are_read_every_30_seconds_by_one_member(virtual_clock: VirtualClock) -> None:
    alarms = FakeAlarmHost()
    virtual_clock.run(alarms.reader.run())
    assert 110 <= alarms.calls <= 120


@pytest.mark.parametrize(
    # An hour has 60 calls for metrics and 720 log polls, one every 5 s.
    ("text", "calls"),
    [("", 60), ("a line\n", 60 + 720), (f"{'x' * 1000}\n" * 600, 60 + 2 * 720)],
)
def test_cloudwatch_call_count_depends_on_log_volume(
    virtual_clock: VirtualClock, tmp_path: Path, text: str, calls: int
) -> None:
    """An idle service only sends metrics, and more than 100 KiB/s needs two calls per batch.

    The test simulates a tenth of an hour.
    """
    call_counts = Counter[str]()

    async def call(_: str, operation: str, **__: object) -> dict[str, Any]:
        call_counts[operation] += 1
        return {}

    root = Root(tmp_path)
    log = root.service("web") / "logs" / "run.log"
    log.parent.mkdir(parents=True)
    log.touch()
    machine = SimpleNamespace(
        state=ServiceState.READY, known_health=ServiceHealth.HEALTHY, restarts_after_failures=0
    )
    connection: Any = SimpleNamespace(call=call)
    host: Any = SimpleNamespace(
        root=root,
        services={
            "web": SimpleNamespace(
                job=None,
                processes={},
                spec=SimpleNamespace(service_group="web.default"),
                machine=machine,
            )
        },
        settings=SimpleNamespace(journal=tmp_path / "journal", ring=SimpleNamespace(name="prod")),
        sys=SimpleNamespace(hostname="h1"),
        clouds=Clouds({}, {"aws": AwsCloud(connection)}),
    )

    def write() -> None:
        with log.open("a") as out:
            out.write(text)

    virtual_clock.on_sleep = write
    forwarder = CloudWatch(host, "/stead/prod")
    virtual_clock.run(forwarder.run(), hours=0.1)
    forwarder._logs.close()
    assert call_counts["PutLogEvents"] == pytest.approx(calls / 10, abs=2)


class NotifyingHost:
    """A host that monitors one peer and counts its attempts to send events."""

    def __init__(self, error: SteadError | None = None) -> None:
        self.calls, self.journal, self.error = 0, list[str](), error
        self.peer = SimpleNamespace(
            id=b"2" * 16,
            announcement=SimpleNamespace(name="h2"),
            health_changed_at=0.0,
            health=MemberHealth.ALIVE,
        )

        async def complete(_: float) -> None: ...

        host: Any = SimpleNamespace(
            root=Root(Path("/nonexistent")),  # The host has no projects.
            sync=SimpleNamespace(wait_for_initial_sync=complete, publish=lambda: None),
            sys=SimpleNamespace(
                member_id=(b"1" * 16).hex(), hostname="h1", http_gateway_ip="", http_gateway_port=0
            ),
            settings=SimpleNamespace(http=SimpleNamespace(key="")),
            group_configs=SimpleNamespace(list_group_names=list),
            ring=SimpleNamespace(members=[self.peer]),
            records=SimpleNamespace(
                get=lambda _: None, keys=lambda _: [], find_members_with_fact=lambda _: set()
            ),
            census=SimpleNamespace(groups={}),
            journal=SimpleNamespace(
                write=lambda _, __, because, **___: self.journal.append(because)
            ),
        )
        observed: Any = SimpleNamespace(list_groups=list)
        self.notifier = Notifier(host, observed, "eventbridge", self.send)

    async def send(self, events: list[Event]) -> tuple[list[Event], SteadError | None]:
        self.calls += 1
        return ([], self.error) if self.error is not None else (events, None)

    def lose_peer(self) -> None:
        self.peer.health = MemberHealth.DEAD


def test_event_costs_one_call(virtual_clock: VirtualClock) -> None:
    host = NotifyingHost()
    virtual_clock.on_sleep = host.lose_peer
    virtual_clock.run(host.notifier.run())
    assert (host.calls, host.journal) == (1, [])


@pytest.mark.slow
def test_denied_event_is_retried_every_30_seconds_and_dropped_after_an_hour(
    virtual_clock: VirtualClock,
) -> None:
    """The first failure and the drop are each logged once, with the suggested fix."""
    host = NotifyingHost(
        DeniedError(
            "AWS events:PutEvents",
            "this host's role may not call it",
            next="allow events:PutEvents",
        )
    )
    virtual_clock.on_sleep = host.lose_peer
    virtual_clock.run(host.notifier.run(), hours=3.0)
    assert 110 <= host.calls <= 121
    assert len(host.journal) == 2
    assert all(line.endswith("next: allow events:PutEvents") for line in host.journal)
    assert host.journal[1].startswith(
        "host lost (h2 (32323232)): dropped because delivery did not succeed within 1h"
    )
