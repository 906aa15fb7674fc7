"""A simulated network with unreliable datagrams (UDP) and reliable streams (TCP).

Whether a datagram is lost, duplicated, delayed or reordered is decided when it is sent. A stream
delivers complete frames in order. A lost frame is retransmitted after RETRY_S, and the stream is
closed after GIVE_UP_S without progress, as with TCP's user timeout.

A host that is not `listening` refuses connections immediately, and a powered-off (`silent`) host
does not respond. Traffic can be cut in one direction (`blocked`), between partitions (`sides`), or
to and from single hosts (`isolated`). The network never inspects payloads.
"""

from __future__ import annotations

from collections import deque
from heapq import heappush
from typing import Any, Final, Protocol

from supervisor.gossip.messages import Address
from tests.support.sim.world import World

# The range of one-way latency in a data center. It matches earlier simulations, so that results are
# comparable.
DELAY_S: Final = (0.0005, 0.0015)
RETRY_S: Final = 0.2  # TCP's smallest retransmission timeout on Linux
# The timeout of a stalled stream. It exceeds the gossip protocol's own timeout, so that the
# protocol's timeout gets tested.
GIVE_UP_S: Final = 15.0
CONNECT_S: Final = 3.0  # The connect timeout, which allows for two SYNs.


class Host(Protocol):
    """A receiver of datagrams and streams. Each host assigns its own numbers to its streams."""

    @property
    def address(self) -> Address: ...
    @property
    def silent(self) -> bool: ...
    @property
    def listening(self) -> bool: ...
    def receive(self, data: Any, source: Address, /) -> None: ...
    def accept(self, stream: Stream, /) -> None: ...
    def opened(self, number: int, /) -> None: ...
    def frame(self, number: int, data: bytes, /) -> None: ...
    def closed(self, number: int, /) -> None: ...


class StreamEnd:
    """One end of a stream.

    `host` is None once this end is closed, and `number` is the host's ID for the stream. `queue`
    holds the frames to send, where None marks the end of the stream.
    """

    __slots__ = ("address", "host", "last_arrival_at", "number", "queue", "stalled_since")

    def __init__(self, address: Address) -> None:
        self.address = address
        self.host: Host | None = None
        self.number = -1
        self.queue: deque[bytes | None] = deque()
        self.last_arrival_at = 0.0  # The next frame must arrive later.
        self.stalled_since = -1.0  # When retransmission began, or -1 if there is none.


Stream = tuple[StreamEnd, StreamEnd]  # The client's end and the server's end.


class Network:
    """The registered hosts and the current network faults."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.hosts: dict[Address, Host] = {}
        self.delay_s = DELAY_S
        self.loss = 0.0
        self.duplication = 0.0
        self.reorder = 0.0  # The probability that a datagram is delayed by up to `reorder_s`.
        self.reorder_s = 0.5
        self.blocked: set[tuple[Address, Address]] = set()
        self.sides: dict[Address, int] = {}
        self.isolated: set[Address] = set()
        self.sent = 0
        self.lost = 0

    def heal(self) -> None:
        """Remove all network faults."""
        self.loss = self.duplication = self.reorder = 0.0
        self.delay_s = DELAY_S
        self.blocked.clear()
        self.sides.clear()
        self.isolated.clear()

    def cut(self, source: Address, to: Address) -> bool:
        """Return whether traffic from `source` to `to` is blocked."""
        if (source, to) in self.blocked or source in self.isolated or to in self.isolated:
            return True
        sides = self.sides
        return bool(sides) and source in sides and to in sides and sides[source] != sides[to]

    def delay(self) -> float:
        low, high = self.delay_s
        return low + (high - low) * self.world.rng.random()

    def send(self, source: Address, to: Address, data: Any) -> None:
        """Send one datagram."""
        self.sent += 1
        host = self.hosts.get(to)
        world = self.world
        if (
            host is None
            or self.blocked
            or self.sides
            or self.isolated
            or self.loss
            or self.duplication
            or self.reorder
        ):
            self._send_with_faults(host, source, to, data)
            return
        low, high = self.delay_s
        # This inlines `World.at`, whose call would cost a fifth of an idle ring's run time.
        world.sequence = sequence = world.sequence + 1
        heappush(
            world.heap,
            (
                world.now + low + (high - low) * world.rng.random(),
                sequence,
                host.receive,
                (data, source),
            ),
        )

    def _send_with_faults(self, host: Host | None, source: Address, to: Address, data: Any) -> None:
        random = self.world.rng.random
        if host is None or self.cut(source, to) or (self.loss and random() < self.loss):
            self.lost += 1
            return
        copies = 2 if self.duplication and random() < self.duplication else 1
        for _ in range(copies):
            extra_delay_s = (
                self.reorder_s * random() if self.reorder and random() < self.reorder else 0.0
            )
            self.world.after(self.delay() + extra_delay_s, host.receive, data, source)

    # --- Streams

    def connect(self, host: Host, number: int, to: Address) -> Stream:
        """Start to open a stream, and later call `host.opened` or `host.closed` with `number`."""
        near, far = StreamEnd(host.address), StreamEnd(to)
        near.host, near.number = host, number
        self._dial((near, far), self.world.now + CONNECT_S)
        return near, far

    def _dial(self, stream: Stream, deadline: float) -> None:
        near, far = stream
        if near.host is None:
            return  # The client has closed the stream.
        server = self.hosts.get(far.address)
        if server is None or server.silent or self._is_segment_lost(near.address, far.address):
            if self.world.now >= deadline:
                self._drop(near)
            else:
                self.world.after(1.0, self._dial, stream, deadline)
        elif not server.listening:
            self.world.after(2 * self.delay(), self._drop, near)
        else:
            self.world.after(self.delay(), server.accept, stream)

    def accepted(self, stream: Stream, host: Host, number: int) -> None:
        """Complete a connection that `host` has accepted and assigned the ID `number`."""
        near, far = stream
        far.host, far.number = host, number
        if near.host is None:
            self.world.after(self.delay(), self._drop, far)
        else:
            self.world.after(self.delay(), self._opened, near)

    def _opened(self, end: StreamEnd) -> None:
        if end.host is not None:
            end.host.opened(end.number)

    def refused(self, stream: Stream) -> None:
        """Notify the client that its connection was refused."""
        self.world.after(self.delay(), self._drop, stream[0])

    def write(self, near: StreamEnd, far: StreamEnd, data: bytes | None) -> None:
        """Queue a frame from `near` to `far`. None closes the stream."""
        near.queue.append(data)
        if near.stalled_since < 0:
            self._flush(near, far)

    def _flush(self, near: StreamEnd, far: StreamEnd) -> None:
        """Send the queue of `near` until a frame is lost."""
        world = self.world
        while near.queue:
            if self._is_segment_lost(near.address, far.address) or (
                far.host is not None and far.host.silent
            ):
                near.stalled_since = world.now if near.stalled_since < 0 else near.stalled_since
                if world.now - near.stalled_since > GIVE_UP_S:
                    near.queue.clear()
                    self._drop(near)
                    self._drop(far)
                else:
                    world.after(RETRY_S, self._flush, near, far)
                return
            near.stalled_since = -1.0
            data = near.queue.popleft()
            near.last_arrival_at = max(near.last_arrival_at + 1e-6, world.now + self.delay())
            if data is None:
                world.at(near.last_arrival_at, self._drop, far)
            else:
                world.at(near.last_arrival_at, self._deliver_frame, far, data)
        near.stalled_since = -1.0

    def _is_segment_lost(self, sender: Address, receiver: Address) -> bool:
        """Decide whether a segment or its acknowledgement is lost."""
        return (
            self.cut(sender, receiver)
            or self.cut(receiver, sender)
            or (self.loss > 0 and self.world.rng.random() < self.loss)
        )

    def _deliver_frame(self, end: StreamEnd, data: bytes) -> None:
        if end.host is not None:
            end.host.frame(end.number, data)

    def close(self, near: StreamEnd, far: StreamEnd) -> None:
        """Close the end `near`, and notify the other end after all queued frames."""
        near.host = None
        self.write(near, far, None)

    def _drop(self, end: StreamEnd) -> None:
        host, end.host = end.host, None
        if host is not None:
            host.closed(end.number)
