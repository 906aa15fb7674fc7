"""Connect a supervisor's real gossip driver and asyncio streams to the simulated network."""

from __future__ import annotations

import asyncio
import socket
from collections import deque
from collections.abc import Callable
from itertools import count
from typing import Any, Final, cast

from supervisor.gossip.messages import Address
from supervisor.gossip.wire.sockets import Sockets
from tests.support.sim.fleet.loop import ProcessLoop
from tests.support.sim.network import Network, Stream, StreamEnd

EPHEMERAL_PORT: Final = 40000  # The source port that an accepted connection reports.


class StreamTransport(asyncio.Transport):
    """One end of a simulated TCP connection."""

    def __init__(self, loop: NetworkLoop, near: StreamEnd, far: StreamEnd) -> None:
        super().__init__({"peername": (far.address[0], EPHEMERAL_PORT)})
        self._loop, self._near, self._far = loop, near, far
        self._is_closing = False
        self.protocol: Any = None
        self.connected: asyncio.Future[bool] = loop.create_future()

    def write(self, data: Any) -> None:
        if not self._is_closing:
            self._loop.network.write(self._near, self._far, bytes(data))

    def close(self) -> None:
        if not self._is_closing:
            self._loop.network.close(self._near, self._far)
            self.lose_connection()

    def abort(self) -> None:
        self.close()

    def lose_connection(self) -> None:
        self._is_closing = True
        del self._loop.transports[self._near.number]
        if self.protocol is not None:
            self._loop.call_soon(self.protocol.connection_lost, None)
        elif not self.connected.done():
            self.connected.set_result(False)

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Do nothing, because writes are not buffered."""

    def is_closing(self) -> bool:
        return self._is_closing

    def get_write_buffer_size(self) -> int:
        return sum(len(data) for data in self._near.queue if data)

    def pause_reading(self) -> None: ...
    def resume_reading(self) -> None: ...


class NetworkLoop(ProcessLoop):
    """The event loop of a process that listens on one address of the simulated network.

    It implements the network's `Host` interface.
    """

    def __init__(
        self,
        network: Network,
        address: Address,
        uptime_s: float,
        get_disk_delay: Callable[[], float],
    ) -> None:
        super().__init__(network.world, uptime_s, get_disk_delay)
        self.network, self.address = network, address
        self.silent = False  # Whether the machine is powered off.
        self.transports: dict[int, StreamTransport] = {}
        self._stream_numbers = count()
        self._datagrams: deque[tuple[bytes, Address]] = deque()
        self._read_datagrams: Callable[[], object] | None = None
        self._create_protocol: Callable[[], Any] | None = None
        network.hosts[address] = self

    def kill(self) -> None:
        """Stop the process. The kernel closes its connections unless the machine is `silent`."""
        super().kill()
        self._create_protocol = self._read_datagrams = None
        if not self.silent:
            for transport in list(self.transports.values()):
                transport.close()

    # --- The supervisor's side

    def open_sockets(self, *, is_encrypted: bool) -> Sockets:
        udp_socket = cast(socket.socket, DatagramSocket(self))
        return Sockets(udp_socket, udp_socket, self.address, is_encrypted)

    def take_datagram(self) -> tuple[bytes, Address]:
        if not self._datagrams:
            raise BlockingIOError
        return self._datagrams.popleft()

    def add_reader(self, _: Any, callback: Callable[[], object]) -> None:  # type: ignore[override]
        self._read_datagrams = callback
        self.call_soon(callback)

    def remove_reader(self, _: Any) -> bool:
        self._read_datagrams = None
        return True

    async def create_server(self, protocol_factory: Any, *_: Any, **__: Any) -> Any:
        self._create_protocol = protocol_factory
        return Listener(self)

    def stop_listening(self) -> None:
        self._create_protocol = None

    async def create_connection(  # type: ignore[override]
        self, protocol_factory: Any, host: str, port: int
    ) -> tuple[StreamTransport, Any]:
        number = next(self._stream_numbers)
        transport = StreamTransport(self, *self.network.connect(self, number, (host, port)))
        self.transports[number] = transport
        try:
            if not await transport.connected or transport.is_closing():
                raise ConnectionRefusedError
        except asyncio.CancelledError:
            transport.close()
            raise
        self._attach(transport, protocol_factory)
        return transport, transport.protocol

    def _attach(self, transport: StreamTransport, create_protocol: Callable[[], Any]) -> None:
        transport.protocol = create_protocol()
        transport.protocol.connection_made(transport)

    # --- The network's side

    @property
    def listening(self) -> bool:
        return self._create_protocol is not None

    def receive(self, data: bytes, source: Address) -> None:
        if self._read_datagrams is not None:
            self._datagrams.append((data, source))
            self.run_now(self._read_datagrams)

    def accept(self, stream: Stream) -> None:
        if self._create_protocol is None:
            self.network.refused(stream)
            return
        far, near = stream
        number = next(self._stream_numbers)
        self.transports[number] = StreamTransport(self, near, far)
        self.network.accepted(stream, self, number)
        self.run_now(self._attach, self.transports[number], self._create_protocol)

    def opened(self, number: int) -> None:
        connected = self.transports[number].connected
        if not connected.done():
            connected.set_result(True)

    def frame(self, number: int, data: bytes) -> None:
        transport = self.transports[number]  # A hung process has yet to attach its protocol.
        self.run_now(lambda: transport.protocol.data_received(data))

    def closed(self, number: int) -> None:
        self.transports[number].lose_connection()


class DatagramSocket:
    """The methods of a UDP socket that the gossip driver calls."""

    family = socket.AF_INET

    def __init__(self, loop: NetworkLoop) -> None:
        self._loop = loop

    def sendto(self, data: bytes, address: Address) -> None:
        self._loop.network.send(self._loop.address, address, data)

    def recvfrom(self, _: int) -> tuple[bytes, Address]:
        return self._loop.take_datagram()

    def getsockopt(self, *_: int) -> bytes:
        raise OSError("a simulated socket has no options")

    def close(self) -> None: ...


class Listener:
    """The attributes of an asyncio server that the gossip driver uses."""

    sockets = ()

    def __init__(self, loop: NetworkLoop) -> None:
        self.close = loop.stop_listening
