"""Freeze rollouts while an instance refresh replaces the hosts of the Auto Scaling group.

Before a host takes its turn to be updated, it asks AWS whether a refresh is in progress. If so, it
freezes the rollout for all hosts. The freeze expires automatically, and the next host to be updated
then checks again. A freeze set by an operator is never overwritten.

If AWS does not respond, the update proceeds, because instance refreshes are rare. Rollbacks and
rollouts started with --now are never delayed.

The decision logic is in core/refresh.py.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from steadlib.compat import legacy_text
from steadlib.errors import ConflictError, SteadError
from supervisor.base import clock
from supervisor.cluster.rollout import freeze
from supervisor.cluster.rollout.core.steps import ACTIVE_STEPS
from supervisor.features.clouds.aws.scaling.core.refresh import explain_shutdown_delay
from supervisor.model.spec.spec import ServiceGroup

if TYPE_CHECKING:
    from supervisor.cluster.rollout.observed import ObservedRollouts
    from supervisor.service.host import HostResources

# How long rollouts proceed without checking after a query to AWS has failed.
SKIP_AFTER_FAILURE_S: Final = 60.0
# How long a rollout stays frozen before the refresh is checked again.
REFRESH_FREEZE_S: Final = 150.0
LOCKED_RECHECK_S: Final = 30.0  # The same in a locked ring, where hosts cannot set a freeze.
NO_REFRESH_CACHE_S: Final = 5.0  # How long to cache the result that no refresh is in progress.


class RefreshFreeze:
    """The coordinator between this host's rollouts and instance refreshes.

    `describe_refresh` returns a description of the active instance refresh, or an empty string if
    there is none.
    """

    def __init__(
        self,
        host: HostResources,
        rollouts: ObservedRollouts,
        describe_refresh: Callable[[], Awaitable[str]],
    ) -> None:
        self._host = host
        self._rollouts = rollouts
        self._describe_refresh = describe_refresh
        self._allowed_until = float("-inf")
        self._waiting_groups: set[ServiceGroup] = set()
        self._check_requested = asyncio.Event()
        # The refresh that is replacing this host, and the time at which it was detected.
        self._replacing_refresh: tuple[str, float] | None = None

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
            allowed_s = 0.0 if refresh else NO_REFRESH_CACHE_S
            if refresh and self._host.records.is_locked:
                await asyncio.sleep(LOCKED_RECHECK_S)  # Only this host waits.
            elif refresh:
                for group in groups:
                    await self._freeze(group, refresh)
        finally:
            self._allowed_until = clock.now() + allowed_s
            self._host.rollout_wakeup.set()

    async def _freeze(self, group: ServiceGroup, reason: str) -> None:
        key = freeze.key_of(group)
        now = clock.wall()
        record = self._host.records.get(key)
        current = freeze.read(record)
        if current is not None and current.author != legacy_text.REFRESH_FREEZE_AUTHOR:
            is_active = not current.until or now < current.until
            if is_active:
                return  # Keep the operator's freeze.
        new_freeze = freeze.Freeze(
            until=now + REFRESH_FREEZE_S, author=legacy_text.REFRESH_FREEZE_AUTHOR, reason=reason
        )
        with suppress(ConflictError):  # Another host has frozen the rollout in the meantime.
            await self._host.ring.put(
                key, new_freeze.body(), expect=record.version.major if record is not None else 0
            )

    async def get_shutdown_delay_reason(self) -> str:
        """Return why this terminating host must keep serving, or an empty string if it may stop."""
        groups = (service.spec.service_group for service in self._host.services.values())
        rolling_groups = [group for group in groups if self._has_active_rollout(group)]
        if not rolling_groups:
            return ""
        if self._replacing_refresh is None:
            try:
                self._replacing_refresh = await self._describe_refresh(), clock.now()
            except SteadError:
                # This error is reported when the same query is made before an update.
                self._replacing_refresh = "", clock.now()
        refresh, since = self._replacing_refresh
        return explain_shutdown_delay(
            refresh,
            {name for group in rolling_groups for name in self._list_updating_hosts(group)},
            clock.now() - since,
        )

    def _has_active_rollout(self, group: ServiceGroup) -> bool:
        rollout = self._rollouts.get_rollout(group)
        return rollout is not None and rollout.open

    def _list_updating_hosts(self, group: ServiceGroup) -> list[str]:
        """Return the names of the other hosts that the group's rollout is updating now."""
        rollout = self._rollouts.get_rollout(group)
        reports = self._rollouts.view(group).reports
        if rollout is None:
            return []
        names = []
        for member in rollout.roster:
            if member.id.hex() == self._host.sys.member_id:
                continue
            report = reports.get(member.id)
            if report is not None and report.step in ACTIVE_STEPS:
                names.append(member.name)
        return names
