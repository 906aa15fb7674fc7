"""The calls to AWS of one host in an hour, as docs/reference/aws-integration.md has them. The loops
run in virtual time.
"""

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
from supervisor.clouds.aws.cloud import AwsCloud
from supervisor.gossip.messages import MemberHealth
from supervisor.model.cloud import Clouds
from supervisor.model.lifecycle.events import ServiceHealth, ServiceState
from supervisor.monitoring.cloudwatch import CloudWatch
from supervisor.monitoring.notifications.core.events import Event
from supervisor.monitoring.notifications.notifier import Notifier
from tests.support.rollouts.alarms import Place

HOUR_S = 3600.0
START = 1_800_000_000.0  # seconds since the epoch


class OverError(Exception):
    """The time is over."""


class Time:
    """The clock of the supervisor: it goes on when a loop sleeps. `meanwhile` is called then."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.now, self.end = 0.0, HOUR_S
        self.meanwhile: Callable[[], None] = lambda: None
        monkeypatch.setattr(clock, "now", lambda: self.now)
        monkeypatch.setattr(clock, "wall", lambda: START + self.now)
        monkeypatch.setattr(asyncio, "sleep", self.sleep)

    async def sleep(self, seconds: float) -> None:
        self.now += seconds
        if self.now >= self.end:
            raise OverError
        self.meanwhile()

    def run(self, loop: Coroutine[Any, Any, None], hours: float = 1.0) -> None:
        self.end = hours * HOUR_S
        with pytest.raises(OverError):
            asyncio.run(loop)


@pytest.fixture
def time(monkeypatch: pytest.MonkeyPatch) -> Time:
    return Time(monkeypatch)


def test_alarms_are_read_every_30_seconds_by_one_member(time: Time) -> None:
    place = Place()
    time.run(place.reader.run())
    assert 110 <= place.calls <= 120


@pytest.mark.parametrize(
    ("text", "calls"), [("", 60), ("a line\n", 60 + 720), (f"{'x' * 1000}\n" * 600, 60 + 2 * 720)]
)
def test_logs_and_metrics(time: Time, tmp_path: Path, text: str, calls: int) -> None:
    """Without output there are only metrics. Above 100 KiB each second one call is not enough. Six
    minutes stand for the hour.
    """
    found = Counter[str]()

    async def call(_: str, operation: str, **__: object) -> dict[str, Any]:
        found[operation] += 1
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

    time.meanwhile = write
    forwarded = CloudWatch(host, "/stead/prod")
    time.run(forwarded.run(), hours=0.1)
    forwarded._logs.close()
    assert found["PutLogEvents"] == pytest.approx(calls / 10, abs=2)


class Watched:
    """A host that watches one other, which is lost after a while. `said`: its journal."""

    def __init__(self, trouble: SteadError | None = None) -> None:
        self.calls, self.said, self.trouble = 0, list[str](), trouble
        self.other = SimpleNamespace(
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
            ring=SimpleNamespace(members=[self.other]),
            records=SimpleNamespace(get=lambda _: None, find_members_with_fact=lambda _: set()),
            census=SimpleNamespace(groups={}),
            journal=SimpleNamespace(write=lambda _, __, because, **___: self.said.append(because)),
        )
        observed: Any = SimpleNamespace(list_groups=list)
        self.notifier = Notifier(host, observed, "eventbridge", self.send)

    async def send(self, events: list[Event]) -> tuple[list[Event], SteadError | None]:
        self.calls += 1
        return ([], self.trouble) if self.trouble is not None else (events, None)

    def lose(self) -> None:
        self.other.health = MemberHealth.DEAD


def test_an_event_is_one_call(time: Time) -> None:
    host = Watched()
    time.meanwhile = host.lose
    time.run(host.notifier.run())
    assert (host.calls, host.said) == (1, [])


@pytest.mark.slow
def test_a_refused_event_is_sent_every_30_seconds_and_given_up_after_an_hour(time: Time) -> None:
    """Both is reported once, with the next command."""
    host = Watched(
        DeniedError(
            "AWS events:PutEvents",
            "this host's role may not call it",
            next="allow events:PutEvents",
        )
    )
    time.meanwhile = host.lose
    time.run(host.notifier.run(), hours=3.0)
    assert 110 <= host.calls <= 121
    assert len(host.said) == 2
    assert all(each.endswith("next: allow events:PutEvents") for each in host.said)
    assert host.said[1].startswith(
        "host lost (h2 (32323232)): dropped because delivery did not succeed within 1h"
    )
