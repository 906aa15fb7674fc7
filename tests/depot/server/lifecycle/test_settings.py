"""Private packages: members see them, and for all others they do not exist."""

from __future__ import annotations

from pathlib import Path

import pytest

from depot import routes
from tests.support.depot.artifacts import artifact, ident
from tests.support.depot.running_depot import RunningDepot, parts, running_depot

pytestmark = pytest.mark.asyncio

FIELDS = {"id", "origin", "name", "visibility", "owner_id", "hidden", "created_at", "updated_at"}


async def listed(depot: RunningDepot, token: str | None, path: str) -> list[str]:
    answer = await depot.ask(path, token=token)
    assert answer.status == 200
    rows = answer.json if isinstance(answer.json, list) else answer.json["data"]
    return [row.get("release") or row.get("latest") or row["name"] for row in rows]


async def test_lists_leave_private_releases_out(tmp_path: Path) -> None:
    """Of an origin, a name, a channel, a search; the newest that one may see counts as the
    newest.
    """
    old, new = ident(release="20260101000000"), ident(release="20260102000000")
    async with running_depot(tmp_path / "depot") as depot:
        owner, stranger = await depot.acme(), await depot.token("stranger")
        for of in (old, new):
            assert (await depot.upload(artifact(tmp_path / "w", of), owner)).status == 201
        assert (
            await depot.ask(routes.VISIBILITY, token=owner, visibility="private", **parts(new))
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
                assert await listed(depot, token, path) == [old.release], path
            assert new.release in await listed(depot, owner, path), path
        versions = "/depot/pkgs/acme/web/versions"
        assert (await listed(depot, None, versions), await listed(depot, owner, versions)) == (
            [old.release],
            [new.release],
        )
        for path in (
            "/depot/pkgs/acme/web/latest",
            "/depot/channels/acme/unstable/pkgs/web/latest",
        ):
            assert (await depot.ask(path)).json["ident"]["release"] == old.release
            assert (await depot.ask(path, token=owner)).json["ident"]["release"] == new.release


async def test_no_cache_keeps_what_is_private(tmp_path: Path) -> None:
    """Neither the depot's own, nor one in front of it."""
    async with running_depot(tmp_path / "depot") as depot:
        owner, made = await depot.acme(), artifact(tmp_path / "w")
        assert (await depot.upload(made, owner)).status == 201
        for _ in range(2):
            assert (await depot.ask(routes.DOWNLOAD, **parts(made.ident))).headers[
                "Cache-Control"
            ] == routes.CACHE_YEAR
        assert (await depot.ask(routes.LIST_ORIGIN, token=owner, origin="acme")).headers[
            "Cache-Control"
        ] == routes.NO_CACHE
        assert (
            await depot.ask(
                routes.VISIBILITY, token=owner, visibility="private", **parts(made.ident)
            )
        ).status == 200
        for route in (routes.DOWNLOAD, routes.PACKAGE):
            mine = await depot.ask(route, token=owner, **parts(made.ident))
            assert (mine.status, mine.headers["Cache-Control"]) == (200, routes.NO_CACHE)
            assert (await depot.ask(route, **parts(made.ident))).status == 404


async def test_new_releases_are_as_their_package_and_first_as_their_origin(tmp_path: Path) -> None:
    """A change of the settings leaves the releases before as they are."""
    async with running_depot(tmp_path / "depot") as depot:
        owner = await depot.acme()
        await depot.ask(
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
        place = {"origin": "acme", "name": "web"}
        shown = await depot.ask(routes.SETTINGS_SHOW, token=owner, **place)
        assert (set(shown.json), shown.json["visibility"]) == (FIELDS, "private")
        changed = await depot.ask(
            routes.SETTINGS_UPDATE, token=owner, json={"visibility": "public"}, **place
        )
        assert changed.json["visibility"] == "public"
        assert (await depot.upload(second, owner)).status == 201
        assert await listed(depot, None, "/depot/acme/pkgs") == ["web"]
        assert [
            (await depot.ask(routes.PACKAGE, **parts(each.ident))).status
            for each in (first, second)
        ] == [404, 200]
