"""Populated depots for tests that inject storage failures."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from depot import routes
from depot.server.storage import locations
from depot.server.storage.locations import StorageLocations
from tests.support.depot.artifacts import artifact
from tests.support.depot.fake_store import FakeStore, fake_store
from tests.support.depot.running_depot import RunningDepot, running_depot


@asynccontextmanager
async def populated_depot(tmp_path: Path) -> AsyncIterator[tuple[RunningDepot, str]]:
    """Yield a running depot with one package and a secret key, and the owner's token."""
    async with running_depot(tmp_path / "data") as depot:
        owner = await depot.create_acme_origin()
        assert (await depot.upload(artifact(tmp_path / "w"), owner)).status == 201
        assert (await depot.request(routes.KEY_GENERATE, token=owner, origin="acme")).status == 201
        yield depot, owner


@asynccontextmanager
async def depot_with_object_store(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[tuple[FakeStore, RunningDepot, str]]:
    """Yield a fake object store, a populated depot that uses it, and the owner's token."""
    pytest.importorskip("obstore", reason="obstore is not installed")
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
        monkeypatch.setenv(name, "test")
    async with fake_store() as objects:
        monkeypatch.setattr(
            locations, "load_locations", lambda _directory: StorageLocations(blobs=objects.url)
        )
        async with populated_depot(tmp_path) as (depot, owner):
            yield objects, depot, owner
