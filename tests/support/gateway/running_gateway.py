"""A running HTTP gateway with sample data, and helpers that send requests to it."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import aiohttp
from prometheus_client.parser import text_string_to_metric_families

from steadlib.server.tls import TlsFiles
from supervisor.api.gateway.server import Gateway
from tests.support.gateway.fake_host import FakeHost, fake_host

LOOPBACK = ("127.0.0.1", 0)
WEB = "t/web/1.0/20260101000000"
SECRET = "hunter2-the-secret"


@asynccontextmanager
async def served(
    path: Path, token: str = "", tls: TlsFiles | None = None
) -> AsyncIterator[tuple[FakeHost, Gateway]]:
    async with fake_host(path) as found:
        made = Gateway(found.host, LOOPBACK, token, tls)
        await made.start()
        try:
            yield found, made
        finally:
            await made.close()


def url(made: Gateway, path: str, scheme: str = "http") -> str:
    return f"{scheme}://127.0.0.1:{made.address[1]}{path}"


async def get(made: Gateway, path: str, **options: Any) -> tuple[int, Any]:
    async with (
        aiohttp.ClientSession() as session,
        session.get(url(made, path), **options) as response,
    ):
        assert response.headers["Server"] == "stead"
        return response.status, await response.json(content_type=None)


async def raw(made: Gateway, data: bytes) -> bytes:
    """The whole answer to these bytes, with nothing sent after them."""
    reader, writer = await asyncio.open_connection(*made.address)
    writer.write(data)
    answer = await reader.read()
    writer.close()
    return answer


async def scraped(made: Gateway) -> list[Any]:
    async with aiohttp.ClientSession() as session, session.get(url(made, "/metrics")) as response:
        assert response.headers["Content-Type"].startswith("text/plain; version=0.0.4")
        return [
            found
            for family in text_string_to_metric_families(await response.text())
            for found in family.samples
        ]


async def sample(made: Gateway, name: str, **labels: str) -> float:
    (found,) = [
        each.value
        for each in await scraped(made)
        if each.name == name and labels.items() <= each.labels.items()
    ]
    assert isinstance(found, float)
    return found
