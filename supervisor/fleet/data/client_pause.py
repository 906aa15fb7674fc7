"""Pause a service's clients while a restore or a move stops that service, which is the *server*.

The server's host publishes a request, and the host of each client publishes a reply.

1. The clients start no further jobs, and finish those that are running. If that takes too long,
   the pause fails, and nothing has stopped.
2. Their workers finish their tasks and stop. The clients then stop in their usual order.
3. The server's host does its work, and withdraws the request.
4. The clients start again as soon as the server serves with its latest data.

A restart of the server stops only the jobs and the workers (see planned_restart.py).

Nothing is stored, so a pause also ends if its command is interrupted or the server's host is lost.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import AsyncIterator, Callable, Collection, Mapping
from contextlib import asynccontextmanager
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from steadlib.cli.duration import describe_duration
from steadlib.errors import ErrorCode, UnavailableError
from steadlib.limits import JOB_WAIT_S
from steadlib.listing import summarize_names
from supervisor.base import clock
from supervisor.base.control.client import ProgressCallback
from supervisor.fleet.core.data_reports import DataReport, PauseReply, PauseRequest
from supervisor.fleet.core.declaration import parse_spec
from supervisor.fleet.data.migrations_after_restore import is_in_service
from supervisor.fleet.data.ring_view import RingView
from supervisor.model.groups.jobs import all_jobs
from supervisor.model.lifecycle.order import stop_order
from supervisor.model.reverse_proxy import PROXY_PACKAGES
from supervisor.model.spec.spec import ServiceSpec
from supervisor.service.data.guard import DataObstacle
from supervisor.service.instance import Service
from supervisor.service.jobs.running import JobHold, format_stop_command, list_running_jobs

POLL_S: Final = 0.1
REPLY_S: Final = 60.0  # By then, the ring has given up a host that is down.
OPTIONAL_REPLY_S: Final = 10.0
RETURN_S: Final = 300.0  # A server that does not come back must not keep its clients down.


class ClientInstance(Struct, frozen=True):
    """A client on one host. `reply` is None until that host has seen the request."""

    service: str
    member_id: str
    reply: PauseReply | None


def list_paused_clients(view: RingView) -> list[str]:
    """Return the clients that are paused, or are starting again, on any reachable host."""
    clients = view.host.census.list_clients(view.group)
    names = {member.group.service for member in clients if member.is_restarting}
    for name in view.declaration.list_clients(view.name):
        for member_id, report in view.view_other(name).read_all_reports(name).items():
            if report.pause_reply is not None and view.is_reachable(member_id):
                names.add(name)
    return sorted(names)


class ClientPause:
    """The server's side of a pause."""

    def __init__(self, read_view: Callable[[], RingView], wake: Callable[[], None]) -> None:
        self._read_view, self._wake = read_view, wake
        self.request: PauseRequest | None = None
        self._lock = asyncio.Lock()  # A host publishes one request for a server.

    @property
    def has_clients(self) -> bool:
        return bool(_list_clients(self._read_view()))

    @asynccontextmanager
    async def hold(self, job_wait_s: float, say: ProgressCallback) -> AsyncIterator[None]:
        """Keep the clients stopped during the block, or raise UnavailableError before it.

        If `job_wait_s` is 0, the operator has chosen to interrupt their work, so they do not stop.
        """
        view = self._read_view()
        clients = _list_clients(view)
        is_in_use = bool(clients and view.host.census.serving_members(view.group))
        if not is_in_use or not job_wait_s:
            yield
            return
        request = PauseRequest(token=secrets.token_hex(8), clients=tuple(clients))
        async with self._publishing():
            await self._send(request, job_wait_s, say)
            request = replace(request, workers=request.clients)
            await self._send(request, max(job_wait_s, JOB_WAIT_S), say)
            for names in stop_order(clients):
                request = replace(request, stopped=(*request.stopped, *names))
                await self._send(request, max(job_wait_s, JOB_WAIT_S), say)
            yield

    @asynccontextmanager
    async def hold_workers(
        self, say: ProgressCallback, *, awaits_jobs: bool
    ) -> AsyncIterator[None]:
        """Keep the clients' jobs and workers stopped during the block, or raise before it."""
        clients = tuple(_list_clients(self._read_view()))
        request = PauseRequest(token=secrets.token_hex(8), clients=clients, awaits_jobs=awaits_jobs)
        async with self._publishing():
            await self._send(request, JOB_WAIT_S, say, needs_replies=False)
            request = replace(request, workers=clients)
            await self._send(request, JOB_WAIT_S, say, needs_replies=False)
            yield

    @asynccontextmanager
    async def _publishing(self) -> AsyncIterator[None]:
        async with self._lock:
            try:
                yield
            finally:
                self.request = None
                self._wake()

    async def _send(
        self,
        request: PauseRequest,
        limit_s: float,
        say: ProgressCallback,
        *,
        needs_replies: bool = True,
    ) -> None:
        """Publish a request, and wait until all instances of the clients have fulfilled it.

        Without `needs_replies`, a host that ignores the request only delays the caller.
        """
        self.request, began_at = request, clock.now()
        self._wake()
        announced: set[str] = set()
        while True:
            view, waited_s = self._read_view(), clock.now() - began_at
            awaited = [item for item in _list_instances(view, request) if _is_busy(item, request)]
            if not needs_replies and waited_s >= OPTIONAL_REPLY_S:
                awaited = [item for item in awaited if item.reply is not None]
            if not awaited:
                return
            for instance in awaited:
                if waited_s >= (REPLY_S if instance.reply is None else limit_s):
                    raise _build_error(view, instance, waited_s)
                work = _describe_work(view, instance)
                if instance.reply is not None and work not in announced:
                    announced.add(work)
                    say(f"waiting up to {describe_duration(limit_s)} for {work} to finish")
            await asyncio.sleep(POLL_S)


def _list_clients(view: RingView) -> dict[str, ServiceSpec]:
    """Return the fleet's services that bind the server, also if the file has renamed either.

    A reverse proxy is not paused, because it needs no data and may serve other sites.
    """
    declaration = view.declaration
    names = {member.group.service for member in view.host.census.list_clients(view.group)}
    successors = (name for name, data in declaration.data.items() if data.source == view.name)
    for server in (view.name, *successors):
        names.update(declaration.list_clients(server))
    texts = {
        **view.retained_specs,
        **{key: item.spec for key, item in declaration.services.items()},
    }
    specs = {name: parse_spec(texts[name]) for name in sorted(names & texts.keys())}
    return {name: spec for name, spec in specs.items() if spec.ident.name not in PROXY_PACKAGES}


def _list_instances(view: RingView, request: PauseRequest) -> list[ClientInstance]:
    """Return the clients' instances on reachable hosts. An idle job is not in the census."""
    host = view.host
    found = {
        (member.group.service, member.sys.member_id)
        for member in host.census.list_clients(view.group)
    }
    found.update(
        (job.group.service, member.id.hex())
        for member, job in all_jobs(host.records, host.ring.members)
    )
    instances = []
    for name, member_id in sorted(found):
        if name in request.clients and view.is_reachable(member_id):
            report = view.view_other(name).read_report(member_id, name) or DataReport()
            reply = report.pause_reply
            is_current = reply is not None and request.token in reply.tokens
            instances.append(ClientInstance(name, member_id, reply if is_current else None))
    return instances


def _is_busy(instance: ClientInstance, request: PauseRequest) -> bool:
    reply = instance.reply
    if reply is None:
        return True
    if request.awaits_jobs and (reply.job or reply.runs_release_hook):
        return True
    if instance.service in request.workers and reply.has_workers:
        return True
    return instance.service in request.stopped and not reply.is_stopped


def _describe_work(view: RingView, instance: ClientInstance) -> str:
    host_name = view.host.leases.get_member_name(bytes.fromhex(instance.member_id))
    if instance.reply is not None and instance.reply.job:
        return f"the job {instance.reply.job} on {host_name}"
    if instance.reply is not None and instance.reply.runs_release_hook:
        return f"the release hook of {instance.service} on {host_name}"
    return f"the work of {instance.service} on {host_name}"


def _build_error(view: RingView, instance: ClientInstance, waited_s: float) -> UnavailableError:
    target, work = instance.member_id[:8], _describe_work(view, instance)
    cause = f"is still running after {describe_duration(round(waited_s))}"
    advice = f"stead --on {target} why {instance.service}"
    if instance.reply is None:
        cause, advice = "cannot be paused", "upgrade Stead on that host, or repair its supervisor"
    elif instance.reply.job:
        advice = f"to interrupt the job: {format_stop_command(instance.reply.job, target)}"
    return UnavailableError(
        work,
        f"{cause}, so {view.name} keeps running as it is",
        next=advice,
        error_code=ErrorCode.WORK_UNFINISHED,
    )


class PausedClient:
    """A client's side of the pauses that its servers request."""

    def __init__(self) -> None:
        self._awaited_until: dict[str, float] = {}  # By server, for those that have stopped it.
        self._workers_until: dict[str, float] = {}  # The same for those that stop its workers.
        self._tokens: tuple[str, ...] = ()

    @property
    def is_active(self) -> bool:
        return bool(self._tokens or self._awaited_until or self._workers_until)

    @property
    def obstacle(self) -> DataObstacle | None:
        if not self._awaited_until:
            return None
        servers = summarize_names(sorted(self._awaited_until))
        return DataObstacle(f"is paused while the data of {servers} is restored or moved")

    def build_reply(self, service: Service | None) -> PauseReply | None:
        if service is None or not self.is_active:
            return None
        has_other_processes = (
            service.overlap.has_old_instance or not service.are_extra_processes_down
        )
        return PauseReply(
            tokens=self._tokens,
            job=next(iter(list_running_jobs(service)), ""),
            runs_release_hook=service.release_hook.is_in_progress,
            has_workers=any(
                process.job is None and not process.is_down
                for process in service.processes.values()
            ),
            is_stopped=not (service.is_running_or_starting or has_other_processes),
        )

    def update(self, view: RingView, service: Service | None) -> None:
        """Follow the servers' requests. The caller stops the service if there is an obstacle."""
        if service is None:
            self._awaited_until, self._workers_until, self._tokens = {}, {}, ()
            return
        bound = {bind.group.partition(".")[0] for bind in service.spec.binds}
        # The server's host also awaits a client whose bind has yet to be rolled out.
        declared = view.declared.parse().binds if view.declared else ()
        servers = bound.union(bind.group.partition(".")[0] for bind in declared)
        # A renamed server publishes its request under the former name.
        renamed = (data for name, data in view.declaration.data.items() if name in servers)
        servers |= {data.source for data in renamed if data.source}
        requests = self._read_requests(view, servers)
        self._tokens = tuple(sorted(request.token for request in requests.values()))
        stopping = {name for name, request in requests.items() if view.name in request.stopped}
        for name in self._awaited_until.keys() - stopping:
            has_expired = clock.now() >= self._awaited_until[name]
            if has_expired or name not in bound or is_in_service(view.view_other(name)):
                del self._awaited_until[name]
        if not list_running_jobs(service):  # An operator may have started a run meanwhile.
            self._awaited_until |= dict.fromkeys(stopping, clock.now() + RETURN_S)
        self._follow_worker_requests(view, requests, bound)
        service.set_job_hold(JobHold.PAUSED, is_held=self.is_active)
        service.set_workers_paused(bool(self._workers_until))

    def _follow_worker_requests(
        self, view: RingView, requests: Mapping[str, PauseRequest], bound: Collection[str]
    ) -> None:
        """Keep the workers stopped until a server is back. A rebooting host has no request."""
        for name, deadline in list(self._workers_until.items()):
            is_serving = view.host.census.serving_members(view.view_other(name).group)
            if is_serving or name not in bound or clock.now() >= deadline:
                del self._workers_until[name]
        for name, request in requests.items():
            if view.name in request.workers:
                self._workers_until[name] = clock.now() + RETURN_S

    def _read_requests(self, view: RingView, servers: Collection[str]) -> dict[str, PauseRequest]:
        requests = {}
        for name in servers:
            for member_id, report in view.view_other(name).read_all_reports(name).items():
                request = report.pause_request
                if request and view.name in request.clients and view.is_reachable(member_id):
                    requests[name] = request
        return requests
