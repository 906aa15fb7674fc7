"""Tests for package visibility: only members of an origin can see its private packages."""

from __future__ import annotations

from pathlib import Path

import pytest

from depot import routes
from tests.support.depot.artifacts import artifact, ident
from tests.support.depot.running_depot import RunningDepot, ident_params, running_depot

pytestmark = pytest.mark.asyncio

FIELDS = {"id", "origin", "name", "visibility", "owner_id", "hidden", "created_at", "updated_at"}


async def list_releases(depot: RunningDepot, token: str | None, path: str) -> list[str]:
    """Return the release in each row of a list, or the package name if the row has none."""
    response = await depot.request(path, token=token)
    assert response.status == 200
    rows = response.json if isinstance(response.json, list) else response.json["data"]
    return [row.get("release") or row.get("latest") or row["name"] for row in rows]


async def test_lists_omit_private_releases_for_non_members(tmp_path: Path) -> None:
    """The latest release is the latest one that the caller can see."""
    old, new = ident(release="20260101000000"), ident(release="20260102000000")
    async with running_depot(tmp_path / "depot") as depot:
        owner, stranger = await depot.create_acme_origin(), await depot.token("stranger")
        for release_ident in (old, new):
            assert (
                await depot.upload(artifact(tmp_path / "w", release_ident), owner)
            ).status == 201
        assert (
            await depot.request(
                routes.VISIBILITY, token=owner, visibility="private", **ident_params(new)
            )
        ).status == 200
        for path in (
            "/depot/pkgs/acme",
            "/depot/pkgs/acme/web",
            "/depot/pkgs/acme/web/1.0",
            "/depot/pkgs/search/web",
            "/depot/channels/acme/unstable/pkgs",
            "/depot/channels/acme/unstable/pkgs/_latest?target=x86_64-linux",
        ):
            for token in (None, stranger):
                assert await list_releases(depot, token, path) == [old.release], path
            assert new.release in await list_releases(depot, owner, path), path
        versions = "/depot/pkgs/acme/web/versions"
        assert (
            await list_releases(depot, None, versions),
            await list_releases(depot, owner, versions),
        ) == (
            [old.release],
            [new.release],
        )
        for path in (
            "/depot/pkgs/acme/web/latest",
            "/depot/channels/acme/unstable/pkgs/web/latest",
        ):
            assert (await depot.request(path)).json["ident"]["release"] == old.release
            assert (await depot.request(path, token=owner)).json["ident"]["release"] == new.release


async def test_private_responses_are_not_cached(tmp_path: Path) -> None:
    """This also applies to HTTP proxies."""
    async with running_depot(tmp_path / "depot") as depot:
        owner, package = await depot.create_acme_origin(), artifact(tmp_path / "w")
        assert (await depot.upload(package, owner)).status == 201
        # Read the package while it is still public.
        for _ in range(2):
            assert (await depot.request(routes.DOWNLOAD, **ident_params(package.ident))).headers[
                "Cache-Control"
            ] == routes.CACHE_YEAR
        assert (await depot.request(routes.LIST_ORIGIN, token=owner, origin="acme")).headers[
            "Cache-Control"
        ] == routes.NO_CACHE
        assert (
            await depot.request(
                routes.VISIBILITY, token=owner, visibility="private", **ident_params(package.ident)
            )
        ).status == 200
        for route in (routes.DOWNLOAD, routes.PACKAGE):
            response = await depot.request(route, token=owner, **ident_params(package.ident))
            assert (response.status, response.headers["Cache-Control"]) == (200, routes.NO_CACHE)
            assert (await depot.request(route, **ident_params(package.ident))).status == 404


async def test_new_release_inherits_visibility_from_its_package_or_origin(tmp_path: Path) -> None:
    """Changing the setting does not affect existing releases."""
    async with running_depot(tmp_path / "depot") as depot:
        owner = await depot.create_acme_origin()
        await depot.request(
            routes.ORIGIN_CHANGE,
            token=owner,
            origin="acme",
            json={"default_package_visibility": "private"},
        )
        first, second = (
            artifact(tmp_path / "w", ident(version="1")),
            artifact(tmp_path / "w", ident(version="2")),
        )
        assert (await depot.upload(first, owner)).status == 201
        params = {"origin": "acme", "name": "web"}
        response = await depot.request(routes.SETTINGS_SHOW, token=owner, **params)
        assert (set(response.json), response.json["visibility"]) == (FIELDS, "private")
        changed = await depot.request(
            routes.SETTINGS_UPDATE, token=owner, json={"visibility": "public"}, **params
        )
        assert changed.json["visibility"] == "public"
        assert (await depot.upload(second, owner)).status == 201
        assert await list_releases(depot, None, "/depot/acme/pkgs") == ["web"]
        assert [
            (await depot.request(routes.PACKAGE, **ident_params(package.ident))).status
            for package in (first, second)
        ] == [404, 200]
