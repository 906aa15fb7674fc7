"""Clients of a web application: requests on new and on kept connections, long uploads, and a WebSocket.

Every other request is a POST, which a web server must not repeat. A kept connection that is closed before the answer begins is asked again
on a new one, as browsers do; such repetitions are counted.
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
HEAD = f"{{}} HTTP/1.1\r\nHost: {DOMAIN}\r\n{{}}\r\n"
REQUESTS = (HEAD.format("GET /", "").encode(), HEAD.format("POST /", "Content-Length: 2\r\n").encode() + b"{}")
CHAT = HEAD.format("GET /chat", "Connection: Upgrade\r\nUpgrade: websocket\r\n").encode()
KEPT = 10  # connections
UPLOADS = 3  # at a time
REPEATED = "repeated on a new connection"


class Load:
    """Requests at a steady rate, from a thread. `times`: of each answer. `connects_s`: of each WebSocket, until it was open."""

    def __init__(self, port: int, rate: float, upload_s: float) -> None:
        self._port, self._rate, self._upload_s, self._over = port, rate, upload_s, threading.Event()
        self.results, self.times, self.connects_s = Counter[str](), list[float](), list[float]()

    @property
    def failed(self) -> dict[str, int]:
        return {name: count for name, count in self.results.items() if not name.endswith((": 200", ": 101", REPEATED))}

    @contextmanager
    def running(self) -> Iterator[None]:
        thread = threading.Thread(target=asyncio.run, args=[self._run()])
        thread.start()
        try:
            yield
        finally:
            self._over.set()
            thread.join()

    async def _run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            for _ in range(KEPT):
                tasks.create_task(self._keep())
            for number in range(UPLOADS):
                tasks.create_task(self._uploads(self._upload_s * number / UPLOADS))
            chats, due, requests = tasks.create_task(self._chats()), time.monotonic(), itertools.cycle(REQUESTS)
            while not self._over.is_set():
                tasks.create_task(self._count("new connection", self._once(next(requests)), self.times))
                due += 2 / self._rate  # the other half is sent on kept connections
                await asyncio.sleep(max(0.0, due - time.monotonic()))
            chats.cancel()
        await asyncio.sleep(0)  # connections are closed in the next turn

    async def _count(self, kind: str, work: Awaitable[str], times: list[float]) -> None:
        began = time.monotonic()
        try:
            async with asyncio.timeout(60 + self._upload_s):
                answer = await work
        except (OSError, EOFError, TimeoutError) as error:
            answer = type(error).__name__
        self.results[f"{kind}: {answer}"] += 1
        times.append(time.monotonic() - began)

    async def _connect(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        return await asyncio.open_connection("127.0.0.1", self._port)

    async def _once(self, request: bytes) -> str:
        reader, writer = await self._connect()
        with closing(writer):
            writer.write(request)
            return (await answer_of(reader))[0]

    async def _keep(self) -> None:
        kept, requests, due = list[tuple[asyncio.StreamReader, asyncio.StreamWriter]](), itertools.cycle(REQUESTS), time.monotonic()

        async def ask(request: bytes) -> str:
            is_new = not kept
            reader, writer = kept.pop() if kept else await self._connect()
            try:
                writer.write(request)
                status, stays = await answer_of(reader)
            except (OSError, EOFError):
                writer.close()
                if is_new:
                    raise
                self.results[REPEATED] += 1
                return await ask(request)
            if stays:
                kept.append((reader, writer))
            else:
                writer.close()
            return status

        while not self._over.is_set():
            await self._count("kept connection", ask(next(requests)), self.times)
            due = max(due + 2 * KEPT / self._rate, time.monotonic() - 1)
            await asyncio.sleep(max(0.0, due - time.monotonic()))
        for _, writer in kept:
            writer.close()

    async def _uploads(self, after_s: float) -> None:
        async def send() -> str:
            reader, writer = await self._connect()
            with closing(writer):
                parts = 20
                writer.write(HEAD.format("POST /", f"Content-Length: {10_000 * parts}\r\n").encode())
                for _ in range(parts):
                    await asyncio.sleep(self._upload_s / parts)
                    writer.write(b"x" * 10_000)
                    await writer.drain()
                return (await answer_of(reader))[0]

        await asyncio.sleep(after_s)
        while not self._over.is_set():
            await self._count("upload", send(), [])

    async def _chats(self) -> None:
        """Each one is opened as soon as the last one is closed."""
        opened = list[tuple[asyncio.StreamReader, asyncio.StreamWriter]]()

        async def begin() -> str:
            opened.append(await self._connect())
            opened[0][1].write(CHAT)
            return (await opened[0][0].readuntil(b"\r\n\r\n")).split()[1].decode()

        while True:
            try:
                await self._count("WebSocket", begin(), self.connects_s)
                with suppress(OSError):
                    await (opened[0][0].read() if opened else asyncio.sleep(0.1))
            finally:
                if opened:
                    opened.pop()[1].close()


async def answer_of(reader: asyncio.StreamReader) -> tuple[str, bool]:
    """The status, and whether the connection stays open; EOFError when there is none."""
    head = (await reader.readuntil(b"\r\n\r\n")).lower()
    await reader.readexactly(int(head.partition(b"content-length:")[2].partition(b"\r")[0] or 0))
    return head.split()[1].decode(), b"connection: close" not in head
