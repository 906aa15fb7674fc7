"""An HTTP load generator with new connections, keep-alive connections, uploads and a WebSocket.

Every second request is a POST, which a reverse proxy must not retry. If a keep-alive connection is
closed before the response begins, the client retries on a new connection, as browsers do. These
retries are counted separately.
"""

from __future__ import annotations

import asyncio
import itertools
import threading
import time
from collections import Counter
from collections.abc import Awaitable, Iterator
from contextlib import closing, contextmanager, suppress

DOMAIN = "shop.example.org"
REQUEST_HEAD = f"{{}} HTTP/1.1\r\nHost: {DOMAIN}\r\n{{}}\r\n"
REQUESTS = (
    REQUEST_HEAD.format("GET /", "").encode(),
    REQUEST_HEAD.format("POST /", "Content-Length: 2\r\n").encode() + b"{}",
)
WEBSOCKET_REQUEST = REQUEST_HEAD.format(
    "GET /chat", "Connection: Upgrade\r\nUpgrade: websocket\r\n"
).encode()
KEEP_ALIVE_CONNECTIONS = 10
CONCURRENT_UPLOADS = 3
RETRIED = "retried on a new connection"


class LoadGenerator:
    """A background thread that sends requests at a steady rate.

    `results` counts the outcomes under keys such as `upload: 200`. `times` holds the latency of
    each ordinary request, and `websocket_connect_times_s` holds the duration of each WebSocket
    handshake.
    """

    def __init__(self, port: int, rate: float, upload_s: float) -> None:
        self._port, self._rate, self._upload_s, self._stop_event = (
            port,
            rate,
            upload_s,
            threading.Event(),
        )
        self.results, self.latencies_s, self.websocket_connect_times_s = (
            Counter[str](),
            list[float](),
            list[float](),
        )

    @property
    def failed(self) -> dict[str, int]:
        """The counts of all outcomes other than a success or a retry."""
        return {
            name: count
            for name, count in self.results.items()
            if not name.endswith((": 200", ": 101", RETRIED))
        }

    @contextmanager
    def running(self) -> Iterator[None]:
        thread = threading.Thread(target=asyncio.run, args=[self._run()])
        thread.start()
        try:
            yield
        finally:
            self._stop_event.set()
            thread.join()

    async def _run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            for _ in range(KEEP_ALIVE_CONNECTIONS):
                tasks.create_task(self._run_keep_alive_client())
            for number in range(CONCURRENT_UPLOADS):
                tasks.create_task(
                    self._run_upload_client(self._upload_s * number / CONCURRENT_UPLOADS)
                )
            websocket_task, next_request_at, requests = (
                tasks.create_task(self._run_websocket_client()),
                time.monotonic(),
                itertools.cycle(REQUESTS),
            )
            while not self._stop_event.is_set():
                tasks.create_task(
                    self._record_request(
                        "new connection",
                        self._send_on_new_connection(next(requests)),
                        self.latencies_s,
                    )
                )
                next_request_at += 2 / self._rate  # The keep-alive clients send the other half.
                await asyncio.sleep(max(0.0, next_request_at - time.monotonic()))
            websocket_task.cancel()
        await asyncio.sleep(0)  # Connections close in the next iteration of the event loop.

    async def _record_request(self, kind: str, request: Awaitable[str], times: list[float]) -> None:
        """Await a request, count its status or error, and append its latency to `times`."""
        started_at = time.monotonic()
        try:
            async with asyncio.timeout(60 + self._upload_s):
                outcome = await request
        except (OSError, EOFError, TimeoutError) as error:
            outcome = type(error).__name__
        self.results[f"{kind}: {outcome}"] += 1
        times.append(time.monotonic() - started_at)

    async def _connect(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        return await asyncio.open_connection("127.0.0.1", self._port)

    async def _send_on_new_connection(self, request: bytes) -> str:
        reader, writer = await self._connect()
        with closing(writer):
            writer.write(request)
            return (await read_response(reader))[0]

    async def _run_keep_alive_client(self) -> None:
        idle_connections, requests, next_request_at = (
            list[tuple[asyncio.StreamReader, asyncio.StreamWriter]](),
            itertools.cycle(REQUESTS),
            time.monotonic(),
        )

        async def ask(request: bytes) -> str:
            is_new = not idle_connections
            reader, writer = idle_connections.pop() if idle_connections else await self._connect()
            try:
                writer.write(request)
                status, is_keep_alive = await read_response(reader)
            except OSError, EOFError:
                writer.close()
                if is_new:
                    raise
                self.results[RETRIED] += 1
                return await ask(request)
            if is_keep_alive:
                idle_connections.append((reader, writer))
            else:
                writer.close()
            return status

        while not self._stop_event.is_set():
            await self._record_request(
                "keep-alive connection", ask(next(requests)), self.latencies_s
            )
            # A client that falls behind catches up on at most one second of requests.
            next_request_at = max(
                next_request_at + 2 * KEEP_ALIVE_CONNECTIONS / self._rate, time.monotonic() - 1
            )
            await asyncio.sleep(max(0.0, next_request_at - time.monotonic()))
        for _, writer in idle_connections:
            writer.close()

    async def _run_upload_client(self, initial_delay_s: float) -> None:
        async def send() -> str:
            reader, writer = await self._connect()
            with closing(writer):
                chunk_count = 20
                writer.write(
                    REQUEST_HEAD.format(
                        "POST /", f"Content-Length: {10_000 * chunk_count}\r\n"
                    ).encode()
                )
                for _ in range(chunk_count):
                    await asyncio.sleep(self._upload_s / chunk_count)
                    writer.write(b"x" * 10_000)
                    await writer.drain()
                return (await read_response(reader))[0]

        await asyncio.sleep(initial_delay_s)
        while not self._stop_event.is_set():
            await self._record_request("upload", send(), [])

    async def _run_websocket_client(self) -> None:
        """Keep one WebSocket open, and reconnect as soon as it closes."""
        opened = list[tuple[asyncio.StreamReader, asyncio.StreamWriter]]()

        async def begin() -> str:
            opened.append(await self._connect())
            opened[0][1].write(WEBSOCKET_REQUEST)
            return (await opened[0][0].readuntil(b"\r\n\r\n")).split()[1].decode()

        while True:
            try:
                await self._record_request("WebSocket", begin(), self.websocket_connect_times_s)
                with suppress(OSError):
                    await (opened[0][0].read() if opened else asyncio.sleep(0.1))
            finally:
                if opened:
                    opened.pop()[1].close()


async def read_response(reader: asyncio.StreamReader) -> tuple[str, bool]:
    """Read a response and return its status and whether the connection stays open.

    Raise EOFError if the connection closes before the response is complete.
    """
    head = (await reader.readuntil(b"\r\n\r\n")).lower()
    await reader.readexactly(int(head.partition(b"content-length:")[2].partition(b"\r")[0] or 0))
    return head.split()[1].decode(), b"connection: close" not in head
