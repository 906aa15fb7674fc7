"""How the depot's client connects, waits and tries again."""

from __future__ import annotations

import asyncio
import random
import socket
import threading
from collections.abc import AsyncIterator
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import pytest_asyncio

from depot.client.api import Depot
from depot.client.requests import ClientSettings
from depot.client.retry import Backoff
from depot.server import tokens
from hart.ident import Ident
from steadlib.errors import DeniedError, FormatError, LimitError, SteadError, UnavailableError
from steadlib.recovery import Recovery, classify_error
from tests.support.depot.artifacts import artifact
from tests.support.depot.running_depot import running_depot
from tests.support.depot.simulator import TARGET, Simulator, make_package
from tests.support.forward_proxy import forward_proxy

pytestmark = pytest.mark.asyncio
BRISK = ClientSettings(
    connect_s=2, read_s=0.3, request_s=2, upload_s=0.5, backoff=Backoff(tries=3, connect_tries=2)
)
APP = Ident.parse("acme/app")


@pytest_asyncio.fixture
async def simulator() -> AsyncIterator[Simulator]:
    async with Simulator() as made:
        yield made


class Waits:
    """A client's waits between tries: noted, not waited for."""

    def __init__(self) -> None:
        self.s: list[float] = []

    def client(self, url: str, **more: Any) -> Depot:
        async def sleep(wait_s: float) -> None:
            self.s.append(wait_s)

        return Depot(url, chance=random.Random(7), sleep=sleep, **{"pace": BRISK, **more})


async def test_the_depot_s_name_is_looked_up_beside_the_event_loop_s_threads(
    simulator: Simulator, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A supervisor asks many depots, and name servers that hang must not hold up its health checks
    and installations.
    """
    threads = []

    def system(host: str, *_: object, **__: object) -> list[Any]:
        threads.append((host, threading.current_thread().name))
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", ("127.0.0.1", 0))]

    monkeypatch.setattr(socket, "getaddrinfo", system)
    async with Waits().client(simulator.url.replace("127.0.0.1", "depot.example")) as depot:
        assert await depot.latest(APP, channel="stable", target=TARGET) is None
    assert threads == [("depot.example", "resolve depot.example")]


@pytest.mark.parametrize(
    ("code", "cause", "attempts"),
    [
        (socket.EAI_NONAME, "unknown host name", 1),
        (socket.EAI_AGAIN, "cannot resolve the host name: Temporary failure", 2),
    ],
)
async def test_a_name_that_is_wrong_differs_from_name_servers_that_are_away(
    monkeypatch: pytest.MonkeyPatch, code: int, cause: str, attempts: int
) -> None:
    """The first is the caller's mistake, the second is not, and worth another attempt."""

    def system(*_: object, **__: object) -> list[Any]:
        raise socket.gaierror(code, "Temporary failure in name resolution")

    monkeypatch.setattr(socket, "getaddrinfo", system)
    waits = Waits()
    async with waits.client("http://depot.example:1") as depot:
        with pytest.raises(UnavailableError, match=cause):
            await depot.latest(APP, channel="stable", target=TARGET)
    assert len(waits.s) == attempts - 1


@pytest.mark.parametrize("status", [429, 503])
async def test_a_depot_that_says_when_is_not_asked_before(
    simulator: Simulator, status: int
) -> None:
    """And a little later, by chance: a whole fleet was told the same."""
    simulator.channels["acme"] = set()
    simulator.faults.statuses, simulator.faults.headers = [status], {"Retry-After": "20"}
    waits = Waits()
    async with waits.client(simulator.url) as depot:
        assert (await depot.origin("acme")).name == "acme"
    assert [20 < wait_s < 21 for wait_s in waits.s] == [True]


async def test_what_was_refused_for_load_is_asked_again_also_where_twice_would_be_wrong(
    simulator: Simulator,
) -> None:
    """`Retry-After` says that nothing was done, so the origin can only be ours."""
    simulator.faults.statuses, simulator.faults.headers = [503], {"Retry-After": "1"}
    async with Waits().client(simulator.url) as depot:
        await depot.create_origin("acme")
    assert "acme" in simulator.channels


@pytest.mark.slow
async def test_a_download_may_take_long_to_begin(simulator: Simulator, tmp_path: Path) -> None:
    """Builder fetches gigabytes before its first byte: longer than any silence later on."""
    stored = simulator.add(make_package(tmp_path, "acme/app/1.0"))
    simulator.faults.late_s = 2 * BRISK.read_s
    async with Waits().client(simulator.url) as depot:
        path = await depot.download(stored.ident, target=TARGET, into=tmp_path / "cache")
    assert path.read_bytes() == stored.data
    assert len(simulator.asked("/download")) == 1


@pytest.mark.slow
async def test_a_download_that_never_begins_is_tried_twice(
    simulator: Simulator, tmp_path: Path
) -> None:
    """Each try makes the depot fetch it again, and each takes minutes."""
    stored = simulator.add(make_package(tmp_path, "acme/app/1.0"))
    simulator.faults.late_s = 60
    async with Waits().client(simulator.url, pace=replace(BRISK, request_s=0.2)) as depot:
        with pytest.raises(UnavailableError, match=r"did not respond within 0.5 s"):
            await depot.download(stored.ident, target=TARGET, into=tmp_path / "cache")
    assert len(simulator.asked("/download")) == 2


async def test_what_makes_something_never_meets_a_connection_that_is_being_closed() -> None:
    """Servers and balancers close idle connections whenever they like; an upload or a new origin
    must not be lost in it.
    """
    heads: list[list[bytes]] = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        here: list[bytes] = []
        heads.append(here)
        with suppress(asyncio.IncompleteReadError):
            while True:
                head = await reader.readuntil(b"\r\n\r\n")
                here.append(head.split()[0])
                if len(here) > 1 and here[-1] == b"POST":
                    break  # closed at the very moment when it was used again
                writer.write(
                    b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n"
                    if b"GET" in head
                    else b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"
                )
        writer.close()

    server = await asyncio.start_server(serve, "127.0.0.1", 0)
    waits = Waits()
    async with (
        server,
        waits.client(f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}") as depot,
    ):
        for _ in range(2):
            await depot.latest(APP, channel="stable", target=TARGET)
        await depot.create_origin("acme")
        await depot.create_channel("acme", "next")
    assert (heads, waits.s) == ([[b"GET", b"GET"], [b"POST"], [b"POST"]], [])


async def test_a_host_that_is_gone_is_noticed_whatever_the_patience(simulator: Simulator) -> None:
    """The kernel asks whether the other side still lives, so a long wait is for a depot that
    works.
    """
    async with Waits().client(simulator.url) as depot:
        await depot.latest(APP, channel="stable", target=TARGET)
        (connection,) = depot._transport.connections.sockets
        assert connection.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
        idle, every, times = (
            connection.getsockopt(socket.IPPROTO_TCP, option)
            for option in (socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL, socket.TCP_KEEPCNT)
        )
    assert idle + every * times <= 30


@pytest.mark.parametrize(
    ("status", "family", "cause", "advice"),
    [
        (
            413,
            LimitError,
            "exceeds the size limit of a proxy in front of the depot (nginx/1.27) or of the depot",
            "client_max_body_size",
        ),
        (502, UnavailableError, "cannot reach the depot", "check that the depot is running"),
        (504, UnavailableError, "timed out waiting for the depot", "proxy_read_timeout"),
        (
            407,
            DeniedError,
            "the proxy in STEAD_PROXY requires a password",
            "http://USER:PASSWORD@HOST:PORT",
        ),
    ],
)
async def test_what_a_proxy_answers_is_told_as_the_proxys(
    simulator: Simulator,
    tmp_path: Path,
    status: int,
    family: type[SteadError],
    cause: str,
    advice: str,
) -> None:
    """With the setting that helps; its page of HTML, compressed or not, says nothing."""
    simulator.faults.statuses = [status] * 9
    simulator.faults.headers = {"Server": "nginx/1.27", "Content-Encoding": "gzip"}
    async with Waits().client(simulator.url) as depot:
        with pytest.raises(family) as caught:
            await depot.upload(make_package(tmp_path, "acme/app/1.0"))
    assert cause in caught.value.cause
    assert advice in caught.value.next


async def test_a_depot_that_refuses_a_size_says_so_itself(tmp_path: Path) -> None:
    """Through a proxy too: the explanation is the depot's."""
    made = artifact(tmp_path / "made", content=bytes(5000))
    file = tmp_path / made.ident.archive_name(TARGET)
    file.write_bytes(made.data)
    async with (
        running_depot(tmp_path / "depot", max_upload=100) as depot,
        Waits().client(depot.url, token=await depot.acme()) as client,
    ):
        with pytest.raises(LimitError, match="is larger than 100 bytes"):
            await client.upload(file)


async def test_a_refusal_says_what_is_missing_and_the_command_that_helps(tmp_path: Path) -> None:
    """An account that is no member of the origin, a scope that does not cover it, a token that is
    none any more, and none at all.
    """
    made = artifact(tmp_path / "made")
    file = tmp_path / made.ident.archive_name(TARGET)
    file.write_bytes(made.data)

    async with running_depot(tmp_path / "depot") as depot:

        async def refusal(token: str | None, **more: Any) -> DeniedError:
            async with Waits().client(depot.url, token=token, **more) as client:
                with pytest.raises(DeniedError) as caught:
                    await client.upload(file, channel="stable")
            return caught.value

        await depot.acme("alice")
        stranger = await refusal(await depot.token("ci", "publish:acme"))
        assert "account ci is not a member of origin acme, which belongs to alice" in stranger.cause
        assert "stead depot token create --account alice --scope publish:acme" in stranger.next
        elsewhere = await refusal(await depot.token("alice", "publish:other"))
        assert "the token lacks the scope publish:acme" in elsewhere.cause
        assert (
            await refusal(None)
        ).cause == "the depot requires a token, and STEAD_TOKEN is not set"
        revoked = await depot.token("alice")
        await tokens.revoke(depot.store, revoked)
        assert (
            await refusal(revoked, token_from="HAB_AUTH_TOKEN")
        ).cause == "the depot rejected the token in HAB_AUTH_TOKEN"

        publishes = await depot.token("alice", "publish:acme")  # as the first refusal says
        channel = await refusal(publishes)
        assert (
            "stead depot token create --account alice --scope promote:acme/stable" in channel.next
        )
        async with Waits().client(depot.url, token=publishes) as client:
            assert not (await client.upload(file)).new


@pytest.mark.parametrize(
    ("status", "attempts"), [(425, 3), (503, 3), (501, 1), (505, 1), (507, 1), (511, 1)]
)
async def test_a_request_is_repeated_where_that_can_help(
    simulator: Simulator, status: int, attempts: int
) -> None:
    """By the same rule as other requests (steadlib/recovery.py)."""
    simulator.faults.statuses = [status] * 9
    async with Waits().client(simulator.url) as depot:
        with pytest.raises(SteadError):
            await depot.origin("acme")
    assert len(simulator.requests) == attempts


async def test_a_page_of_a_proxy_says_nothing_about_packages(simulator: Simulator) -> None:
    """Some answer with 404 while the depot behind them restarts. A supervisor waits for that."""
    simulator.faults.statuses = [404]
    simulator.faults.headers = {"Content-Type": "text/html"}
    async with Waits().client(simulator.url) as depot:
        with pytest.raises(FormatError, match="there is no depot at") as caught:
            await depot.latest(APP, channel="stable", target=TARGET)
    assert classify_error(caught.value) is Recovery.NEEDS_OPERATOR


@pytest.mark.parametrize(
    ("status", "family", "attempts"), [(407, DeniedError, 1), (503, UnavailableError, 3)]
)
async def test_a_proxy_that_refuses_a_tunnel_is_named(
    status: int, family: type[SteadError], attempts: int
) -> None:
    """Its answer is none of the depot."""
    with forward_proxy() as proxy:
        proxy.status = status
        async with Waits().client(
            "https://depot.invalid", proxy=proxy.url.replace("//", "//ann:secret@")
        ) as depot:
            with pytest.raises(family, match="the proxy in STEAD_PROXY") as caught:
                await depot.origin("acme")
    assert "secret" not in f"{caught.value} {caught.value.next}"
    assert len(proxy.asked) == attempts
