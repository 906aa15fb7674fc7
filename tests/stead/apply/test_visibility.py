"""A fleet's builds do not become public in an outside depot."""

import asyncio

import pytest
from msgspec.structs import replace

from depot.client import lifecycle
from depot.client.api import Depot
from stead.apply.packages import public_depot_check
from steadlib.errors import ConflictError
from tests.support.depot.artifacts import artifact, ident
from tests.support.depot.running_depot import running_depot
from tests.support.fleet_planning import build_file

pytestmark = pytest.mark.asyncio


@pytest.fixture(autouse=True)
def remote_depot(monkeypatch):
    monkeypatch.setattr(public_depot_check, "is_loopback", lambda _: False)


async def may_upload(depot, previous=None, **settings):
    fleet = replace(build_file(fleet={"depot": depot.url, **settings}), origin="acme")
    try:
        await asyncio.to_thread(
            public_depot_check.refuse_public_upload, fleet, previous, "x86_64-linux"
        )
    except ConflictError:
        return False
    return True


async def test_the_origin_and_the_package_must_be_private_unless_the_file_says_otherwise(tmp_path):
    async with running_depot(tmp_path / "depot") as depot:
        token, release = await depot.create_acme_origin(), ident()
        assert not await may_upload(depot)
        assert await may_upload(depot, **{"public-packages": True})
        assert (await depot.upload(artifact(tmp_path, release), token)).status == 201
        async with Depot(depot.url, token=token) as owner:
            await lifecycle.set_default_visibility(owner, "acme", "private")
            assert await may_upload(depot)
            assert not await may_upload(depot, str(release))
            await lifecycle.set_visibility(owner, release.family, "private")
            assert await may_upload(depot, str(release))


async def test_a_private_depot_needs_no_private_origin(tmp_path):
    async with running_depot(tmp_path / "depot", is_private=True) as depot:
        await depot.create_acme_origin()
        assert await may_upload(depot)
