"""The schedule of polls of the depot, in virtual time."""

from __future__ import annotations

import asyncio
from collections import Counter
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import Any

import pytest

from supervisor.base.condition import ChangeCondition
from supervisor.base.journal.writer import Journal
from supervisor.service import channel_updates
from supervisor.service.channel_updates import ChannelPoll, keep_polling

PERIOD_S = 60.0


@pytest.mark.asyncio
async def test_each_service_is_polled_once_a_period_and_less_often_without_an_answer(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An error in one of them delays no other, and a poll that has not ended is not started
    again.
    """
    now, end = 0.0, 20 * PERIOD_S
    settings = SimpleNamespace(update_period_s=PERIOD_S)
    host: Any = SimpleNamespace(
        settings=settings,
        random_source=Random(1),
        shutdown_reason="",
        journal=Journal(tmp_path / "journal"),
    )
    host.sync = SimpleNamespace(services_notified=ChangeCondition())
    services: dict[Any, Any] = {
        name: SimpleNamespace(name=name) for name in ("answered", "unanswered", "slow", "broken")
    }
    begun, first = Counter[str](), dict[str, float]()

    async def sleep(wait_s: float) -> None:
        nonlocal now
        now += wait_s
        if now > end:
            raise asyncio.CancelledError

    async def wait_without_change(count: int, timeout_s: float) -> int:
        await sleep(timeout_s)
        return count

    def begin(service: Any, poll: ChannelPoll) -> None:
        begun[service.name] += 1
        first.setdefault(service.name, now)
        if service.name == "broken":
            raise KeyError("planted")
        if service.name == "slow":
            poll.task = asyncio.get_running_loop().create_future()  # type: ignore[assignment]
        else:
            poll.schedule_next(host, PERIOD_S, depot_responded=service.name == "answered")

    monkeypatch.setattr(channel_updates.clock, "now", lambda: now)
    monkeypatch.setattr(channel_updates.asyncio, "sleep", sleep)
    monkeypatch.setattr(host.sync.services_notified, "wait_for_change_since", wait_without_change)
    with pytest.raises(asyncio.CancelledError):
        await keep_polling(host, lambda: services, begin)
    assert 16 <= begun["answered"] <= 25
    assert 3 <= begun["unanswered"] <= 6
    assert begun["slow"] == 1
    assert begun["broken"] > 20, "its poll stays due"
    assert all(0 < at <= PERIOD_S + 1 for at in first.values())
    assert len(set(first.values())) > 1, "they do not begin together"
