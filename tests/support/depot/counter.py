"""DESCRIBE ME."""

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


def offer(made: Artifact, **changes: object) -> UploadParameters:
    fields: dict[str, object] = {
        "ident": made.ident,
        "target": made.target,
        "checksum": made.checksum,
    }
    return UploadParameters(**(fields | changes))  # type: ignore[arg-type]


class Counter:
    """A shop with a clerk: a store with the origin acme, and who may publish there."""

    def __init__(self, store: Store, clerk: StoredToken, max_bytes: int) -> None:
        self.store = store
        self.clerk = clerk
        self.publisher = UploadReceiver(store, max_bytes)

    async def publish(
        self,
        made: Artifact,
        *,
        data: bytes | None = None,
        announced: int | None = None,
        **changes: object,
    ) -> Package:
        content = made.data if data is None else data

        async def body() -> AsyncIterator[bytes]:
            for at in range(0, len(content), 1000):
                yield content[at : at + 1000]

        return await self.publisher.publish(
            offer(made, **changes), body(), by=self.clerk, announced=announced
        )

    async def refusal(self, made: Artifact, **changes: object) -> SteadError:
        """What it is refused with; and nothing is left of it."""
        before = sorted((self.store.directory / "blobs").glob("*/*"))
        head = await self.store.read(lambda reader: reader.get_audit_head())
        with pytest.raises(SteadError) as caught:
            await self.publish(made, **changes)  # type: ignore[arg-type]
        assert not list((self.store.directory / "tmp").iterdir())
        assert sorted((self.store.directory / "blobs").glob("*/*")) == before
        assert await self.store.read(lambda reader: reader.get_audit_head()) == head
        return caught.value


@asynccontextmanager
async def counter(directory: Path, max_bytes: int = MAX_BYTES) -> AsyncIterator[Counter]:
    store = await asyncio.to_thread(open_store, directory / "data")
    try:
        token = parse_token((await tokens.create(store, "alice", [], 60)).token)
        assert token is not None
        clerk = await store.read(lambda reader: reader.get_token(token.public_id))
        assert clerk is not None
        await store.write(lambda writer: writer.add_origin("acme", clerk.account_id), by="alice")
        await store.write(
            lambda writer: writer.add_key("acme", KEY.key.revision, KEY.public.text()),
            by="alice",
        )
        yield Counter(store, clerk, max_bytes)
    finally:
        await store.close()
