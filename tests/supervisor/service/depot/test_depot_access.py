"""What a supervisor sends to depots, and how often it runs an install hook."""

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
from tests.support.supervisor.real_supervisor import lay_package
from tests.support.waiting import until_async

pytestmark = pytest.mark.asyncio

WEB = Ident.parse("t/web")


class Recorder:
    """An HTTP server on loopback that answers every request with one status and keeps the requests'
    heads.
    """

    def __init__(self, status: str) -> None:
        self.status, self.port = status, 0
        self.heads: list[str] = []

    async def answer(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.heads.append((await reader.readuntil(b"\r\n\r\n")).decode())
        writer.write(
            f"HTTP/1.1 {self.status}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n".encode()
        )
        writer.close()

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}"

    @property
    def tokens(self) -> list[bool]:
        """Whether each request had a token."""
        return ["authorization: bearer secret" in head.lower() for head in self.heads]


@asynccontextmanager
async def recorder(status: str = "404 Not Found") -> AsyncIterator[Recorder]:
    made = Recorder(status)
    async with await asyncio.start_server(made.answer, "127.0.0.1", 0) as server:
        made.port = server.sockets[0].getsockname()[1]
        yield made


def depots(path: Path, environ: Mapping[str, str], warned: list[str] | None = None) -> Depots:
    root = Root(path)
    warn = (lambda _: None) if warned is None else warned.append
    return Depots(InstalledTree(root), KeyCache(root.keys), environ, switch=False, warn=warn)


async def test_the_token_goes_to_the_environment_s_own_depot_only(tmp_path: Path) -> None:
    """A service may name any depot, and whoever runs that one must not get what publishes to
    another.
    """
    async with recorder() as own, recorder() as other:
        asked = depots(tmp_path, {"STEAD_DEPOT_URL": own.url, "STEAD_TOKEN": "secret"})
        for url in (None, own.url, f"{own.url}/v1/", other.url, f"http://localhost:{own.port}"):
            await asked.fetch_latest(url, WEB, channel="stable")
        assert own.tokens == [True, True, True, False]
        assert other.tokens == [False]


async def test_install_hooks_that_hang_take_no_default_thread(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """They may run for ten minutes; starts of other services and configuration need those
    threads.
    """
    go, root = threading.Event(), Root(tmp_path)
    monkeypatch.setattr("depot.client.install_hook.run_install_hook", lambda *_, **__: go.wait(60))
    asked = depots(tmp_path, {})
    packages = [
        asked.tree.get(
            lay_package(root, f"t/web{number}/1/20260101000000", files={"hooks/install": "x"})
        )
        for number in range(40)
    ]
    async with asyncio.TaskGroup() as tasks:
        for package in packages:
            tasks.create_task(asked.run_install_hooks(package))
        await asyncio.sleep(0.1)
        try:
            async with asyncio.timeout(20):
                assert await asyncio.to_thread(lambda: "free") == "free"
        finally:
            go.set()


async def test_a_depot_that_wants_the_token_which_it_does_not_get_is_explained(
    tmp_path: Path,
) -> None:
    async with recorder("401 Unauthorized") as other:
        asked = depots(
            tmp_path, {"HAB_BLDR_URL": "https://depot.invalid", "HAB_AUTH_TOKEN": "secret"}
        )
        with pytest.raises(DeniedError) as caught:
            await asked.fetch_latest(other.url, WEB, channel="stable")
        assert f"STEAD_DEPOT_URL={other.url}" in caught.value.next


async def test_depots_are_asked_through_the_proxy_of_the_environment(tmp_path: Path) -> None:
    """As the command line asks them; a host behind one reaches no depot otherwise."""
    async with recorder() as proxy:
        asked = depots(
            tmp_path,
            {
                "STEAD_DEPOT_URL": "http://depot.invalid",
                "STEAD_PROXY": proxy.url,
                "STEAD_TOKEN": "secret",
            },
            warned := [],
        )
        for _ in range(2):
            await asked.fetch_latest(None, WEB, channel="stable")
        assert [head.split()[1].partition("/v1")[0] for head in proxy.heads] == [
            "http://depot.invalid"
        ] * 2
        assert warned == ["the token is sent unencrypted to depot.invalid; use https"]


async def test_an_install_hook_that_a_cancelled_start_has_left_running_is_not_run_a_second_time(
    tmp_path: Path,
) -> None:
    """Two migrations of one database at the same time damage it."""
    root, runs, may_end = Root(tmp_path / "root"), tmp_path / "runs", tmp_path / "may-end"
    hook = f"#!/bin/sh\necho run >>{runs}\nwhile [ ! -e {may_end} ]; do sleep 0.01; done\n"
    ident = lay_package(root, "t/web/1/20260101000000", files={"hooks/install": hook})
    asked = depots(root.path, {})
    package = asked.tree.find(ident)
    assert package is not None
    first = asyncio.ensure_future(asked.run_install_hooks(package))
    await until_async("the hook has started", runs.exists)
    first.cancel()
    await asyncio.wait([first])
    second = asyncio.ensure_future(asked.run_install_hooks(package))
    await asyncio.sleep(0)
    may_end.touch()
    await second
    assert runs.read_text() == "run\n"


async def test_the_operators_time_out_counts_for_install_hooks(tmp_path: Path) -> None:
    root = Root(tmp_path / "root")
    ident = lay_package(
        root, "t/web/1/20260101000000", files={"hooks/install": "#!/bin/sh\nsleep 60\n"}
    )
    asked = depots(root.path, {})
    package = asked.tree.find(ident)
    assert package is not None
    with pytest.raises(ServiceError, match=r"0\.1 s"):
        await asked.run_install_hooks(package, timeout_s=0.1)


async def test_a_channel_that_the_depot_does_not_have_is_doubted(tmp_path: Path) -> None:
    """A service that follows it would never be updated."""
    async with running_depot(tmp_path / "depot") as depot:
        owner = await depot.acme()
        await depot.ask(routes.CHANNEL_CREATE, token=owner, origin="acme", channel="production")
        asked = depots(tmp_path / "root", {"STEAD_DEPOT_URL": depot.url})
        assert not await asked.check_channel(None, "acme", "production")
        assert not await asked.check_channel(None, "acme", "stable")
        assert (
            "has no channel Production of acme; did you mean production?"
            in await asked.check_channel(None, "acme", "Production")
        )
    assert "cannot check" in await asked.check_channel(None, "acme", "production")
