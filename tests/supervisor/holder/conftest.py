"""Fixtures for tests that run a real holder, the parent process of all services."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest_asyncio

from tests.support.supervisor.real_holder import HolderHarness


@pytest_asyncio.fixture
async def harness(tmp_path: Path) -> AsyncIterator[HolderHarness]:
    """Provide a holder harness, and kill its processes after the test."""
    holder_harness = HolderHarness(tmp_path)
    yield holder_harness
    await holder_harness.clean_up()
