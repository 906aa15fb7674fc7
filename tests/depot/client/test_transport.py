"""Tests for the depot client's transport: DNS, connections, timeouts, retries and proxies."""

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
from depot.server import tokens
from hart.ident import Ident
from steadlib.errors import DeniedError, FormatError, LimitError, SteadError, UnavailableError
from steadlib.recovery import Recovery, classify_error
from tests.support.depot.artifacts import artifact
from tests.support.depot.client_factory import FAST_SETTINGS, IMPATIENT_SETTINGS
from tests.support.depot.running_depot import running_depot
from tests.support.depot.simulator import TARGET, Simulator, make_package
from tests.support.errors import raises_error
from tests.support.forward_proxy import forward_proxy

pytestmark = pytest.mark.asyncio
APP = Ident.parse("acme/app")


@pytest_asyncio.fixture
async def simulator() -> AsyncIterator[Simulator]:
    async with Simulator() as server:
        yield server


class ClientFactory:
    """A factory for clients that record their retry delays instead of sleeping."""

    def __init__(self) -> None:
        self.retry_delays: list[float] = []

    def client(self, url: str, **options: Any) -> Depot:
        async def sleep(wait_s: float) -> None:
            self.retry_delays.append(wait_s)

        return Depot(
            url, chance=random.Random(7), sleep=sleep, **{"pace": FAST_SETTINGS, **options}
        )


async def test_dns_lookup_runs_in_a_dedicated_thread(
    simulator: Simulator, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A hanging DNS server must not block the thread pool that a supervisor uses for health
    checks and installations.
    """
    threads = []

    def fake_getaddrinfo(host: str, *_: object, **__: object) -> list[Any]:
        threads.append((host, threading.current_thread().name))
        return [(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP, "", ("127.0.0.1", 0))]

    monkeypatch.setattr(socket, "getaddrinfo", fake_getaddrinfo)
    async with ClientFactory().client(simulator.url.replace("127.0.0.1", "depot.example")) as depot:
        assert await depot.latest(APP, channel="stable", target=TARGET) is None
    assert threads == [("depot.example", "resolve depot.example")]


@pytest.mark.parametrize(
    ("code", "cause", "attempts"),
    [
        (socket.EAI_NONAME, "unknown host name", 1),
        (socket.EAI_AGAIN, "cannot resolve the host name: Temporary failure", 2),
    ],
)
async def test_temporary_dns_failure_is_retried_but_an_unknown_host_is_not(
    monkeypatch: pytest.MonkeyPatch, code: int, cause: str, attempts: int
) -> None:

    def fake_getaddrinfo(*_: object, **__: object) -> list[Any]:
        raise socket.gaierror(code, "Temporary failure in name resolution")

    monkeypatch.setattr(socket, "getaddrinfo", fake_getaddrinfo)
    factory = ClientFactory()
    async with factory.client("http://depot.example:1") as depot:
        with pytest.raises(UnavailableError, match=cause):
            await depot.latest(APP, channel="stable", target=TARGET)
    assert len(factory.retry_delays) == attempts - 1


@pytest.mark.parametrize("status", [429, 503])
async def test_retry_after_is_honored_with_jitter(simulator: Simulator, status: int) -> None:
    """Without jitter, all hosts that received the same header would retry at once."""
    simulator.add_origins("acme")
    simulator.faults.statuses, simulator.faults.headers = [status], {"Retry-After": "20"}
    factory = ClientFactory()
    async with factory.client(simulator.url) as depot:
        assert (await depot.origin("acme")).name == "acme"
    (wait_s,) = factory.retry_delays
    assert 20 < wait_s < 21


async def test_non_idempotent_request_is_retried_if_retry_after_is_set(
    simulator: Simulator,
) -> None:
    """`Retry-After` means that the depot did not process the request."""
    simulator.faults.statuses, simulator.faults.headers = [503], {"Retry-After": "1"}
    async with ClientFactory().client(simulator.url) as depot:
        await depot.create_origin("acme")
    assert simulator.read(lambda reader: reader.get_origin("acme"))


@pytest.mark.slow
async def test_first_byte_of_a_download_may_take_longer_than_the_read_timeout(
    simulator: Simulator, tmp_path: Path
) -> None:
    """Habitat's Builder may fetch gigabytes from its storage before it responds."""
    stored = simulator.add(make_package(tmp_path, "acme/app/1.0"))
    simulator.faults.download_delay_s = 2 * IMPATIENT_SETTINGS.read_s
    async with ClientFactory().client(simulator.url, pace=IMPATIENT_SETTINGS) as depot:
        path = await depot.download(stored.ident, target=TARGET, into=tmp_path / "cache")
    assert path.read_bytes() == stored.data
    assert len(simulator.find_requests("/download")) == 1


@pytest.mark.slow
async def test_a_download_that_never_begins_is_tried_twice(
    simulator: Simulator, tmp_path: Path
) -> None:
    """Each attempt takes minutes and makes the depot fetch the package again."""
    stored = simulator.add(make_package(tmp_path, "acme/app/1.0"))
    simulator.faults.download_delay_s = 60
    async with ClientFactory().client(
        simulator.url, pace=replace(IMPATIENT_SETTINGS, request_s=0.2)
    ) as depot:
        # The timeout for the first byte is 2.5 times `request_s`.
        with pytest.raises(UnavailableError, match=r"did not respond within 0.5 s"):
            await depot.download(stored.ident, target=TARGET, into=tmp_path / "cache")
    assert len(simulator.find_requests("/download")) == 2


async def test_post_requests_use_a_new_connection() -> None:
    """Servers and load balancers can close an idle connection just as the client reuses it."""
    methods_by_connection: list[list[bytes]] = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        methods: list[bytes] = []
        methods_by_connection.append(methods)
        with suppress(asyncio.IncompleteReadError):
            while True:
                head = await reader.readuntil(b"\r\n\r\n")
                methods.append(head.split()[0])
                if len(methods) > 1 and methods[-1] == b"POST":
                    break  # Close the connection just as it is reused.
                writer.write(
                    b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n"
                    if b"GET" in head
                    else b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"
                )
        writer.close()

    server = await asyncio.start_server(serve, "127.0.0.1", 0)
    factory = ClientFactory()
    async with (
        server,
        factory.client(f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}") as depot,
    ):
        for _ in range(2):
            await depot.latest(APP, channel="stable", target=TARGET)
        await depot.create_origin("acme")
        await depot.create_channel("acme", "next")
    assert (methods_by_connection, factory.retry_delays) == (
        [[b"GET", b"GET"], [b"POST"], [b"POST"]],
        [],
    )


async def test_tcp_keepalive_detects_a_dead_host_within_30_seconds(simulator: Simulator) -> None:
    """Long timeouts then apply only to a depot that is still alive."""
    async with ClientFactory().client(simulator.url) as depot:
        await depot.latest(APP, channel="stable", target=TARGET)
        (connection,) = depot._transport.connections.sockets
        assert connection.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
        idle, interval, probes = (
            connection.getsockopt(socket.IPPROTO_TCP, option)
            for option in (socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL, socket.TCP_KEEPCNT)
        )
    assert idle + interval * probes <= 30


@pytest.mark.parametrize(
    ("status", "error_type", "cause", "advice"),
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
async def test_proxy_errors_are_attributed_to_the_proxy(
    simulator: Simulator,
    tmp_path: Path,
    status: int,
    error_type: type[SteadError],
    cause: str,
    advice: str,
) -> None:
    """The client ignores the proxy's error page and suggests the relevant setting."""
    # Queue more failures than the client has attempts.
    simulator.faults.statuses = [status] * 9
    simulator.faults.headers = {"Server": "nginx/1.27", "Content-Encoding": "gzip"}
    async with ClientFactory().client(simulator.url) as depot:
        with pytest.raises(error_type) as caught:
            await depot.upload(make_package(tmp_path, "acme/app/1.0"))
    assert cause in caught.value.cause
    # An error's `next` is the suggested next step.
    assert advice in caught.value.next


async def test_size_limit_error_from_the_depot_keeps_its_message(tmp_path: Path) -> None:
    package = artifact(tmp_path / "made", content=bytes(5000))
    file = tmp_path / package.ident.archive_name(TARGET)
    file.write_bytes(package.data)
    async with (
        running_depot(tmp_path / "depot", max_upload=100) as depot,
        ClientFactory().client(depot.url, token=await depot.create_acme_origin()) as client,
    ):
        with raises_error("limit", status=413):
            await client.upload(file)


async def test_denied_upload_reports_the_cause_and_suggests_a_fix(tmp_path: Path) -> None:
    """The cases are a nonmember, a wrong scope, a missing token and a revoked token."""
    package = artifact(tmp_path / "made")
    file = tmp_path / package.ident.archive_name(TARGET)
    file.write_bytes(package.data)

    async with running_depot(tmp_path / "depot") as depot:

        async def upload_denied(token: str | None, **options: Any) -> DeniedError:
            async with ClientFactory().client(depot.url, token=token, **options) as client:
                with pytest.raises(DeniedError) as caught:
                    await client.upload(file, channel="stable")
            return caught.value

        await depot.create_acme_origin("alice")
        nonmember_error = await upload_denied(await depot.token("ci", "publish:acme"))
        assert (
            "account ci is not a member of origin acme, which belongs to alice"
            in nonmember_error.cause
        )
        assert (
            "stead depot token create --account alice --scope publish:acme" in nonmember_error.next
        )
        scope_error = await upload_denied(await depot.token("alice", "publish:other"))
        assert "the token lacks the scope publish:acme" in scope_error.cause
        assert (
            await upload_denied(None)
        ).cause == "the depot requires a token, and STEAD_TOKEN is not set"
        revoked = await depot.token("alice")
        await tokens.revoke(depot.store, revoked)
        assert (
            await upload_denied(revoked, token_from="HAB_AUTH_TOKEN")
        ).cause == "the depot rejected the token in HAB_AUTH_TOKEN"

        # The first error suggested this token.
        publish_token = await depot.token("alice", "publish:acme")
        promote_error = await upload_denied(publish_token)
        assert (
            "stead depot token create --account alice --scope promote:acme/stable"
            in promote_error.next
        )
        async with ClientFactory().client(depot.url, token=publish_token) as client:
            # Only the promotion was denied, so the package is already published.
            assert not (await client.upload(file)).new


@pytest.mark.parametrize(
    ("status", "attempts"), [(425, 3), (503, 3), (501, 1), (505, 1), (507, 1), (511, 1)]
)
async def test_only_transient_statuses_are_retried(
    simulator: Simulator, status: int, attempts: int
) -> None:
    """The client uses the shared classification in steadlib/recovery.py."""
    simulator.faults.statuses = [status] * 9
    async with ClientFactory().client(simulator.url) as depot:
        with pytest.raises(SteadError):
            await depot.origin("acme")
    assert len(simulator.requests) == attempts


async def test_html_404_is_not_treated_as_a_missing_package(simulator: Simulator) -> None:
    """Some proxies return 404 while the depot restarts, and a supervisor must wait that out."""
    simulator.faults.statuses = [404]
    simulator.faults.headers = {"Content-Type": "text/html"}
    async with ClientFactory().client(simulator.url) as depot:
        with pytest.raises(FormatError, match="there is no depot at") as caught:
            await depot.latest(APP, channel="stable", target=TARGET)
    assert classify_error(caught.value) is Recovery.NEEDS_OPERATOR


@pytest.mark.parametrize(
    ("status", "error_type", "attempts"), [(407, DeniedError, 1), (503, UnavailableError, 3)]
)
async def test_refused_tunnel_error_names_the_proxy_without_its_password(
    status: int, error_type: type[SteadError], attempts: int
) -> None:
    with forward_proxy() as proxy:
        proxy.status = status
        async with ClientFactory().client(
            "https://depot.invalid", proxy=proxy.url.replace("//", "//ann:secret@")
        ) as depot:
            with pytest.raises(error_type, match="the proxy in STEAD_PROXY") as caught:
                await depot.origin("acme")
    assert "secret" not in f"{caught.value} {caught.value.next}"
    # `asked` lists the requests that the proxy received.
    assert len(proxy.asked) == attempts
