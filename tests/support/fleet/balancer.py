"""Send HTTP traffic through a small load balancer to detect downtime during rollouts.

The balancer gets its backends from the census (the list of a service group's members that a
supervisor serves over HTTP) or from a function that returns ports. The balancer and its client run
in a background thread.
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

REFRESH_INTERVAL_S = 0.05
SAMPLE_INTERVAL_S = 0.05
RESPONSE_TIMEOUT_S = 5.0


@dataclass(slots=True)
class Report:
    """The results of a traffic run.

    `lost` counts broken connections per backend port, and `releases` counts responses per release
    number. `unavailable_samples` records periodically how many members were out of rotation.
    """

    succeeded: int = 0
    failed: list[str] = field(default_factory=list)
    lost: dict[int, int] = field(default_factory=dict)
    releases: dict[int, int] = field(default_factory=dict)
    unavailable_samples: list[int] = field(default_factory=list)

    @property
    def max_unavailable(self) -> int:
        return max(self.unavailable_samples, default=0)


async def get(host: str, port: int, path: str) -> bytes:
    """Send a GET request on a new connection. Raise OSError unless the status is 200."""
    async with asyncio.timeout(RESPONSE_TIMEOUT_S):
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
    """A context manager that sends `rate` requests per second. `report` is complete on exit."""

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
        self._request_count = 0
        self._stop = threading.Event()
        self._thread = threading.Thread(target=lambda: asyncio.run(self._main()), daemon=True)
        self._port = 0
        self._all_serving = asyncio.Event()  # Traffic starts when this is set.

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
            workers = [
                tasks.create_task(self._refresh_backends()),
                tasks.create_task(self._sample_availability()),
                tasks.create_task(self._send_requests(tasks)),
            ]
            await asyncio.to_thread(self._stop.wait)
            for worker in workers:
                worker.cancel()
        await stop_listening(server)

    async def _refresh_backends(self) -> None:
        while True:
            ports = (
                await self._fetch_serving_ports()
                if self._ports is None
                else await asyncio.to_thread(self._ports)
            )
            if ports is not None:
                self.backends = ports
            if len(self.backends) >= self.members:
                self._all_serving.set()
            await asyncio.sleep(REFRESH_INTERVAL_S)

    async def _fetch_serving_ports(self) -> list[int] | None:
        """Return the serving ports from the first gateway that responds, or None if none does."""
        for gateway in list(self.gateways):
            try:
                census: Any = json.loads(await get("127.0.0.1", gateway, "/v1/census"))
            except OSError, ValueError:
                self.gateways.append(self.gateways.pop(0))
                continue
            members = census["groups"].get(self.group, {"members": []})["members"]
            return [member["exports"]["port"] for member in members if member["serving"]]
        return None

    async def _sample_availability(self) -> None:
        await self._all_serving.wait()
        while True:
            self.report.unavailable_samples.append(self.members - len(self.backends))
            await asyncio.sleep(SAMPLE_INTERVAL_S)

    async def _proxy(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Forward one request to the next backend, without retries."""
        backend = 0
        try:
            await reader.readuntil(b"\r\n\r\n")
            self._request_count += 1
            backend = self.backends[self._request_count % len(self.backends)]
            body = await get("127.0.0.1", backend, "/")
            writer.write(b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n" + body)
        except (OSError, ZeroDivisionError, asyncio.IncompleteReadError) as error:
            if not isinstance(error, TimeoutError):  # A timeout only indicates a busy machine.
                self.report.lost[backend] = self.report.lost.get(backend, 0) + 1
            writer.write(
                (
                    f"HTTP/1.1 502 Bad\r\nConnection: close\r\n\r\n{type(error).__name__} {error}"
                ).encode()
            )
        finally:
            writer.close()

    async def _send_requests(self, tasks: asyncio.TaskGroup) -> None:
        await self._all_serving.wait()
        next_request_at = asyncio.get_running_loop().time()
        while True:
            tasks.create_task(self._send_request())
            next_request_at += 1 / self.rate
            await asyncio.sleep(max(0.0, next_request_at - asyncio.get_running_loop().time()))

    async def _send_request(self) -> None:
        try:
            body = await get("127.0.0.1", self._port, "/")
            number = json.loads(body)["release"]
        except (OSError, ValueError) as error:
            self.report.failed.append(f"{time.monotonic():.2f} {type(error).__name__} {error}")
        else:
            self.report.succeeded += 1
            self.report.releases[number] = self.report.releases.get(number, 0) + 1
