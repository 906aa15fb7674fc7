"""A harness that publishes artifacts directly to a depot's store, without HTTP."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from depot.server import tokens
from depot.server.access import StoredToken, parse_token
from depot.server.database.catalog import Package
from depot.server.publish import UploadParameters, UploadReceiver
from depot.server.store import Store, open_store
from steadlib.errors import (
    SteadError,
)
from tests.support.depot.artifacts import KEY, Artifact

MAX_BYTES = 1 << 20


def make_upload_parameters(package: Artifact, **changes: object) -> UploadParameters:
    """Return the upload parameters for an artifact, with `changes` applied."""
    fields: dict[str, object] = {
        "ident": package.ident,
        "target": package.target,
        "checksum": package.checksum,
    }
    return UploadParameters(**(fields | changes))  # type: ignore[arg-type]


class Uploader:
    """A store with the origin acme, and a token that may publish to it."""

    def __init__(self, store: Store, stored_token: StoredToken, max_bytes: int) -> None:
        self.store = store
        self.token = stored_token
        self.publisher = UploadReceiver(store, max_bytes)

    async def publish(
        self,
        package: Artifact,
        *,
        data: bytes | None = None,
        announced: int | None = None,
        **changes: object,
    ) -> Package:
        content = package.data if data is None else data

        async def body() -> AsyncIterator[bytes]:
            for offset in range(0, len(content), 1000):
                yield content[offset : offset + 1000]

        return await self.publisher.publish(
            make_upload_parameters(package, **changes), body(), by=self.token, announced=announced
        )

    async def expect_rejection(self, package: Artifact, **changes: object) -> SteadError:
        """Attempt an upload, assert that it fails without side effects, and return the error."""
        before = sorted((self.store.directory / "blobs").glob("*/*"))
        head = await self.store.read(lambda reader: reader.get_audit_head())
        with pytest.raises(SteadError) as caught:
            await self.publish(package, **changes)  # type: ignore[arg-type]
        assert not list((self.store.directory / "tmp").iterdir())
        assert sorted((self.store.directory / "blobs").glob("*/*")) == before
        assert await self.store.read(lambda reader: reader.get_audit_head()) == head
        return caught.value


@asynccontextmanager
async def open_uploader(directory: Path, max_bytes: int = MAX_BYTES) -> AsyncIterator[Uploader]:
    """Open a store in `directory` with the origin acme and its signing key."""
    store = await asyncio.to_thread(open_store, directory / "data")
    try:
        token = parse_token((await tokens.create(store, "alice", [], 60)).token)
        assert token is not None
        stored_token = await store.read(lambda reader: reader.get_token(token.public_id))
        assert stored_token is not None
        await store.write(
            lambda writer: writer.add_origin("acme", stored_token.account_id), by="alice"
        )
        await store.write(
            lambda writer: writer.add_key("acme", KEY.key.revision, KEY.public.text()),
            by="alice",
        )
        yield Uploader(store, stored_token, max_bytes)
    finally:
        await store.close()
