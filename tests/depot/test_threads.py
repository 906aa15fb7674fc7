"""Tests for `run_to_completion`, which delays cancellation until its worker thread finishes."""

from __future__ import annotations

import asyncio
import threading

import pytest

from depot.threads import run_to_completion


@pytest.mark.asyncio
async def test_cancellation_waits_for_the_thread_before_cleanup_runs() -> None:
    """If a file were closed while a thread reads it, its descriptor could be reused for another
    file, and a valid download would be reported as corrupt.
    """
    started, resume, closed = threading.Event(), threading.Event(), threading.Event()

    def read() -> bool:
        started.set()
        assert resume.wait(20)
        return closed.is_set()

    closed_during_read: list[bool] = []

    async def send() -> None:
        try:
            await run_to_completion(lambda: closed_during_read.append(read()))
        finally:
            closed.set()

    task = asyncio.ensure_future(send())
    assert await asyncio.to_thread(started.wait, 20)
    task.cancel()
    await asyncio.sleep(0)
    assert not closed.is_set()
    resume.set()
    with pytest.raises(asyncio.CancelledError):
        await task
    assert closed_during_read == [False]
