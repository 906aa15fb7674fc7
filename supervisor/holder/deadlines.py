"""Track the times by which the processes of each leader must have stopped.

The supervisor moves a service's deadline with each renewal of its lease, and clears it once the
service no longer acts as the leader. A deadline therefore passes if the supervisor hangs.

Times are on CLOCK_BOOTTIME, which counts a suspend. The timeout of epoll does not, so a timer
descriptor wakes the loop.
"""

from __future__ import annotations

import os
import time
from collections.abc import Mapping
from contextlib import suppress
from typing import Final

from steadlib.limits import HOLDER_SERVICES_MAX
from steadlib.linux.system_calls import create_boot_timer, set_timer
from supervisor.holder.loop import Loop

TIMER_READ_SIZE: Final = 8


class Deadlines:
    def __init__(self, loop: Loop, inherited: Mapping[str, float]) -> None:
        self.by_service = dict(inherited)
        self._timer_fd = create_boot_timer()
        loop.watch(self._timer_fd, self._drain_timer)
        self._arm_timer()

    def set(self, service: str, deadline: float | None) -> None:
        """Move a service's deadline, or clear it with None. Raise ValueError at the limit."""
        self.by_service.pop(service, None)
        if deadline is not None:
            if len(self.by_service) >= HOLDER_SERVICES_MAX:
                raise ValueError("there are too many deadlines")
            self.by_service[service] = deadline
        self._arm_timer()

    def take_expired(self) -> list[str]:
        """Forget the deadlines that have passed, and return their services."""
        now = time.clock_gettime(time.CLOCK_BOOTTIME)
        expired = [service for service, deadline in self.by_service.items() if deadline <= now]
        for service in expired:
            self.set(service, None)
        return expired

    def _arm_timer(self) -> None:
        set_timer(self._timer_fd, min(self.by_service.values(), default=0.0))

    def _drain_timer(self) -> None:
        with suppress(BlockingIOError):  # Setting the timer anew has reset it.
            os.read(self._timer_fd, TIMER_READ_SIZE)
