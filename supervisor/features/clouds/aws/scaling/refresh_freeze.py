"""Freeze rollouts while an instance refresh replaces the hosts of the Auto Scaling group.

Before a host takes its turn to be updated, it asks AWS whether a refresh is in progress. If so, it
freezes the rollout for all hosts. The freeze expires automatically, and the next host to be updated
then checks again. A freeze set by an operator is never overwritten. The hosts of a locked ring
cannot set a freeze, so each one holds its own updates until the refresh has ended.

If AWS does not respond, the update proceeds, because instance refreshes are rare. Rollbacks and
rollouts started with --now are never delayed.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from steadlib.errors import ConflictError
from supervisor.base import clock
from supervisor.cluster.rollout import freeze
from supervisor.model.spec.spec import ServiceGroup

if TYPE_CHECKING:
    from supervisor.service.host import HostResources

# How long rollouts proceed without checking after a query to AWS has failed.
SKIP_AFTER_FAILURE_S: Final = 60.0
# How long a rollout stays frozen before the refresh is checked again.
REFRESH_FREEZE_S: Final = 150.0
FREEZE_AUTHOR: Final = "Auto Scaling"  # Hosts may replace a freeze only if it has this author.
LOCKED_RECHECK_S: Final = 30.0  # The polling interval in a locked ring, which allows no freeze.
NO_REFRESH_CACHE_S: Final = 5.0  # How long to cache the result that no refresh is in progress.


class RefreshFreeze:
    """The coordinator between this host's rollouts and instance refreshes.

    `describe_refresh` returns a description of the active instance refresh, or an empty string if
    there is none.
    """

    def __init__(
        self,
        host: HostResources,
        describe_refresh: Callable[[], Awaitable[str]],
    ) -> None:
        self._host = host
        self._describe_refresh = describe_refresh
        self.hold_reason = ""  # Why this host holds its updates in a locked ring.
        self._allowed_until = float("-inf")
        self._waiting_groups: set[ServiceGroup] = set()
        self._check_requested = asyncio.Event()

    def get_rollout_wait_reason(self, group: ServiceGroup) -> str:
        """Return why this host's update must wait, or an empty string if it can start."""
        if clock.now() < self._allowed_until:
            return ""
        self._waiting_groups.add(group)
        self._check_requested.set()
        return "it is checking whether an Auto Scaling instance refresh is in progress"

    async def handle_check_request(self) -> None:
        """Wait for a pending update, and query AWS once for all groups that are waiting."""
        await self._check_requested.wait()
        self._check_requested.clear()
        groups = self._waiting_groups
        self._waiting_groups = set()
        allowed_s = SKIP_AFTER_FAILURE_S
        try:
            refresh = await self._describe_refresh()
            while refresh and self._host.records.is_locked:
                self.hold_reason = f"Auto Scaling is replacing the hosts ({refresh})"
                self._host.rollout_wakeup.set()
                await asyncio.sleep(LOCKED_RECHECK_S)
                refresh = await self._describe_refresh()
            allowed_s = 0.0 if refresh else NO_REFRESH_CACHE_S
            if refresh:
                for group in groups:
                    await self._freeze(group, refresh)
        finally:
            self.hold_reason = ""
            self._allowed_until = clock.now() + allowed_s
            self._host.rollout_wakeup.set()

    async def _freeze(self, group: ServiceGroup, reason: str) -> None:
        key = freeze.key_of(group)
        now = clock.wall()
        record = self._host.records.get(key)
        current = freeze.read(record)
        if current is not None and current.author != FREEZE_AUTHOR:
            is_active = not current.until or now < current.until
            if is_active:
                return  # Keep the operator's freeze.
        new_freeze = freeze.Freeze(
            until=now + REFRESH_FREEZE_S, author=FREEZE_AUTHOR, reason=reason
        )
        with suppress(ConflictError):  # Another host has frozen the rollout in the meantime.
            await self._host.ring.put(
                key, new_freeze.body(), expect=record.version.major if record is not None else 0
            )
