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
from supervisor.features.gateway.server import Gateway
from tests.support.gateway.fake_host import FakeHost, fake_host

LOOPBACK = ("127.0.0.1", 0)
WEB = "t/web/1.0/20260101000000"
SECRET = "hunter2-the-secret"


@asynccontextmanager
async def serve_gateway(
    path: Path, token: str = "", tls: TlsFiles | None = None
) -> AsyncIterator[tuple[FakeHost, Gateway]]:
    """Start a gateway on a fake host and yield both."""
    async with fake_host(path) as host:
        gateway = Gateway(host.host, LOOPBACK, token, tls)
        await gateway.start()
        try:
            yield host, gateway
        finally:
            await gateway.close()


def url(gateway: Gateway, path: str, scheme: str = "http") -> str:
    return f"{scheme}://127.0.0.1:{gateway.address[1]}{path}"


async def get(gateway: Gateway, path: str, **options: Any) -> tuple[int, Any]:
    """Send a GET request and return the status and the JSON body."""
    async with (
        aiohttp.ClientSession() as session,
        session.get(url(gateway, path), **options) as response,
    ):
        assert response.headers["Server"] == "stead"
        return response.status, await response.json(content_type=None)


async def send_raw(gateway: Gateway, data: bytes) -> bytes:
    """Send raw bytes and return the complete raw response."""
    reader, writer = await asyncio.open_connection(*gateway.address)
    writer.write(data)
    response = await reader.read()
    writer.close()
    return response


async def scrape_metrics(gateway: Gateway) -> list[Any]:
    """Scrape `/metrics` and return all samples."""
    async with (
        aiohttp.ClientSession() as session,
        session.get(url(gateway, "/metrics")) as response,
    ):
        assert response.headers["Content-Type"].startswith("text/plain; version=0.0.4")
        return [
            metric
            for family in text_string_to_metric_families(await response.text())
            for metric in family.samples
        ]


async def read_metric(gateway: Gateway, name: str, **labels: str) -> float:
    """Return the value of the only metric with this name and these labels."""
    (value,) = [
        metric.value
        for metric in await scrape_metrics(gateway)
        if metric.name == name and labels.items() <= metric.labels.items()
    ]
    assert isinstance(value, float)
    return value
