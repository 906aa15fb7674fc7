"""Tests for the supervisor's depot (package server) client: tokens, proxies and install hooks."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from depot import routes
from hart.ident import Ident
from hart.installed.tree import InstalledTree
from hart.keys.cache import KeyCache
from hart.root import Root
from steadlib.errors import DeniedError, ServiceError
from supervisor.service.depot.depot_access import Depots
from tests.support.depot.running_depot import running_depot
from tests.support.supervisor.real_supervisor import install_package
from tests.support.waiting import until_async

pytestmark = pytest.mark.asyncio

WEB = Ident.parse("t/web")


class RecordingServer:
    """A local HTTP server that returns a fixed status and records the request headers."""

    def __init__(self, status: str) -> None:
        self.status, self.port = status, 0
        self.requests: list[str] = []

    async def handle(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.requests.append((await reader.readuntil(b"\r\n\r\n")).decode())
        writer.write(
            f"HTTP/1.1 {self.status}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n".encode()
        )
        writer.close()

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}"

    @property
    def had_token(self) -> list[bool]:
        """Whether each request had a token."""
        return ["authorization: bearer secret" in request.lower() for request in self.requests]


@asynccontextmanager
async def recording_server(status: str = "404 Not Found") -> AsyncIterator[RecordingServer]:
    handler = RecordingServer(status)
    async with await asyncio.start_server(handler.handle, "127.0.0.1", 0) as server:
        handler.port = server.sockets[0].getsockname()[1]
        yield handler


def make_client(
    path: Path, environ: Mapping[str, str], warnings: list[str] | None = None
) -> Depots:
    root = Root(path)
    warn = (lambda _: None) if warnings is None else warnings.append
    return Depots(InstalledTree(root), KeyCache(root.keys), environ, switch=False, warn=warn)


async def test_token_is_sent_only_to_configured_depot(tmp_path: Path) -> None:
    """A service can name any depot, whose owner must not receive another depot's token."""
    async with recording_server() as own, recording_server() as other:
        client = make_client(tmp_path, {"STEAD_DEPOT_URL": own.url, "STEAD_TOKEN": "secret"})
        # None selects the configured depot. `localhost` reaches the same server under another name,
        # so that last request gets no token.
        for url in (None, own.url, f"{own.url}/v1/", other.url, f"http://localhost:{own.port}"):
            await client.fetch_latest(url, WEB, channel="stable")
        assert own.had_token == [True, True, True, False]
        assert other.had_token == [False]


async def test_hanging_install_hooks_do_not_exhaust_default_thread_pool(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Install hooks may run for ten minutes, and other services need the pool to start."""
    unblock, root = threading.Event(), Root(tmp_path)
    monkeypatch.setattr(
        "depot.client.install_hook.run_install_hook", lambda *_, **__: unblock.wait(60)
    )
    client = make_client(tmp_path, {})
    packages = [
        client.tree.get(
            install_package(root, f"t/web{number}/1/20260101000000", files={"hooks/install": "x"})
        )
        # The default pool has at most 32 threads.
        for number in range(40)
    ]
    async with asyncio.TaskGroup() as tasks:
        for package in packages:
            tasks.create_task(client.run_install_hooks(package))
        await asyncio.sleep(0.1)
        try:
            async with asyncio.timeout(20):
                assert await asyncio.to_thread(lambda: "free") == "free"
        finally:
            unblock.set()


async def test_unauthorized_error_explains_how_to_send_token_to_other_depot(
    tmp_path: Path,
) -> None:
    async with recording_server("401 Unauthorized") as other:
        client = make_client(
            tmp_path, {"HAB_BLDR_URL": "https://depot.invalid", "HAB_AUTH_TOKEN": "secret"}
        )
        with pytest.raises(DeniedError) as caught:
            await client.fetch_latest(other.url, WEB, channel="stable")
        # An error's `next` is the suggested next step.
        assert f"STEAD_DEPOT_URL={other.url}" in caught.value.next


async def test_requests_use_proxy_from_environment(tmp_path: Path) -> None:
    """The CLI does the same. A host behind a proxy has no other way to reach a depot."""
    async with recording_server() as proxy:
        client = make_client(
            tmp_path,
            {
                "STEAD_DEPOT_URL": "http://depot.invalid",
                "STEAD_PROXY": proxy.url,
                "STEAD_TOKEN": "secret",
            },
            warnings := [],
        )
        for _ in range(2):
            await client.fetch_latest(None, WEB, channel="stable")
        assert [request.split()[1].partition("/v1")[0] for request in proxy.requests] == [
            "http://depot.invalid"
        ] * 2
        assert warnings == ["the token is sent unencrypted to depot.invalid; use https"]


async def test_install_hook_still_running_after_cancelled_start_is_not_run_twice(
    tmp_path: Path,
) -> None:
    """Two concurrent migrations could corrupt a database."""
    root, runs, exit_flag = Root(tmp_path / "root"), tmp_path / "runs", tmp_path / "may-end"
    hook = f"#!/bin/sh\necho run >>{runs}\nwhile [ ! -e {exit_flag} ]; do sleep 0.01; done\n"
    ident = install_package(root, "t/web/1/20260101000000", files={"hooks/install": hook})
    client = make_client(root.path, {})
    package = client.tree.find(ident)
    assert package is not None
    first = asyncio.ensure_future(client.run_install_hooks(package))
    await until_async("the hook has started", runs.exists)
    first.cancel()
    await asyncio.wait([first])
    second = asyncio.ensure_future(client.run_install_hooks(package))
    await asyncio.sleep(0)
    exit_flag.touch()
    await second
    assert runs.read_text() == "run\n"


async def test_install_hook_honors_timeout(tmp_path: Path) -> None:
    root = Root(tmp_path / "root")
    ident = install_package(
        root, "t/web/1/20260101000000", files={"hooks/install": "#!/bin/sh\nsleep 60\n"}
    )
    client = make_client(root.path, {})
    package = client.tree.find(ident)
    assert package is not None
    with pytest.raises(ServiceError, match=r"0\.1 s"):
        await client.run_install_hooks(package, timeout_s=0.1)


async def test_unknown_channel_produces_warning(tmp_path: Path) -> None:
    """A service that follows a nonexistent channel would never be updated."""
    async with running_depot(tmp_path / "depot") as depot:
        owner = await depot.create_acme_origin()
        await depot.request(routes.CHANNEL_CREATE, token=owner, origin="acme", channel="production")
        client = make_client(tmp_path / "root", {"STEAD_DEPOT_URL": depot.url})
        # The result is the warning, if any. The URL None selects the configured depot.
        assert not await client.check_channel(None, "acme", "production")
        assert not await client.check_channel(None, "acme", "stable")
        assert (
            "has no channel Production of acme; did you mean production?"
            in await client.check_channel(None, "acme", "Production")
        )
    # The depot has shut down.
    assert "cannot check" in await client.check_channel(None, "acme", "production")


async def test_declared_depot_is_the_default_but_gets_no_token_of_another(tmp_path: Path) -> None:
    async with recording_server() as declared, recording_server() as own:
        for environ in ({}, {"STEAD_DEPOT_URL": own.url}):
            client = make_client(tmp_path, {**environ, "STEAD_TOKEN": "secret"})
            client.use_declared(declared.url, "")
            await client.fetch_latest(None, WEB, channel="stable")
        assert declared.had_token == [True, False]
