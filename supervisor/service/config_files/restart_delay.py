"""Delay the restarts that changes of other members cause (see groups/member_restarts.py)."""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from typing import TYPE_CHECKING, Final

from steadlib.errors import SteadError
from supervisor.base import clock
from supervisor.model.groups import member_restarts
from supervisor.model.groups.census import GroupMember
from supervisor.model.template_rendering.core.membership import list_member_keys

if TYPE_CHECKING:
    from supervisor.service.instance import Service

POLL_S: Final = 5.0


class RestartDelay:
    """The recent restarts of one service, and the reason why the next one waits, if it does."""

    def __init__(self, service: Service) -> None:
        self._service = service
        self.wait_reason = ""
        self._restart_times: list[float] = []
        self._last_cause = ""
        self._absent_since: float | None = None
        self._timer: asyncio.TimerHandle | None = None

    @property
    def incident_reason(self) -> str:
        """A description of the restarts if they keep happening, or ""."""
        if not member_restarts.is_incident(self._restart_times, clock.now()):
            return ""
        return f"changes of other members keep restarting the service: {self._last_cause}"

    def record_restart(self, cause: str) -> None:
        now = clock.now()
        self._restart_times = [*member_restarts.select_recent(self._restart_times, now), now]
        self._last_cause = cause

    def postpone(self, cause: str, leaderless_groups: Collection[str], *, is_damped: bool) -> bool:
        """Return whether a restart must wait. If so, the service is rerendered later.

        `leaderless_groups` have lost a leader that the files name. Its successor will cause another
        restart, which this one would delay. Earlier restarts delay it only if `is_damped` is set.
        """
        now = clock.now()
        until = member_restarts.get_earliest_restart(self._restart_times if is_damped else ())
        reason = f"waiting, because other members have caused {len(self._restart_times)} restarts"
        if now >= until and (awaited := self._describe_awaited(leaderless_groups)):
            if self._absent_since is None:
                self._absent_since = now
            until = self._absent_since + self._service.spec.policy.deadline_s
            reason = f"waiting for {awaited}"
        if now >= until:
            self._set_wait("")
            return False
        self._set_wait(f"{cause}; {reason}")
        loop = asyncio.get_running_loop()
        self._timer = loop.call_later(POLL_S, self._service.queue_rerender)
        return True

    def cancel(self) -> None:
        """End the wait, because the restart has begun or is no longer needed."""
        self._absent_since = None
        self._set_wait("")

    def _set_wait(self, reason: str) -> None:
        if self._timer is not None:
            self._timer.cancel()
        if reason and reason != self.wait_reason:
            self._service.host.journal.write("service", self._service.name, reason)
        self.wait_reason, self._timer = reason, None

    def _describe_awaited(self, leaderless_groups: Collection[str]) -> str:
        if leaderless_groups:
            return f"a leader of {min(leaderless_groups)}"
        absent = self._find_absent_cause()
        return f"{absent.sys.hostname} to return" if absent else ""

    def _find_absent_cause(self) -> GroupMember | None:
        """Return an absent member, if the return of all of them makes the restart unnecessary."""
        service = self._service
        prepared, applied = service.run.prepared, service.run.rendering
        if prepared is None:
            return None
        census = service.host.sync.render_census
        # A service that connects to `svc.first` needs another one now, as with a bind.
        awaits_reboots = not prepared.templates.may_read("svc", "first")
        absent = member_restarts.list_absent(service.spec, census, awaits_reboots=awaits_reboots)
        if applied is not None:  # Some hosts may have been absent since before the process started.
            listed = {member_id for _, member_id in list_member_keys(applied.membership)}
            absent = [member for member in absent if member.sys.member_id in listed]
        if not absent:
            return None
        try:
            assumed = service.configuration.render_dry_run(
                prepared,
                service.configuration.state.document,
                census=member_restarts.assume_returned(census, absent),
            )
        except SteadError:
            return None
        paths, digests = prepared.templates.membership_paths, service.records.current.run.applied
        is_unchanged = all(assumed.digests[path] == digests.get(path) for path in paths)
        return absent[0] if is_unchanged else None
