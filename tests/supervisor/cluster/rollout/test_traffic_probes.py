"""Tests for the HTTP probes that check pages and error counters during a rollout."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from supervisor.cluster.rollout import traffic_probes
from supervisor.model.groups.web_table import WebTable
from supervisor.model.spec.error_counter import ErrorCounter

pytestmark = pytest.mark.asyncio
OK = "HTTP/1.1 200 OK\r\nConnection: close\r\n"


@asynccontextmanager
async def serve(*responses):
    """Send the responses in order, and yield the port."""
    remaining = iter(responses)

    async def respond(reader, writer):
        await reader.readuntil(b"\r\n\r\n")
        writer.write(next(remaining).encode())
        writer.close()

    async with await asyncio.start_server(respond, "127.0.0.1") as server:
        yield server.sockets[0].getsockname()[1]


@pytest.mark.parametrize(
    ("responses", "fails"),
    [
        ([f"{OK}\r\npage"], False),
        (["HTTP/1.1 404 No\r\n\r\n"], False),
        (["HTTP/1.1 400 No\r\n\r\n"], True),
        ([f"{OK}Content-Length: 99\r\n\r\npage"], True),
        (["HTTP/1.1 302 Go\r\nLocation: /login\r\n\r\n", "HTTP/1.1 500 No\r\n\r\n"], True),
        (["HTTP/1.1 302 Go\r\nLocation: https://other.test/\r\n\r\n"], False),
        (["HTTP/1.1 302 Go\r\nLocation: //id.test/\r\n\r\n", "HTTP/1.1 500 No\r\n\r\n"], True),
    ],
    ids=[
        "works",
        "missing",
        "rejects the domain",
        "truncated",
        "fails after a redirect",
        "leaves",
        "fails on its second domain",
    ],
)
async def test_a_page_fails_if_users_would_get_an_error(responses, fails):
    async with serve(*responses) as port:
        web = WebTable(domains=("shop.test", "id.test"), paths=("/",), port=port)
        assert bool(await traffic_probes.find_page_error(f"127.0.0.1:{port}", web, "/")) is fails


async def test_a_page_that_must_exist_fails_with_404():
    async with serve("HTTP/1.1 404 No\r\n\r\n") as port:
        web = WebTable(domains=("shop.test",), port=port)
        assert await traffic_probes.find_page_error(f"127.0.0.1:{port}", web, "/", must_exist=True)


@pytest.mark.parametrize(
    ("first", "last", "result"),
    [
        ("n 2", "n 7", (5, True)),
        ("n 9", "n 3", (3, True)),
        ("", "n 4", (4, True)),
        ("m 1", "m 2", (0, False)),
    ],
    ids=["grows", "is reset", "appears", "is absent"],
)
async def test_the_increase_of_a_counter_is_measured(first, last, result):
    """Counter `n` is scraped twice. `result` is its increase and whether it was found."""
    async with serve(f"{OK}\r\n{first}\n", f"{OK}\r\n{last}\n") as port:
        increase = await traffic_probes.measure_increase(ErrorCounter.parse(f"n@{port}", ""), 0)
    assert (increase.errors, increase.has_samples) == result
