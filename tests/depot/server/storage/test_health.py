"""Tests for the caching and timeout of storage health checks."""

from __future__ import annotations

import asyncio

import pytest

from depot.server.storage import health
from depot.server.storage.health import OUTCOME_TTL_S, StorageHealth
from steadlib.errors import StorageError

pytestmark = pytest.mark.asyncio


async def test_concurrent_checks_share_one_probe_and_cache_its_result() -> None:
    """A failure is cached too, until a successful operation is recorded."""
    now, probe_times = [100.0], []

    async def probe() -> None:
        probe_times.append(now[0])
        await asyncio.sleep(0)
        if len(probe_times) == 2:
            raise StorageError("it", "is full")

    storage_health = StorageHealth(lambda: now[0])
    # The first probe succeeds. `check` returns the error, or None if the storage is healthy.
    assert await asyncio.gather(*(storage_health.check(probe) for _ in range(9))) == [None] * 9
    # That result expires, and the second probe fails.
    now[0] += OUTCOME_TTL_S
    assert [str(await storage_health.check(probe)) for _ in range(2)] == ["it is full"] * 2
    # Recording a success replaces the cached failure without a third probe.
    storage_health.record(None)
    now[0] += OUTCOME_TTL_S - 1
    assert await storage_health.check(probe) is None
    assert probe_times == [100.0, 100.0 + OUTCOME_TTL_S]


async def test_check_times_out_when_storage_hangs(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The probe continues in the background, and a later check uses its result."""
    monkeypatch.setattr(health, "PROBE_TIMEOUT_S", 0.01)
    responded, storage_health = asyncio.Event(), StorageHealth()
    assert "has not responded" in str(await storage_health.check(responded.wait))
    responded.set()
    await asyncio.sleep(0)
    assert await storage_health.check(responded.wait) is None
