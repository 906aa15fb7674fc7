"""A small load balancer that follows a group's census through a supervisor's gateway, or a function
that returns ports; a client that keeps asking through it, and a count of who was away meanwhile.
All in one thread with its own loop, beside the test.
"""

from __future__ import annotations

import asyncio
import json
import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, Self

from steadlib.server.listening import stop_listening
from tests.support.waiting import until

FOLLOW_S = 0.05
SAMPLE_S = 0.05
ANSWER_S = 5.0


@dataclass(slots=True)
class Report:
    """What the client saw. `away`: at each sample, how many members were not sent anything. `lost`:
    by port, broken connections.
    """

    answered: int = 0
    failed: list[str] = field(default_factory=list)
    lost: dict[int, int] = field(default_factory=dict)
    releases: dict[int, int] = field(default_factory=dict)
    away: list[int] = field(default_factory=list)

    @property
    def most_away(self) -> int:
        return max(self.away, default=0)


async def get(host: str, port: int, path: str) -> bytes:
    """One request on a connection of its own; OSError when it is not answered with 200."""
    async with asyncio.timeout(ANSWER_S):
        reader, writer = await asyncio.open_connection(host, port)
        try:
            writer.write(
                f"GET {path} HTTP/1.1\r\nHost: {host}:{port}\r\nConnection: close\r\n\r\n".encode()
            )
            data = await reader.read()
        finally:
            writer.close()
    head, _, body = data.partition(b"\r\n\r\n")
    if not head.startswith(b"HTTP/1.1 200"):
        raise OSError(f"{port}: {head[:40]!r} {body[:200]!r}")
    return body


class Traffic:
    """Use it in a `with`: requests flow until the end; `report` is complete then."""

    def __init__(
        self,
        gateways: Sequence[int],
        *,
        group: str = "web.default",
        members: int,
        rate: float = 200.0,
        ports: Callable[[], list[int]] | None = None,
    ) -> None:
        self.gateways, self.group, self.members, self.rate = list(gateways), group, members, rate
        self.report = Report()
        self._ports = ports
        self.backends: list[int] = []
        self._turn = 0
        self._stop = threading.Event()
        self._thread = threading.Thread(target=lambda: asyncio.run(self._main()), daemon=True)
        self._port = 0
        self._all = asyncio.Event()  # everybody serves: it begins

    def __enter__(self) -> Self:
        self._thread.start()
        until(
            "all members serve",
            lambda: len(self.backends) >= self.members,
            retry_on=(),
            details=lambda: self.backends,
        )
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.join(timeout=30)

    async def _main(self) -> None:
        server = await asyncio.start_server(self._proxy, "127.0.0.1", 0, backlog=512)
        self._port = server.sockets[0].getsockname()[1]
        async with asyncio.TaskGroup() as tasks:
            works = [
                tasks.create_task(self._follow()),
                tasks.create_task(self._sample()),
                tasks.create_task(self._ask(tasks)),
            ]
            await asyncio.to_thread(self._stop.wait)
            for work in works:
                work.cancel()
        await stop_listening(server)

    async def _follow(self) -> None:
        while True:
            found = (
                await self._serving()
                if self._ports is None
                else await asyncio.to_thread(self._ports)
            )
            if found is not None:
                self.backends = found
            if len(self.backends) >= self.members:
                self._all.set()
            await asyncio.sleep(FOLLOW_S)

    async def _serving(self) -> list[int] | None:
        """The ports in the census; whoever answers first is believed. None: nobody does."""
        for gateway in list(self.gateways):
            try:
                census: Any = json.loads(await get("127.0.0.1", gateway, "/v1/census"))
            except (OSError, ValueError):
                self.gateways.append(self.gateways.pop(0))
                continue
            found = census["groups"].get(self.group, {"members": []})["members"]
            return [each["exports"]["port"] for each in found if each["serving"]]
        return None

    async def _sample(self) -> None:
        await self._all.wait()
        while True:
            self.report.away.append(self.members - len(self.backends))
            await asyncio.sleep(SAMPLE_S)

    async def _proxy(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """One request to one member; nothing is tried twice."""
        backend = 0
        try:
            await reader.readuntil(b"\r\n\r\n")
            self._turn += 1
            backend = self.backends[self._turn % len(self.backends)]
            body = await get("127.0.0.1", backend, "/")
            writer.write(b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n" + body)
        except (OSError, ZeroDivisionError, asyncio.IncompleteReadError) as error:
            if not isinstance(error, TimeoutError):  # of a busy machine
                self.report.lost[backend] = self.report.lost.get(backend, 0) + 1
            writer.write(
                (
                    f"HTTP/1.1 502 Bad\r\nConnection: close\r\n\r\n{type(error).__name__} {error}"
                ).encode()
            )
        finally:
            writer.close()

    async def _ask(self, tasks: asyncio.TaskGroup) -> None:
        await self._all.wait()
        following = asyncio.get_running_loop().time()
        while True:
            tasks.create_task(self._one())
            following += 1 / self.rate
            await asyncio.sleep(max(0.0, following - asyncio.get_running_loop().time()))

    async def _one(self) -> None:
        try:
            body = await get("127.0.0.1", self._port, "/")
            number = json.loads(body)["release"]
        except (OSError, ValueError) as error:
            self.report.failed.append(f"{time.monotonic():.2f} {type(error).__name__} {error}")
        else:
            self.report.answered += 1
            self.report.releases[number] = self.report.releases.get(number, 0) + 1
