"""Tests for how often the supervisor polls the depot for updates, with a fake clock."""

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
async def test_services_are_polled_once_per_period_with_backoff_on_failure(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """One service's error does not delay the others, and an unfinished poll is not started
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
    poll_counts, first_poll_at = Counter[str](), dict[str, float]()

    async def sleep(wait_s: float) -> None:
        nonlocal now
        now += wait_s
        if now > end:
            raise asyncio.CancelledError

    async def wait_without_change(count: int, timeout_s: float) -> int:
        await sleep(timeout_s)
        return count

    def start_poll(service: Any, poll: ChannelPoll) -> None:
        poll_counts[service.name] += 1
        first_poll_at.setdefault(service.name, now)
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
        await keep_polling(host, lambda: services, start_poll)
    # The test lasts 20 periods, and each delay has random jitter.
    assert 16 <= poll_counts["answered"] <= 25
    # The delay grows after each poll to which the depot did not respond.
    assert 3 <= poll_counts["unanswered"] <= 6
    # The first poll of this service never finishes.
    assert poll_counts["slow"] == 1
    assert poll_counts["broken"] > 20, "a poll that raises must stay due"
    assert all(0 < at <= PERIOD_S + 1 for at in first_poll_at.values())
    assert len(set(first_poll_at.values())) > 1, "first polls must be staggered"
