"""Tests for CriticalSection, which serializes work and shields started work from cancellation."""

from __future__ import annotations

import asyncio

import pytest

from supervisor.base.critical_section import CriticalSection

pytestmark = pytest.mark.asyncio


class FakeDisk:
    """A fake disk whose writes block until the test releases them."""

    def __init__(self) -> None:
        self.written: list[str] = []
        self.started, self.may_finish = asyncio.Event(), asyncio.Event()

    async def write(self, data: str) -> str:
        self.started.set()
        await self.may_finish.wait()
        self.written.append(data)
        return data


async def test_started_work_survives_cancellation_and_blocks_the_next_caller() -> None:
    """The `abandoned` callback reports work whose caller was cancelled."""
    section, disk, abandoned = CriticalSection(), FakeDisk(), list[str]()
    first = asyncio.ensure_future(
        section.run(lambda: disk.write("first"), abandoned=lambda: abandoned.append("first"))
    )
    await disk.started.wait()
    second = asyncio.ensure_future(
        section.run(lambda: disk.write("second"), abandoned=lambda: abandoned.append("second"))
    )
    first.cancel()
    with pytest.raises(asyncio.CancelledError):
        await first
    assert disk.written == []
    disk.may_finish.set()
    assert await second == "second"
    assert (disk.written, abandoned) == (["first", "second"], ["first"])


async def test_work_cancelled_while_queued_never_starts() -> None:
    section, disk = CriticalSection(), FakeDisk()
    first = asyncio.ensure_future(section.run(lambda: disk.write("first")))
    await disk.started.wait()
    second = asyncio.ensure_future(section.run(lambda: disk.write("second")))
    await asyncio.sleep(0)
    second.cancel()
    disk.may_finish.set()
    assert await first == "first"
    assert await section.run(lambda: disk.write("third")) == "third"
    assert disk.written == ["first", "third"]


async def test_error_propagates_and_releases_the_section() -> None:
    section, disk = CriticalSection(), FakeDisk()
    disk.may_finish.set()

    async def fail() -> None:
        raise ValueError("no room")

    with pytest.raises(ValueError, match="no room"):
        await section.run(fail)
    assert await section.run(lambda: disk.write("next")) == "next"
