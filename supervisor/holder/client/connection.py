"""Send requests to the holder over its Unix socket and receive its events.

The holder gives each start of a service a unique start ID.

A connection can have any number of pending requests. Each reply carries the ID of its request.

When the connection closes, all pending requests fail with UnavailableError and `events()` yields a
final `Lost` event. The client closes the connection itself if a reply is late or invalid, or if the
event buffer is full. The holder may still execute a request that failed in this way, so call
`list()` on the next connection to learn the outcome.

The message format is defined in `supervisor/holder/protocol.py`. The events are handled in
`supervisor/service`.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final, Unpack

from msgspec import Struct, ValidationError, convert, field

from steadlib.errors import FormatError, ServiceError, UnavailableError
from steadlib.limits import HOLDER_REPLY_S
from steadlib.linux import procfs
from steadlib.local_socket import short_address
from steadlib.version_check import require_supported_version
from supervisor.holder import protocol
from supervisor.holder.protocol import CauseCode, HeldProcess, StartRequest, holder_unavailable

# The maximum number of buffered events. If more arrive, the supervisor must reconnect.
HOLDER_EVENTS_MAX: Final = 10_000


class Exited(Struct, frozen=True, kw_only=True):
    """An event reporting that a service process has exited.

    `code` is set after a normal exit, and `signal` if the process was killed. `is_status_unknown`
    is true if the exit status is unavailable because a previous holder started the process.
    """

    service: str
    start_id: str
    code: int | None
    signal: int | None
    is_status_unknown: bool = field(name="unknown")
    cause: str = ""  # For example, "out of memory".
    cause_code: str = ""

    def was_caused_by(self, code: CauseCode) -> bool:
        return self.cause_code == code


class SaidReady(Struct, frozen=True, kw_only=True):
    """An event reporting that a process has declared itself ready.

    The event is sent only once. After that, the state is available as `HeldProcess.ready`.
    """

    service: str
    start_id: str


class SaidStatus(Struct, frozen=True, kw_only=True):
    """An event with the status text that a process reported before becoming ready."""

    service: str
    start_id: str
    text: str


class StopRequested(Struct, frozen=True, kw_only=True):
    """An event reporting that the holder has received a termination signal.

    The supervisor must stop all services and then call `shutdown()`. `reason` is the signal's name.
    """

    reason: str


class Lost(Struct, frozen=True, kw_only=True):
    """An event reporting that the connection has closed. It is always the last event."""

    reason: str = field(name="cause")


def build_exit_event(process: HeldProcess) -> Exited:
    """Build the exit event for a process that exited before this connection was opened."""
    return Exited(
        service=process.service,
        start_id=process.start_id,
        code=process.code,
        signal=process.signal,
        is_status_unknown=process.unknown,
        cause=process.cause,
        cause_code=process.cause_code,
    )


UPGRADE_COMMAND = "stead sup upgrade"
HolderEvent = Exited | SaidReady | SaidStatus | StopRequested | Lost
EVENT_TYPES: Final[Mapping[str, type[HolderEvent]]] = {
    "exited": Exited,
    "ready": SaidReady,
    "status": SaidStatus,
    "stop": StopRequested,
}


class HolderInfo(Struct, frozen=True, kw_only=True):
    """The holder's reply to a `hello` request."""

    version: int  # The protocol version.
    boot_id: str
    pid: int
    containment: str = ""  # A description of how the holder groups a service's processes.
    cgroups: bool | None = None  # Whether the holder uses cgroups.
    # The limits that cannot be enforced, each with its reason.
    missing_limits: dict[str, str] | None = None
    # The version of Stead that the holder runs.
    stead_version: str = field(name="program", default="")
    # The number of times the holder has upgraded itself with exec.
    upgrade_count: int = field(name="turn", default=0)
    # The fields of a start request that the holder supports.
    supported_fields: frozenset[str] | None = field(name="takes", default=None)


class HolderClient:
    """A connection to the holder.

    Requests raise UnavailableError if the connection is closed or the reply times out. A timeout
    also closes the connection, which ends `events()`.
    """

    def __init__(self, wire: _HolderProtocol) -> None:
        self._connection = wire
        self.info: HolderInfo | None = None  # The most recent reply to `hello`.

    @classmethod
    async def connect(cls, path: Path) -> HolderClient:
        """Connect to `<state>/holder.sock`. Raise UnavailableError if no holder is listening."""
        loop = asyncio.get_running_loop()
        try:
            with short_address(path) as address:
                _, wire = await loop.create_unix_connection(_HolderProtocol, address)
        except OSError as error:
            raise UnavailableError(
                str(path),
                f"the holder is not responding: {error.strerror or error}",
                next="start the supervisor: stead sup run",
            ) from error
        return cls(wire)

    async def hello(self) -> HolderInfo:
        reply = await self._request("hello")
        with _translate_reply_errors():
            info = convert(reply, HolderInfo)
        require_supported_version("this host", info.stead_version)
        if info.version != protocol.VERSION:
            raise holder_unavailable(
                f"uses protocol version {info.version}, expected {protocol.VERSION}",
                hint="stop the supervisor with `stead sup term`, then start it again",
            )
        self.info = info
        return info

    @property
    def identity(self) -> str:
        """The holder's boot ID, PID and start time, or "" if they are unknown."""
        if self.info is None:
            return ""
        process = procfs.read_stat(self.info.pid)
        if process is None:
            return ""
        return f"{self.info.boot_id} {self.info.pid} {process.start_time}"

    def is_alive(self, pid: int) -> bool:
        """Return whether a service process is running right now.

        This can return False before the holder's exit event has arrived.
        """
        return procfs.is_alive(pid)

    async def notify_attached(self) -> None:
        """Tell the holder that the supervisor has taken over the services."""
        await self._request("attached")

    async def start(self, service: str, request: StartRequest) -> HeldProcess:
        """Ask the holder to record a process on disk and start it.

        Raise ServiceError if the process cannot be started. After an UnavailableError or a
        cancellation, the process may have started anyway. Call `list()` on the next connection to
        find out.
        """
        fields = protocol.to_dict(request)
        supported_fields = self.info.supported_fields if self.info is not None else None
        if supported_fields is not None:  # The holder may be of the previous release.
            if missing := [
                description
                for name, description in protocol.ESSENTIAL_FIELDS.items()
                if fields[name] is not None and name not in supported_fields
            ]:
                raise ServiceError(
                    service,
                    f"{missing[0]}, which this holder does not support",
                    next=UPGRADE_COMMAND,
                )
            fields = {name: value for name, value in fields.items() if name in supported_fields}
        reply = await self._request("start", service=service, start=fields)
        try:
            with _translate_reply_errors():
                return protocol.parse_held_process(reply["held"])
        except UnavailableError as error:  # The process is running, but its start ID is unknown.
            self._connection.close(error.cause)
            raise

    async def signal(self, service: str, start_id: str, signum: int, *, group: bool = True) -> bool:
        """Send a signal to a process and, by default, to the rest of its group.

        Return False if the service now has a different start ID or no process is left.
        """
        reply = await self._request(
            "signal", service=service, start_id=start_id, signal=int(signum), group=group
        )
        return reply.get("sent") is True

    async def stop(self, service: str, start_id: str, signum: int) -> None:
        """Begin a planned stop, in which a process gets the signal before its children do."""
        await self._request(
            "signal", service=service, start_id=start_id, signal=int(signum), group=True, stop=True
        )

    async def list(self) -> list[HeldProcess]:
        """Return the running processes, and the exited ones not yet removed with `forget()`."""
        reply = await self._request("list")
        with _translate_reply_errors():
            return [
                protocol.parse_held_process(held) for held in convert(reply["held"], list[object])
            ]

    async def forget(self, service: str, start_id: str) -> None:
        """Remove the record of an exited process and kill any processes that it left behind.

        Raise ServiceError if the process is still running.
        """
        await self._request("forget", service=service, start_id=start_id)

    async def promote(self, service: str, *, by: str, former: str) -> None:
        """Make the process registered as `by` the current instance of the service.

        For example, `web._next` becomes `web` during a zero-downtime update. The previous instance
        is renamed to `former`. Raise ServiceError if the holder refuses.
        """
        await self._request("promote", service=service, by=by, former=former)

    def set_deadline(self, service: str, until: float | None) -> None:
        """Have the holder kill a service at a time of `clock.now()`, or never if that is None.

        The reply is ignored, because a holder that hangs is no reason to disconnect from it while
        the supervisor can still renew the lease.
        """
        with suppress(UnavailableError):
            self._connection.send("deadline", {"service": service, "until": until})

    async def shutdown(self) -> None:
        """Ask the holder to exit. Call this after stopping all services.

        The holder waits for the calling process to exit and then exits with status 0.
        """
        await self._request("shutdown")

    async def upgrade_holder(self, program: str) -> str:
        """Ask the holder to re-execute itself with another Python interpreter.

        Return the new version, after which the connection closes. If ServiceError or FormatError is
        raised, the holder keeps running unchanged.
        """
        try:
            reply = await self._request("replace", program=program)
        except ServiceError as error:
            hint = (
                "nothing was changed; pass --python the interpreter of a Stead installation that "
                "can read this host's process records"
            )
            raise ServiceError("holder", error.cause, next=hint) from None
        return str(reply.get("version", ""))

    async def events(self) -> AsyncIterator[HolderEvent]:
        """Yield the connection's events in order, ending with `Lost`.

        Only one reader at a time is supported.
        """
        while True:
            event = await self._connection.events.get()
            yield event
            if isinstance(event, Lost):
                # Requeue the event so that a later reader also sees it.
                self._connection.events.put_nowait(event)
                return

    async def close(self) -> None:
        """Close the connection. The holder and its processes keep running."""
        self._connection.close("the client closed the connection")
        await self._connection.closed

    async def _request(
        self, kind: str, **fields: Unpack[protocol.RequestFields]
    ) -> dict[str, object]:
        message = await self._connection.request(kind, fields)
        if message.get("newer_format"):
            raise FormatError(
                "holder", str(message.get("error")), next="nothing was changed; use a newer version"
            )
        if message.get("ok") is not True:
            raise ServiceError(
                str(fields.get("service", "holder")),
                str(message.get("error", "the request was rejected without a reason")),
            )
        return message


class _Request(Struct, frozen=True):
    """A pending request. `sent_at` is the event loop time at which it was sent."""

    kind: str
    reply: asyncio.Future[dict[str, object]]
    sent_at: float = field(name="at")


class _HolderProtocol(asyncio.Protocol):
    """An asyncio protocol that parses the holder's output into replies and events."""

    def __init__(self) -> None:
        # The extra slot is reserved for the `Lost` event.
        self.events: asyncio.Queue[HolderEvent] = asyncio.Queue(HOLDER_EVENTS_MAX + 1)
        self.closed: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._transport: asyncio.Transport | None = None
        self._pending: dict[int, _Request] = {}
        # The reply timer, active while a request is pending.
        self._reply_timer: asyncio.TimerHandle | None = None
        self._last_reply_at = 0.0  # The time of the most recent reply.
        self._last_id = 0
        self._partial_line = b""
        self._close_reason = "the holder closed the connection"

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport

    def send(self, kind: str, fields: protocol.RequestFields) -> int:
        """Write a request, and return its ID."""
        if self._transport is None or self._transport.is_closing():
            raise holder_unavailable(self._close_reason)
        self._transport.write(protocol.encode_request(self._last_id + 1, kind, fields))
        self._last_id += 1
        return self._last_id

    def request(
        self, kind: str, fields: protocol.RequestFields
    ) -> asyncio.Future[dict[str, object]]:
        request_id = self.send(kind, fields)
        loop = asyncio.get_running_loop()
        reply: asyncio.Future[dict[str, object]] = loop.create_future()
        reply.add_done_callback(lambda _: self._pending.pop(request_id, None))
        self._pending[request_id] = _Request(kind, reply, loop.time())
        if self._reply_timer is None:
            self._reply_timer = loop.call_later(HOLDER_REPLY_S, self._check_reply_time)
        return reply

    def _check_reply_time(self) -> None:
        """Close the connection if no reply has arrived for HOLDER_REPLY_S seconds.

        The holder handles requests sequentially, so a request may be queued behind many others. The
        timeout therefore restarts with every reply instead of applying to each request.
        """
        self._reply_timer = None
        oldest = next(iter(self._pending.values()), None)
        loop = asyncio.get_running_loop()
        if oldest is None or self._transport is None:
            return
        remaining_s = max(oldest.sent_at, self._last_reply_at) + HOLDER_REPLY_S - loop.time()
        if remaining_s > 0:
            self._reply_timer = loop.call_later(remaining_s, self._check_reply_time)
            return
        self.close(f"no response to `{oldest.kind}` within {HOLDER_REPLY_S:g} s")
        self._transport.abort()  # close() alone would wait for the write buffer to drain.

    def data_received(self, data: bytes) -> None:
        *lines, self._partial_line = (self._partial_line + data).split(b"\n")
        if len(self._partial_line) > protocol.MAX_LINE:
            self.close("the holder sent a message that exceeds the size limit")
            return
        for line in lines:
            try:
                self._receive(protocol.decode(line))
            except (ValueError, ValidationError, KeyError, asyncio.QueueFull) as error:
                self.close(
                    f"cannot process a message from the holder: {type(error).__name__} {error}"
                )
                return

    def _receive(self, message: dict[str, object]) -> None:
        request_id = message.get("id")
        if isinstance(request_id, int):
            self._last_reply_at = asyncio.get_running_loop().time()
            request = self._pending.get(request_id)
            if request is not None and not request.reply.done():
                request.reply.set_result(message)
            return
        event = to_event(message)
        if event is None:
            return
        if self.events.qsize() >= HOLDER_EVENTS_MAX:
            raise asyncio.QueueFull
        self.events.put_nowait(event)

    def connection_lost(self, exc: Exception | None) -> None:
        if exc is not None:
            self._close_reason = f"lost the connection to the holder: {exc}"
        if self._reply_timer is not None:
            self._reply_timer.cancel()
        for request in list(self._pending.values()):
            if not request.reply.done():
                request.reply.set_exception(holder_unavailable(self._close_reason))
        self.events.put_nowait(Lost(reason=self._close_reason))
        if not self.closed.done():
            self.closed.set_result(None)

    def close(self, reason: str) -> None:
        if self._transport is not None and not self._transport.is_closing():
            self._close_reason = reason
            self._transport.close()


@contextmanager
def _translate_reply_errors() -> Iterator[None]:
    """Convert errors caused by a malformed reply into UnavailableError."""
    try:
        yield
    except (KeyError, ValueError, ValidationError) as error:
        raise holder_unavailable(
            f"sent an invalid response: {error}", hint="run `stead sup term`, then `stead sup run`"
        ) from error


def to_event(message: Mapping[str, object]) -> HolderEvent | None:
    """Parse an event, or return None if it has an unknown type from a newer holder.

    Raise KeyError or ValidationError if the message is malformed.
    """
    event_type = EVENT_TYPES.get(str(message["event"]))
    return convert(message, event_type) if event_type is not None else None
