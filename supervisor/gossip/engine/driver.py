"""Connect a gossip node to sockets and timers.

The driver passes packets, frames and the current time to the node, and executes the effects that
the node returns.

- The clock is read once at the start of each step, so that the node can detect delays.
- Each wakeup passes at most MAX_HANDLED_PER_WAKEUP datagrams to the node before yielding to other
  tasks.
- The rate limit is applied before any expensive checks. When it is exceeded, the driver briefly
  stops reading the socket, so that a flood is handled in batches.
- Socket errors are counted and are never fatal.
- If the ring has no key or the member has a loopback address, traffic is restricted to the local
  host.
- Stream frames have a 4-byte length prefix. A stream is closed if a frame is too long, or if the
  peer stays silent or stops reading.
"""

from __future__ import annotations

import asyncio
import errno
import struct
from collections import Counter, deque
from collections.abc import Callable, Coroutine, Sequence
from contextlib import suppress
from typing import Final

from steadlib.http.loopback import is_loopback
from steadlib.limits import (
    DATAGRAM_MAX,
    MIB,
    RING_BACKLOG,
    RING_CONNECT_S,
    RING_FRAME_MAX,
    RING_STREAM_IDLE_TIMEOUT_S,
)
from steadlib.server.listening import stop_listening
from supervisor.gossip.engine.core.node import Node
from supervisor.gossip.keys.keyring import OVERHEAD
from supervisor.gossip.messages import (
    Address,
    CloseStream,
    Effect,
    MemberChanged,
    OpenStream,
    SendDatagram,
    WriteFrame,
)
from supervisor.gossip.wire.receive_budget import ReceiveBudget, StreamSlots
from supervisor.gossip.wire.sockets import Sockets, normalize_address

# The maximum number of datagrams passed to the node per wakeup. They take at most about 10 ms,
# after which services and commands get to run.
MAX_HANDLED_PER_WAKEUP: Final = 64
# The maximum number of datagrams read per wakeup, including dropped ones. If most are dropped, this
# takes 1.5 ms and handles 250,000 per second.
MAX_READ_PER_WAKEUP: Final = 512
# How long to stop reading after dropping a datagram without decoding it. This limits a flood to 200
# wakeups per second, and the kernel's queue holds 50 ms of traffic.
READ_PAUSE_S: Final = 0.005
# The retry delay after a bug makes tick() raise. The ring keeps running without spending a whole
# CPU core on tracebacks.
TICK_RETRY_S: Final = 1.0
# The limit on a stream's write buffer. Peers take turns sending one frame each, so a backlog of
# four frames means that the peer is not reading.
WRITE_BUFFER_MAX: Final = 1 * MIB
# The timeout for the first complete frame of an incoming stream, which stops a silent peer from
# tying up a connection.
FIRST_FRAME_TIMEOUT_S: Final = 5.0
# How often the member addresses used for rate limiting are refreshed. The shorter interval applies
# after a member has changed.
ADDRESS_REFRESH_S: Final = (0.1, 5.0)
LENGTH_PREFIX = struct.Struct(">I")
# A callback that may take over an incoming stream based on its first frame. It returns None for an
# ordinary gossip stream.
StreamHandler = Callable[
    [bytes, Address, asyncio.StreamReader, asyncio.StreamWriter], Coroutine[None, None, None] | None
]
MAX_TIMER_S = 3600.0  # The maximum timer duration in seconds.
# A timer that would fire more than this much too early is replaced, as happens after every
# acknowledged probe. A needless wakeup costs ten times as much as replacing the timer.
EARLY_TIMER_TOLERANCE_S = 0.05


class Driver:
    """The I/O driver that runs one node on its sockets.

    `on_effect` receives every effect that is not I/O. `visit` serves connections from hosts that do
    not have the ring key.
    """

    def __init__(
        self,
        node: Node,
        sockets: Sockets,
        *,
        on_effect: Callable[[Effect], None],
        clock: Callable[[], float],
        visit: StreamHandler = lambda *_: None,
    ) -> None:
        self.node, self.sockets = node, sockets
        self._stream_handler = visit
        self._drops: Counter[str] = Counter()
        self._on_effect, self._clock = on_effect, clock
        self._budget = ReceiveBudget(clock())
        self._stream_slots = StreamSlots(clock())
        self._member_addresses: frozenset[Address] = frozenset()
        self._member_hosts: frozenset[str] = frozenset()
        self._refreshed_at = float("-inf")
        self._refresh_interval_s = 0.0
        self._pending_effects: deque[Effect] = deque()
        self._is_executing = False
        self._streams: dict[int, asyncio.StreamWriter] = {}
        # Outgoing streams that are still connecting.
        self._connecting: dict[int, asyncio.Task[None]] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._server: asyncio.Server | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at = 0.0
        self._resume_timer: asyncio.TimerHandle | None = None
        self._closed = False
        self._is_loopback_only = self._requires_loopback()

    def _requires_loopback(self) -> bool:
        """Return whether traffic is restricted to the local host."""
        return not self.sockets.is_encrypted or is_loopback(self.node.own_announcement.host)

    def change_address(self, host: str) -> None:
        """Change the address at which other members reach this one."""
        effects = self.node.change_address(host, self._clock())
        self._is_loopback_only = self._requires_loopback()
        self.execute_effects(effects)

    @property
    def address(self) -> Address:
        return self.sockets.address

    @property
    def drops(self) -> Counter[str]:
        """Counts of dropped packets and streams by reason, including the kernel's current count."""
        if not self._closed and (overflowed := self.sockets.count_overflows()):
            self._drops["queue full"] = overflowed
        return self._drops

    # --- Lifecycle

    async def start(self) -> None:
        loop = asyncio.get_running_loop()
        self._server = await asyncio.start_server(
            self._accept, sock=self.sockets.tcp_socket, limit=RING_FRAME_MAX, backlog=RING_BACKLOG
        )
        loop.add_reader(self.sockets.udp_socket, self._read_datagrams)
        self.execute_effects(self.node.start(self._clock()))

    async def close(self) -> None:
        """Close the sockets and streams and cancel the timers.

        Call the node's `depart()` first. This method is idempotent.
        """
        if self._closed:
            return
        self._drops = self.drops
        self._closed = True
        for timer in (self._timer, self._resume_timer):
            if timer is not None:
                timer.cancel()
        asyncio.get_running_loop().remove_reader(self.sockets.udp_socket)
        if self._server is not None:
            await stop_listening(self._server)
        for task in self._tasks:
            task.cancel()
        if self._tasks:
            await asyncio.wait(self._tasks, timeout=RING_CONNECT_S)
        # A task that is cancelled before it starts does not close its stream.
        for writer in self._streams.values():
            writer.transport.abort()
        self.sockets.close()

    # --- Effects

    def execute_effects(self, effects: Sequence[Effect]) -> None:
        """Execute the effects in order, and then set the timer for the node's deadline.

        Any further effects that they trigger are executed as well.
        """
        self._pending_effects.extend(effects)
        if self._is_executing:
            return
        self._is_executing = True
        try:
            while self._pending_effects:
                self._execute_effect(self._pending_effects.popleft())
        finally:
            self._is_executing = False
            self._schedule_tick()

    def _execute_effect(self, effect: Effect) -> None:
        match effect:
            case SendDatagram(to, data):
                self._send(to, data)
            case OpenStream(stream, to):
                self._connecting[stream] = self._spawn(self._connect(stream, to))
            case WriteFrame(stream, data):
                self._write(stream, data)
            case CloseStream(stream):
                if (writer := self._streams.pop(stream, None)) is not None:
                    writer.close()
                elif (connect_task := self._connecting.pop(stream, None)) is not None:
                    connect_task.cancel()
            case _:
                if isinstance(effect, MemberChanged):
                    self._refresh_interval_s = min(ADDRESS_REFRESH_S)
                self._on_effect(effect)

    def _send(self, to: Address, data: bytes) -> None:
        if self._is_loopback_only and not is_loopback(to[0]):
            self._drops["send beyond loopback"] += 1
            return
        try:
            self.sockets.udp_socket.sendto(data, self.sockets.to_socket_address(to))
        except OSError as error:
            # The cause may be a missing route, a firewall or a full queue. The protocol tolerates
            # packet loss.
            self._drops[f"send {errno.errorcode.get(error.errno or 0, 'error')}"] += 1

    def _schedule_tick(self) -> None:
        if self._closed:
            return
        now = self._clock()
        deadline = min(self.node.deadline(), now + MAX_TIMER_S)
        if self._timer is not None:
            if deadline - EARLY_TIMER_TOLERANCE_S <= self._timer_at <= deadline:
                return  # At worst, the existing timer fires slightly early and is rescheduled.
            self._timer.cancel()
        self._wake_at(deadline, now)

    def _wake_at(self, at: float, now: float) -> None:
        self._timer_at = at
        self._timer = asyncio.get_running_loop().call_later(max(0.0, at - now), self._tick)

    def _tick(self) -> None:
        now = self._clock()
        # This timer is only a fallback in case `tick()` raises. It is cancelled below otherwise.
        self._wake_at(now + TICK_RETRY_S, now)
        effects = self.node.tick(now) if now >= self.node.deadline() else []
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        self.execute_effects(effects)

    # --- Datagrams

    def _read_datagrams(self) -> None:
        now = self._clock()
        self._refresh_member_addresses(now)
        dropped = handled = 0
        while handled < MAX_HANDLED_PER_WAKEUP and handled + dropped < MAX_READ_PER_WAKEUP:
            try:
                # The extra byte lets the node recognize a datagram that is too long.
                data, source = self.sockets.udp_socket.recvfrom(DATAGRAM_MAX + 1)
            except BlockingIOError, InterruptedError:
                break
            except OSError as error:  # This is an ICMP error for a packet that was sent earlier.
                self._drops[f"receive {errno.errorcode.get(error.errno or 0, 'error')}"] += 1
                handled += 1
                continue
            address = normalize_address(source)
            if self._is_admitted(address, now):
                handled += 1
                self.execute_effects(self.node.receive(data, address, self._clock()))
            else:
                dropped += 1
        if dropped and not self._closed:
            asyncio.get_running_loop().remove_reader(self.sockets.udp_socket)
            self._resume_timer = asyncio.get_running_loop().call_later(
                READ_PAUSE_S, self._resume_reading
            )

    def _is_admitted(self, source: Address, now: float) -> bool:
        if self._is_loopback_only and not is_loopback(source[0]):
            if self.sockets.is_encrypted:
                self._drops["packets from elsewhere"] += 1
            else:
                self._drops["plain text from elsewhere"] += 1
            return False
        if not self._budget.take(source, self._member_addresses, now):
            self._drops["budget"] += 1
            return False
        return True

    def _resume_reading(self) -> None:
        self._resume_timer = None
        asyncio.get_running_loop().add_reader(self.sockets.udp_socket, self._read_datagrams)

    def _refresh_member_addresses(self, now: float) -> None:
        if now - self._refreshed_at > self._refresh_interval_s:
            self._refreshed_at = now
            self._refresh_interval_s = max(ADDRESS_REFRESH_S)
            self._member_addresses = frozenset(member.address for member in self.node.members)
            self._member_hosts = frozenset(host for host, _ in self._member_addresses)

    # --- Streams

    def _spawn(self, work: Coroutine[None, None, None]) -> asyncio.Task[None]:
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def _connect(self, stream: int, to: Address) -> None:
        try:
            if self._is_loopback_only and not is_loopback(to[0]):
                raise ConnectionRefusedError
            async with asyncio.timeout(RING_CONNECT_S):
                reader, writer = await asyncio.open_connection(*to, limit=RING_FRAME_MAX)
        except (OSError, TimeoutError) as error:
            self._drops[f"connect {type(error).__name__}"] += 1
            if self._connecting.pop(stream, None) is not None:
                self.execute_effects(self.node.on_stream_closed(stream, self._clock()))
            return
        del self._connecting[stream]
        self._streams[stream] = writer
        self.execute_effects(self.node.on_stream_opened(stream, self._clock()))
        await self._read_frames(stream, reader, writer, RING_STREAM_IDLE_TIMEOUT_S)

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Accept an incoming stream and start a task that reads it.

        The driver creates the task itself, because a task created by asyncio's server would print a
        traceback when it is cancelled at shutdown.
        """
        peer_address = normalize_address(writer.get_extra_info("peername") or ("", 0))
        now = self._clock()
        self._refresh_member_addresses(now)
        peer_host, _ = peer_address
        is_member_host = peer_host in self._member_hosts
        if (
            self._closed
            or (self._is_loopback_only and not is_loopback(peer_host))
            or not self._stream_slots.take(peer_host, now, known=is_member_host)
        ):
            self._drops["stream refused"] += 1
            writer.transport.abort()
            return
        stream, effects = self.node.accept_stream(peer_address, now)
        if stream < 0:  # The node has refused the stream.
            self._drops["stream refused"] += 1
            self._stream_slots.release(peer_host, known=is_member_host)
            writer.transport.abort()
        else:
            self._streams[stream] = writer
            read_task = self._spawn(
                self._read_frames(stream, reader, writer, FIRST_FRAME_TIMEOUT_S, peer_address)
            )
            read_task.add_done_callback(
                lambda _: self._stream_slots.release(peer_host, known=is_member_host)
            )
        self.execute_effects(effects)

    def _hand_over(
        self,
        stream: int,
        data: bytes,
        peer_address: Address,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
    ) -> bool:
        """Offer a stream's first frame to the stream handler, and return whether it took over.

        If it did, the stream no longer belongs to the node or occupies a connection slot meant for
        members.
        """
        handler = self._stream_handler(data, peer_address, reader, writer)
        if handler is None:
            return False
        del self._streams[stream]
        _ = self._spawn(handler)
        self.execute_effects(self.node.on_stream_closed(stream, self._clock()))
        return True

    async def _read_frames(
        self,
        stream: int,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        first_timeout_s: float,
        peer_address: Address | None = None,
    ) -> None:
        """Read frames until either side closes the stream.

        `peer_address` is the peer's address if the stream is incoming.
        """
        try:
            timeout_s = first_timeout_s
            while stream in self._streams:
                async with asyncio.timeout(timeout_s):
                    (size,) = LENGTH_PREFIX.unpack(await reader.readexactly(LENGTH_PREFIX.size))
                    if size > RING_FRAME_MAX + OVERHEAD:
                        self._drops["frame too long"] += 1
                        break
                    data = await reader.readexactly(size)
                if peer_address is not None and self._hand_over(
                    stream, data, peer_address, reader, writer
                ):
                    return
                peer_address = None  # Only the first frame can cause a handover.
                timeout_s = RING_STREAM_IDLE_TIMEOUT_S
                self.execute_effects(self.node.receive_frame(stream, data, self._clock()))
        except OSError, EOFError, TimeoutError:
            pass  # The peer disconnected or timed out. The node is notified below.
        finally:
            if self._streams.pop(stream, None) is not None:
                writer.transport.abort()
                if not self._closed:
                    self.execute_effects(self.node.on_stream_closed(stream, self._clock()))
        # If the stream was closed locally, wait for pending data to be flushed.
        with suppress(OSError, TimeoutError):
            async with asyncio.timeout(RING_STREAM_IDLE_TIMEOUT_S):
                await writer.wait_closed()
        writer.transport.abort()

    def _write(self, stream: int, data: bytes) -> None:
        writer = self._streams.get(stream)
        if writer is None or writer.is_closing():
            return
        if writer.transport.get_write_buffer_size() > WRITE_BUFFER_MAX:
            self._drops["slow reader"] += 1
            writer.transport.abort()
            return
        writer.write(LENGTH_PREFIX.pack(len(data)) + data)
