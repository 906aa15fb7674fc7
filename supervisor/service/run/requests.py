"""Wait for the requests that a service is processing, because many programs exit on the signal."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from supervisor.base import clock
from supervisor.service.run import connections
from supervisor.service.run.connections import Wait
from supervisor.service.run.run import ServiceRun

# New requests may be waiting meanwhile, but each check reads all of the host's connections.
POLL_S: Final = 0.1


async def has_requests(run: ServiceRun, wait: Wait) -> bool:
    """Return whether an instance has requests, or False if the kernel does not tell."""
    pid, start_id = run.process.pid, run.process.start_id
    with suppress(OSError):
        return pid is not None and await asyncio.to_thread(
            connections.has_active_requests, pid, start_id, wait
        )
    return False


async def wait_for_requests(run: ServiceRun, timeout_s: float) -> bool:
    """Wait until the reverse proxies' requests have ended, and return whether they did in time."""
    deadline = clock.now() + timeout_s
    while await has_requests(run, Wait.BEFORE_RESTART):
        if clock.now() >= deadline:
            return False
        await asyncio.sleep(POLL_S)
    return True
