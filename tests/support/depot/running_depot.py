"""Run a real depot server inside the test process and send HTTP requests to it."""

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
class DepotResponse:
    """An HTTP response whose body has been read."""

    status: int
    headers: Any
    data: bytes

    @property
    def json(self) -> Any:
        import json

        return json.loads(self.data)


@dataclass(frozen=True, slots=True)
class RunningDepot:
    """A running depot, with direct access to its store and an HTTP client for its API."""

    store: Store
    url: str
    prefix: str
    session: aiohttp.ClientSession

    @property
    def port(self) -> int:
        return int(self.url.rsplit(":", 1)[1])

    async def request(
        self,
        route: Route | str,
        *,
        token: str | None = None,
        data: Any = None,
        json: Any = None,
        headers: dict[str, str] | None = None,
        method: str | None = None,
        query: dict[str, str] | None = None,
        **path_params: str,
    ) -> DepotResponse:
        """Send a request to a route, or to a path relative to the API prefix."""
        path = route if isinstance(route, str) else route.path(**path_params)
        http_method = method or (route.method if isinstance(route, Route) else "GET")
        auth_headers = {"Authorization": f"Bearer {token}"} if token else {}
        async with self.session.request(
            http_method,
            self.url + self.prefix + path,
            data=data,
            json=json,
            params=query,
            headers=auth_headers | (headers or {}),
        ) as response:
            return DepotResponse(response.status, response.headers, await response.read())

    async def get(self, path: str) -> int:
        """Request a path without adding the API prefix and return the status code."""
        async with self.session.get(self.url + path) as response:
            return response.status

    async def token(self, account: str = "alice", *scopes: str) -> str:
        """Create an access token for an account."""
        created = await tokens.create(self.store, account, list(scopes), 3600)
        return created.token

    async def create_acme_origin(self, account: str = "alice") -> str:
        """Create the origin `acme`, upload its public key and return the owner's token."""
        token = await self.token(account)
        assert (
            await self.request(routes.ORIGIN_CREATE, token=token, json={"name": "acme"})
        ).status == 201
        text = KEY.public.text()
        response = await self.request(
            routes.KEY_UPLOAD, token=token, data=text, origin="acme", revision=KEY.key.revision
        )
        assert response.status == 201
        return token

    async def member(self, owner: str, account: str, role: str = "readonly_member") -> str:
        """Add an account to `acme`, using the token `owner`, and return the new member's token."""
        token = await self.token(account)
        invitation = await self.request(
            routes.INVITE, token=owner, origin="acme", user=account, query={"role": role}
        )
        assert invitation.status == 201, invitation
        response = await self.request(
            routes.INVITATION_ACCEPT, token=token, origin="acme", invitation=invitation.json["id"]
        )
        assert response.status == 204, response
        return token

    async def upload(
        self,
        package: Artifact,
        token: str | None,
        *,
        at: Ident | None = None,
        data: Any = None,
        **query: str,
    ) -> DepotResponse:
        """Upload an artifact.

        `at` overrides the ident in the URL, and `query` overrides query parameters. An empty value
        omits the parameter.
        """
        params = {"checksum": package.checksum, "target": str(package.target), **query}
        nonempty_params = {name: value for name, value in params.items() if value}
        body = io.BytesIO(package.data) if data is None else data
        return await self.request(
            routes.UPLOAD,
            token=token,
            data=body,
            query=nonempty_params,
            **ident_params(at or package.ident),
        )

    async def promote(self, package: Artifact, channel: str, token: str) -> DepotResponse:
        query = {"target": str(package.target)}
        return await self.request(
            routes.PROMOTE, token=token, query=query, channel=channel, **ident_params(package.ident)
        )

    async def wait_for_uploads(self) -> None:
        """Wait until no upload is in progress.

        An upload briefly outlives a client that has disconnected.
        """
        # The deadline is shorter than the upload timeout, which would also remove the files.
        await until_async(
            "no upload is in progress",
            lambda: not list((self.store.directory / "tmp").iterdir()),
            within_s=20,
        )

    def blobs(self) -> list[str]:
        return sorted(path.name for path in (self.store.directory / "blobs").glob("*/*"))


def ident_params(ident: Ident) -> dict[str, str]:
    """Return the route parameters for the components that an ident has."""
    components = {
        "origin": ident.origin,
        "name": ident.name,
        "version": ident.version,
        "release": ident.release,
    }
    return {name: value for name, value in components.items() if value is not None}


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
    is_private: bool = False,
) -> AsyncIterator[RunningDepot]:
    """Serve a depot from a data directory on a free port until the block exits."""
    store = await asyncio.to_thread(open_store, directory)
    try:
        publisher = UploadReceiver(store, max_upload)
        upstream_client = Upstream(upstream, None, store, publisher) if upstream else None
        depot = DepotServer(
            store=store,
            publisher=publisher,
            prefix=prefix,
            upstream=upstream_client,
            openid=openid,
            direct_downloads=direct_downloads,
            is_private=is_private,
        )
        scheme = "https" if tls else "http"
        async with (
            upstream_client or nullcontext(),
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
