"""A minimal HTTP client for tests that run the depot as a separate process."""

from __future__ import annotations

import hashlib

import aiohttp

from depot import routes
from hart.ident import Ident
from steadlib.limits import MIB
from tests.support.depot.artifacts import KEY, Artifact
from tests.support.depot.running_depot import ident_params


class Client:
    """A client that sends requests through an authenticated session and returns status codes."""

    def __init__(self, session: aiohttp.ClientSession, url: str) -> None:
        self._session = session
        self._url = url

    async def status(
        self,
        route: routes.Route,
        *,
        query: dict[str, str] | None = None,
        data: object = None,
        **path_params: str,
    ) -> int:
        """Send a request and return its status code."""
        async with self._session.request(
            route.method, f"{self._url}/v1{route.path(**path_params)}", params=query, data=data
        ) as response:
            await response.read()
            assert response.status != 503 or "Retry-After" in response.headers
            return response.status

    async def create_acme_origin(self) -> None:
        """Create the origin `acme` and upload its public key."""
        async with self._session.post(
            f"{self._url}/v1/depot/origins", json={"name": "acme"}
        ) as response:
            assert response.status == 201
        text = KEY.public.text()
        assert (
            await self.status(
                routes.KEY_UPLOAD, data=text, origin="acme", revision=KEY.key.revision
            )
            == 201
        )

    async def upload(self, package: Artifact, *, data: object = None) -> int:
        query = {"checksum": package.checksum, "target": str(package.target)}
        body = package.data if data is None else data
        return await self.status(
            routes.UPLOAD, query=query, data=body, **ident_params(package.ident)
        )

    async def promote(self, package: Artifact) -> int:
        return await self.status(routes.PROMOTE, channel="stable", **ident_params(package.ident))

    async def download(self, ident: Ident) -> tuple[int, str, int]:
        """Stream a package and return the status code, checksum and size."""
        digest, size = hashlib.blake2b(digest_size=32), 0
        async with self._session.get(
            f"{self._url}/v1{routes.DOWNLOAD.path(**ident_params(ident))}"
        ) as response:
            async for block in response.content.iter_chunked(MIB):
                digest.update(block)
                size += len(block)
            return response.status, digest.hexdigest(), size


def session(secret: str) -> aiohttp.ClientSession:
    """Create a session that sends the token and does not reuse connections."""
    return aiohttp.ClientSession(
        headers={"Authorization": f"Bearer {secret}"},
        connector=aiohttp.TCPConnector(force_close=True),
    )
