"""A depot in this process, with a real socket, a real catalog and real blobs; and what tests do
with it.
"""

from __future__ import annotations

import asyncio
import io
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import aiohttp

from depot import routes
from depot.routes import Route
from depot.server import tokens
from depot.server.app import run_server
from depot.server.mirror.upstream import Upstream
from depot.server.openid.provider import OpenIdProvider
from depot.server.publish import UploadReceiver
from depot.server.request import DepotServer
from depot.server.store import Store, open_store
from hart.ident import Ident
from steadlib.server.tls import ReloadingTls, TlsFiles
from tests.support.depot.artifacts import KEY, Artifact
from tests.support.waiting import until_async


@dataclass(frozen=True, slots=True)
class Answer:
    status: int
    headers: Any
    data: bytes

    @property
    def json(self) -> Any:
        import json

        return json.loads(self.data)


@dataclass(frozen=True, slots=True)
class RunningDepot:
    """A depot that is served, and a client that knows its tokens."""

    store: Store
    url: str
    prefix: str
    session: aiohttp.ClientSession

    @property
    def port(self) -> int:
        return int(self.url.rsplit(":", 1)[1])

    async def ask(
        self,
        route: Route | str,
        *,
        token: str | None = None,
        data: Any = None,
        json: Any = None,
        headers: dict[str, str] | None = None,
        method: str | None = None,
        query: dict[str, str] | None = None,
        **parts: str,
    ) -> Answer:
        """One request; a route or a path below the prefix."""
        path = route if isinstance(route, str) else route.path(**parts)
        chosen = method or (route.method if isinstance(route, Route) else "GET")
        own = {"Authorization": f"Bearer {token}"} if token else {}
        async with self.session.request(
            chosen,
            self.url + self.prefix + path,
            data=data,
            json=json,
            params=query,
            headers=own | (headers or {}),
        ) as response:
            return Answer(response.status, response.headers, await response.read())

    async def get(self, path: str) -> int:
        """The status of a path as it is, without the prefix."""
        async with self.session.get(self.url + path) as response:
            return response.status

    async def token(self, account: str = "alice", *scopes: str) -> str:
        made = await tokens.create(self.store, account, list(scopes), 3600)
        return made.token

    async def acme(self, account: str = "alice") -> str:
        """An owner's token of the origin acme, whose key is uploaded."""
        token = await self.token(account)
        assert (
            await self.ask(routes.ORIGIN_CREATE, token=token, json={"name": "acme"})
        ).status == 201
        text = KEY.public.text()
        made = await self.ask(
            routes.KEY_UPLOAD, token=token, data=text, origin="acme", revision=KEY.key.revision
        )
        assert made.status == 201
        return token

    async def member(self, owner: str, account: str, role: str = "readonly_member") -> str:
        """The token of an account that was invited to acme and has accepted."""
        token = await self.token(account)
        made = await self.ask(
            routes.INVITE, token=owner, origin="acme", user=account, query={"role": role}
        )
        assert made.status == 201, made
        done = await self.ask(
            routes.INVITATION_ACCEPT, token=token, origin="acme", invitation=made.json["id"]
        )
        assert done.status == 204, done
        return token

    async def upload(
        self,
        made: Artifact,
        token: str | None,
        *,
        at: Ident | None = None,
        data: Any = None,
        **query: str,
    ) -> Answer:
        """Publish an artifact. `at` is the ident in the URL, `query` changes the query."""
        asked = {"checksum": made.checksum, "target": str(made.target), **query}
        wanted = {name: value for name, value in asked.items() if value}
        body = io.BytesIO(made.data) if data is None else data
        return await self.ask(
            routes.UPLOAD, token=token, data=body, query=wanted, **parts(at or made.ident)
        )

    async def promote(self, made: Artifact, channel: str, token: str) -> Answer:
        query = {"target": str(made.target)}
        return await self.ask(
            routes.PROMOTE, token=token, query=query, channel=channel, **parts(made.ident)
        )

    async def idle(self) -> None:
        """Wait until no upload is under way: a client that went away leaves one behind for a
        moment.
        """
        # The deadline is shorter than the upload timeout, which would also remove the files.
        await until_async(
            "no upload is in progress",
            lambda: not list((self.store.directory / "tmp").iterdir()),
            within_s=20,
        )

    def blobs(self) -> list[str]:
        return sorted(path.name for path in (self.store.directory / "blobs").glob("*/*"))


def parts(ident: Ident) -> dict[str, str]:
    """The variable parts of a route for an ident, as far as it goes."""
    named = {
        "origin": ident.origin,
        "name": ident.name,
        "version": ident.version,
        "release": ident.release,
    }
    return {name: value for name, value in named.items() if value is not None}


@asynccontextmanager
async def running_depot(
    directory: Path,
    *,
    max_upload: int = 1 << 30,
    prefix: str = routes.DEFAULT_PREFIX,
    tls: TlsFiles | None = None,
    upstream: str = "",
    openid: OpenIdProvider | None = None,
    direct_downloads: bool = False,
) -> AsyncIterator[RunningDepot]:
    """A depot in a directory, served on a free port while the block lasts."""
    store = await asyncio.to_thread(open_store, directory)
    try:
        publisher = UploadReceiver(store, max_upload)
        followed = Upstream(upstream, None, store, publisher) if upstream else None
        depot = DepotServer(
            store=store,
            publisher=publisher,
            prefix=prefix,
            upstream=followed,
            openid=openid,
            direct_downloads=direct_downloads,
        )
        scheme = "https" if tls else "http"
        async with (
            followed or nullcontext(),
            run_server(
                depot,
                host="127.0.0.1",
                port=0,
                tls=ReloadingTls(tls, lambda _error: None) if tls else None,
            ) as port,
            aiohttp.ClientSession(auto_decompress=False) as session,
        ):
            yield RunningDepot(store, f"{scheme}://127.0.0.1:{port}", prefix, session)
    finally:
        await store.close()
