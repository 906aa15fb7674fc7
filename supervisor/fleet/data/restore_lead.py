"""Lead an operator's restore of one or several services. core/restore_rules.py has the rules.

The lead has the clients of all *parts* paused, begins the restore, and watches the application. It
needs the command only until the restore has begun.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from steadlib.errors import ConflictError, ErrorCode, UnavailableError
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.control.client import ProgressCallback, ignore
from supervisor.fleet.core import restore_rules
from supervisor.fleet.core.change import ChangeRestore
from supervisor.fleet.core.data_reports import PendingRestore, RestoreOrder, RestoreReply
from supervisor.fleet.core.restore_rules import ChangeStanding
from supervisor.fleet.data.client_pause import REPLY_S, ClientPause
from supervisor.fleet.data.restore_part import RestorePart, find_change, is_taken_over
from supervisor.fleet.data.restore_watch import (
    Watcher,
    list_affected,
    list_serving,
    list_still_running,
)
from supervisor.fleet.data.ring_view import RingView
from supervisor.fleet.data.worker_tasks import Activity
from supervisor.model.lifecycle.order import stop_order

POLL_S: Final = 0.1
WATCH_POLL_S: Final = 0.5
SWITCH_WAIT_S: Final = 600.0  # A service may take this long to stop.
RETRY_S: Final = (2.0, 60.0)
RETURN_JOB_WAIT_S: Final = 30.0  # The work of these jobs is discarded, and the application is down.

# Publish a revision with a restore. The second argument has the groups that are only paused.
Publish = Callable[[ChangeRestore, frozenset[str]], Awaitable[None]]


class Wish(Struct, frozen=True, kw_only=True):
    """How to lead a restore. `followers` has the member ID of each further part's host."""

    followers: Mapping[str, str] = {}
    job_wait_s: float
    may_return: bool = True
    publish: Publish | None = None


class RestoreLead:
    def __init__(
        self,
        host: Host,
        part: RestorePart,
        client_pause: ClientPause,
        read_view: Callable[[], RingView],
        wake: Callable[[], None],
    ) -> None:
        self._host, self._part, self._client_pause = host, part, client_pause
        self._read_view, self._wake = read_view, wake
        self._work = Activity(host, read_view().name, wake, RETRY_S)
        self._pause_order: RestoreOrder | None = None
        self._is_beginning = False
        self.progress = ""  # What the lead is waiting for.

    @property
    def is_active(self) -> bool:
        return self._is_beginning or self._work.is_running

    def close(self) -> None:
        self._work.cancel()

    def build_order(self, view: RingView) -> RestoreOrder | None:
        pending = self._part.get_pending(view)
        if pending is None or pending.lead != view.name:
            return None
        return self._pause_order or RestoreOrder(id=pending.id)

    async def begin(self, pending: PendingRestore, wish: Wish, say: ProgressCallback) -> None:
        """Begin a restore whose parts are all staged, or raise an error and change nothing."""
        view = self._read_view()
        pending = replace(pending, followers=dict(wish.followers))
        hosts = {view.name: view.own_id, **wish.followers}
        serving = list_serving(view, hosts)
        self._is_beginning = True
        try:
            view.records.save(view.name, restore=pending, staged=pending.token)
            order = RestoreOrder(id=pending.id, job_wait_s=wish.job_wait_s)
            async with self._pause_all(order, wish.followers, say) as replies:
                may_return = wish.may_return and pending.may_return
                may_return = may_return and all(reply.may_return for reply in replies)
                if wish.publish is not None:
                    groups = {
                        name: view.view_other(name).group for name in list_affected(view, hosts)
                    }
                    restore = ChangeRestore(
                        pending.id, tuple(hosts), tuple(groups.values()), may_return
                    )
                    await wish.publish(restore, frozenset(groups[name] for name in serving))
                self._begin_own_part(pending)
            _, progress = find_change(self._host, pending.id)
            if may_return and (progress is None or restore_rules.may_return_with(progress.change)):
                has_change = progress is not None
                watch = partial(self._watch, pending, hosts, serving, has_change=has_change)
                self._work.ensure(pending.id, watch)
        finally:
            self._is_beginning = False
            self._wake()

    def _begin_own_part(self, pending: PendingRestore) -> None:
        view = self._read_view()
        if restore_rules.has_begun(view.known, pending.id):
            return  # The part has followed its change already.
        if self._part.get_pending(view) != pending:
            cause = "has got other data while it was being restored"
            raise ConflictError(view.name, cause, next="stead fleet status")
        self._part.begin(view)

    def return_with_change(self, pending: PendingRestore) -> None:
        _, progress = find_change(self._host, pending.id)
        failure = "the earlier release has failed"
        if progress is not None and progress.find_culprit() is not None:
            failure = progress.describe_failure()
        self._work.ensure((pending.id, "return"), partial(self._return, failure))

    async def _watch(
        self,
        pending: PendingRestore,
        hosts: Mapping[str, str],
        serving: Collection[str],
        *,
        has_change: bool,
    ) -> None:
        self.progress = "is waiting for the rollouts"
        while self._awaits_steps(pending):  # noqa: ASYNC110  The rollouts signal nothing.
            await asyncio.sleep(WATCH_POLL_S)
        names = list_still_running(self._read_view(), serving) if has_change else serving
        watcher = Watcher(pending.id, hosts, names)
        while not has_change or self._can_fail_change(pending):
            watch = watcher.observe(self._read_view())
            result = restore_rules.judge_watch(watch)
            if result.is_kept:
                return
            if result.failure:
                await self._return(result.failure)
                return
            awaited = ", ".join([*watch.absent_s, *watch.list_unavailable()])
            self.progress = f"is waiting for {awaited}" if awaited else "is watching for failures"
            await asyncio.sleep(WATCH_POLL_S)

    def _awaits_steps(self, pending: PendingRestore) -> bool:
        is_open = find_change(self._host, pending.id)[0] is ChangeStanding.OPEN
        return is_open and self._part.get_pending(self._read_view()) is not None

    def _can_fail_change(self, pending: PendingRestore) -> bool:
        """Return whether the releases would follow the data, which a later apply rules out."""
        standing, progress = find_change(self._host, pending.id)
        is_first_round = progress is not None and progress.change.restore is not None
        return standing is ChangeStanding.ENDED and is_first_round

    async def _return(self, failure: str) -> None:
        view = self._read_view()
        if (pending := self._part.get_pending(view)) is None:
            return
        self.progress = f"is putting the former data back, because {failure}"
        order = RestoreOrder(id=pending.id, is_return=True, job_wait_s=RETURN_JOB_WAIT_S)
        followers = {name: key for name, key in pending.followers.items() if view.is_reachable(key)}
        async with AsyncExitStack() as stack:
            with suppress(UnavailableError):  # The data must return, with or without a pause.
                await stack.enter_async_context(self._pause_all(order, followers, ignore))
            await self._host.changed.wait_until(
                lambda: not view.records.get(view.name).must_switch, SWITCH_WAIT_S
            )
            view = self._read_view()
            has_switched = view.records.get(view.name).holds_known
            is_current = restore_rules.has_begun(view.known, pending.id) and has_switched
            if is_current and not is_taken_over(view, pending):
                self._part.begin_return(view, failure)

    @asynccontextmanager
    async def _pause_all(
        self, order: RestoreOrder, followers: Mapping[str, str], say: ProgressCallback
    ) -> AsyncIterator[list[RestoreReply]]:
        """Keep all parts' clients paused. A part that is a client itself has its own go first."""
        view, replies = self._read_view(), []
        services = view.declaration.services
        specs = {
            name: services[name].parse() for name in (view.name, *followers) if name in services
        }
        names = [name for batch in stop_order(specs) for name in batch]
        names += sorted({view.name, *followers}.difference(names))
        try:
            async with AsyncExitStack() as stack:
                for name in names:
                    if name == view.name:
                        await stack.enter_async_context(
                            self._client_pause.hold(order.job_wait_s, say)
                        )
                        continue
                    order = self._pause_order = replace(order, pausing=(*order.pausing, name))
                    self._wake()
                    replies.append(await self._await_pause(order, name, followers[name], say))
                for name, member_id in followers.items():  # A host may have failed meanwhile.
                    await self._await_pause(order, name, member_id, ignore)
                yield replies
        finally:
            self._pause_order = None
            self._wake()

    async def _await_pause(
        self, order: RestoreOrder, name: str, member_id: str, say: ProgressCallback
    ) -> RestoreReply:
        say(f"pausing the clients of {name}")
        deadline = clock.now() + REPLY_S
        while True:
            view = self._read_view().view_other(name)
            report = view.read_report(member_id, name)
            reply = report.restore_reply if report is not None else None
            if reply is not None and (reply.id, reply.is_return) != (order.id, order.is_return):
                reply = None
            if not view.is_reachable(member_id) or (reply is None and clock.now() >= deadline):
                cause = "does not respond, so nothing has been restored"
                raise UnavailableError(f"the host of {name}", cause, next="stead fleet status")
            if reply is not None and reply.problem:
                raise UnavailableError(
                    f"the restore of {name}",
                    f"cannot begin: {reply.problem}",
                    next=reply.advice,
                    error_code=ErrorCode.WORK_UNFINISHED,
                )
            if reply is not None and reply.is_paused:
                return reply
            await asyncio.sleep(POLL_S)
