"""Queue rollout requests in the ring during a rollback, and start them afterwards.

See queued_request.py for the rules. Journal entries keep the older word "change" for a rollout.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from steadlib.errors import ConflictError, InputError, SteadError
from supervisor.base import clock
from supervisor.cluster.rollout import queued_request
from supervisor.cluster.rollout.core.steps import RevisionId
from supervisor.cluster.rollout.observed import ObservedRollouts
from supervisor.cluster.rollout.queued_request import QueuedRequest, start_delay_s
from supervisor.gossip.keys.identity import member_id as id_of
from supervisor.gossip.messages import MemberHealth, Record
from supervisor.gossip.records.records import NO_REVISION
from supervisor.model.spec.spec import ServiceGroup
from supervisor.ring.write_retry import retry_on_stale_write

if TYPE_CHECKING:
    from supervisor.service.host import HostResources

REJECTIONS_MAX: Final = 100  # The number of rejections remembered for waiting commands.
StartCallback = Callable[[QueuedRequest], Awaitable[object]]


class RequestQueue:
    """The local host's view of the queued requests of all groups.

    `rejections` maps a request ID to the error that prevented the request from starting.
    """

    def __init__(self, host: HostResources, observed: ObservedRollouts) -> None:
        self._host = host
        self._observed = observed
        # The time at which each request became ready to start, keyed by ID.
        self._ready_since: dict[str, float] = {}
        self.rejections: dict[str, SteadError] = {}

    def get_request(self, group: ServiceGroup) -> QueuedRequest | None:
        """Return the group's queued request, or None if there is none or it has started."""
        request = queued_request.read(self._host.records.get(queued_request.key_of(group)))
        return None if request is None or self._has_begun(request) else request

    def _has_begun(self, request: QueuedRequest) -> bool:
        return self._observed.has_begun(request.group, request.id)

    def _current_revision_id(self, group: ServiceGroup) -> RevisionId | None:
        rollout = self._observed.get_rollout(group)
        return rollout.revision_id if rollout is not None else None

    async def enqueue(self, request: QueuedRequest) -> QueuedRequest:
        """Queue a request, merging it with any request that is already queued.

        Raise ConflictError if concurrent writes defeat every retry.
        """
        key = queued_request.key_of(request.group)

        @retry_on_stale_write
        async def write() -> QueuedRequest:
            record = self._host.records.get(key)
            merged = request.merged_with(self.get_request(request.group))
            await self._host.ring.put(
                key,
                merged.body(),
                expect=record.version.major if record is not None else NO_REVISION,
                requested=True,
            )
            return merged

        queued = await write()
        self._host.journal.write(
            "change",
            request.group.service,
            f"rollout to {queued.target} queued until the rollback finishes",
            by=queued.author,
        )
        return queued

    async def drop(self, group: ServiceGroup) -> QueuedRequest | None:
        """Remove and return the group's queued request, if any."""
        request = self.get_request(group)
        if request is not None:
            await self._host.ring.put(
                queued_request.key_of(group), body=None, expect=None, requested=True
            )
        return request

    async def start_due(self, start: StartCallback) -> None:
        """Start the requests whose rollbacks have ended, unless another host already has."""
        for key in self._host.records.keys(queued_request.KEY_PREFIX):
            record = self._host.records.get(key)
            request = queued_request.read(record)
            if record is None or request is None:
                continue
            if self._observed.must_queue_requests(request.group):
                continue
            # If this host cannot read the rollout, the rollback may still be running. This host
            # would then reject the request and delete it.
            if self._observed.get_read_error(request.group):
                continue
            if self._observed.describe_outdated(request.group):
                continue  # The request may have started in a revision that this host has lost.
            if self._has_begun(request):
                await self._remove(record, request)
                continue
            since = self._ready_since.setdefault(request.id, clock.now())
            alive = {
                member.id
                for member in self._host.ring.members
                if member.health <= MemberHealth.SUSPECT
            }
            alive.add(self._observed.own_member_id)
            delay_s = start_delay_s(self._observed.own_member_id, id_of(record.author), alive)
            if clock.now() - since >= delay_s:
                await self._start(record, request, start)

    async def start_now(self, group: ServiceGroup, start: StartCallback) -> None:
        """Start the queued request now, so that it cannot later replace a newer request."""
        record = self._host.records.get(queued_request.key_of(group))
        request = self.get_request(group)
        if record is None or request is None:
            return
        if not self._observed.must_queue_requests(group):
            await self._start(record, request, start)

    async def _start(self, record: Record, request: QueuedRequest, start: StartCallback) -> None:
        """Start a request, and delete its record unless the start should be retried."""
        previous_revision_id = self._current_revision_id(request.group)
        try:
            await start(request)
        except (ConflictError, InputError) as error:
            if self._current_revision_id(request.group) != previous_revision_id:
                # Another rollout just began, possibly this request on another host. Check again
                # later.
                return
            all_rejections = [*self.rejections.items(), (request.id, error)]
            self.rejections = dict(all_rejections[-REJECTIONS_MAX:])
            message = (
                f"the queued rollout to {request.target}, requested by {request.author}, was "
                f"rejected: {error}"
            )
            self._host.journal.write(
                "change", request.group.service, message, level="warning", group=str(request.group)
            )
        except SteadError, OSError:
            return  # Disk and ring errors are retried later.
        await self._remove(record, request)

    async def _remove(self, record: Record, request: QueuedRequest) -> None:
        self._ready_since.pop(request.id, None)
        with suppress(ConflictError):  # The record now holds a different request.
            await self._host.ring.put(record.key, body=None, expect=record.version.major)
        self._host.changed.notify_all()
