"""Tests for the HTTP routes for channels, which are named sets of releases such as `stable`.

Promoting a release adds it to a channel, and demoting removes it.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from depot import routes
from hart.target import Target
from tests.support.depot.artifacts import RELEASE, artifact, ident
from tests.support.depot.running_depot import RunningDepot, ident_params, running_depot

pytestmark = pytest.mark.asyncio


async def list_heads(depot: RunningDepot, channel: str, target: str = "x86_64-linux") -> list[str]:
    """Return the ident of the latest release of each package in a channel."""
    response = await depot.request(
        routes.CHANNEL_HEADS, query={"target": target}, origin="acme", channel=channel
    )
    assert response.status == 200
    assert (response.json["channel"], response.json["target"]) == (channel, target)
    return ["/".join(row.values()) for row in response.json["data"]]


async def test_channels_are_listed_in_byte_order_without_sandboxes(tmp_path: Path) -> None:
    """Sandbox channels are named `bldr-*`. An unknown origin has an empty list."""
    async with running_depot(tmp_path) as depot:
        token = await depot.create_acme_origin()
        for name in ("LTS-2024", "bar", "bldr-1"):
            created = await depot.request(
                routes.CHANNEL_CREATE, token=token, origin="acme", channel=name
            )
            assert created.status == 201
            assert set(created.json) == {
                "id",
                "owner_id",
                "name",
                "created_at",
                "updated_at",
                "origin",
            }
        listed = await depot.request(routes.CHANNEL_LIST, origin="acme")
        assert listed.json == [{"name": name} for name in ("LTS-2024", "bar", "stable", "unstable")]
        everything = await depot.request(
            routes.CHANNEL_LIST, query={"sandbox": "true"}, origin="acme"
        )
        assert {"name": "bldr-1"} in everything.json
        assert (await depot.request(routes.CHANNEL_LIST, origin="nobody")).json == []


async def test_only_maintainers_can_create_and_delete_channels(tmp_path: Path) -> None:
    """Everyone else gets 401. The built-in channels cannot be deleted."""
    async with running_depot(tmp_path) as depot:
        token = await depot.create_acme_origin()
        stranger = await depot.token("mallory")
        for route in (routes.CHANNEL_CREATE, routes.CHANNEL_DELETE):
            for unauthorized_token in (
                None,
                stranger,
                await depot.token("alice", "promote:acme/other"),
            ):
                assert (
                    await depot.request(
                        route, token=unauthorized_token, origin="acme", channel="rc"
                    )
                ).status == 401
        assert (
            await depot.request(routes.CHANNEL_CREATE, token=token, origin="acme", channel="rc")
        ).status == 201
        assert (
            await depot.request(routes.CHANNEL_CREATE, token=token, origin="acme", channel="rc")
        ).status == 409
        assert (
            await depot.request(routes.CHANNEL_CREATE, token=token, origin="acme", channel="_x")
        ).status == 422
        assert (
            await depot.request(routes.CHANNEL_DELETE, token=token, origin="acme", channel="stable")
        ).status == 403
        assert (
            await depot.request(routes.CHANNEL_DELETE, origin="acme", channel="stable")
        ).status == 401
        assert (
            await depot.request(routes.CHANNEL_DELETE, token=token, origin="acme", channel="rc")
        ).status == 200
        assert (
            await depot.request(routes.CHANNEL_DELETE, token=token, origin="acme", channel="rc")
        ).status == 404


async def test_promote_and_demote_change_the_latest_release(tmp_path: Path) -> None:
    """Promotion is idempotent, but demoting an absent release returns 400."""
    async with running_depot(tmp_path) as depot:
        token = await depot.create_acme_origin()
        old, new = (
            artifact(tmp_path / "w", ident(version="1.0")),
            artifact(tmp_path / "w", ident(version="2.0")),
        )
        for package in (old, new):
            assert (await depot.upload(package, token)).status == 201
            assert (await depot.promote(package, "stable", token)).status == 200
        assert (await depot.promote(new, "stable", token)).status == 200
        latest = await depot.request(
            routes.CHANNEL_LATEST, origin="acme", channel="stable", name="web"
        )
        assert latest.json["ident"]["version"] == "2.0"
        assert latest.headers["Cache-Control"] == routes.NO_CACHE
        demote = {
            "query": {"target": "x86_64-linux"},
            "channel": "stable",
            **ident_params(new.ident),
        }
        assert (await depot.request(routes.DEMOTE, token=token, **demote)).status == 200
        assert (await depot.request(routes.DEMOTE, token=token, **demote)).status == 400
        latest = await depot.request(
            routes.CHANNEL_LATEST, origin="acme", channel="stable", name="web"
        )
        assert latest.json["ident"]["version"] == "1.0"
        assert (
            await depot.request(routes.CHANNEL_PACKAGE, channel="stable", **ident_params(new.ident))
        ).status == 404
        assert (
            await depot.request(
                routes.CHANNEL_LATEST_OF_VERSION,
                origin="acme",
                channel="stable",
                name="web",
                version="2.0",
            )
        ).status == 404


async def test_unauthorized_or_invalid_promotion_is_rejected(tmp_path: Path) -> None:
    """Unauthorized callers get 401. A missing channel, package or target returns 404."""
    async with running_depot(tmp_path) as depot:
        token, package = await depot.create_acme_origin(), artifact(tmp_path / "w")
        await depot.upload(package, token)
        for unauthorized_token in (
            None,
            await depot.token("mallory"),
            await depot.token("alice", "publish:acme", "promote:acme/rc"),
        ):
            response = await depot.request(
                routes.PROMOTE,
                token=unauthorized_token,
                channel="stable",
                **ident_params(package.ident),
            )
            assert response.status == 401
        assert await list_heads(depot, "stable") == []
        assert (await depot.promote(package, "nowhere", token)).status == 404
        assert (
            await depot.promote(artifact(tmp_path / "w", ident("db")), "stable", token)
        ).status == 404
        on_arm = {"target": "aarch64-linux"}
        assert (
            await depot.request(
                routes.PROMOTE,
                token=token,
                query=on_arm,
                channel="stable",
                **ident_params(package.ident),
            )
        ).status == 404
        # A target that is not a known platform is invalid rather than missing.
        vms = {"target": "vax-vms"}
        assert (
            await depot.request(
                routes.PROMOTE,
                token=token,
                query=vms,
                channel="stable",
                **ident_params(package.ident),
            )
        ).status == 422


async def test_demotion_from_unstable_is_always_forbidden(tmp_path: Path) -> None:
    """The depot returns 403 before it checks anything else."""
    async with running_depot(tmp_path) as depot:
        assert (
            await depot.request(routes.DEMOTE, channel="unstable", **ident_params(ident()))
        ).status == 403


async def test_channel_scope_allows_promotion_only_to_that_channel(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        owner, package = await depot.create_acme_origin(), artifact(tmp_path / "w")
        await depot.upload(package, owner)
        await depot.request(routes.CHANNEL_CREATE, token=owner, origin="acme", channel="rc")
        ci_token = await depot.token("alice", "promote:acme/rc")
        assert (await depot.promote(package, "rc", ci_token)).status == 200
        assert (await depot.promote(package, "stable", ci_token)).status == 401


async def test_channel_heads_are_the_latest_release_of_each_package(tmp_path: Path) -> None:
    """The `target` parameter is required."""
    async with running_depot(tmp_path) as depot:
        token = await depot.create_acme_origin()
        for release_ident, target in (
            (ident("web", "1.9"), Target.X86_64_LINUX),
            (ident("web", "1.10"), Target.X86_64_LINUX),
            (ident("db", "3"), Target.X86_64_LINUX),
            (ident("web", "5"), Target.AARCH64_LINUX),
        ):
            await depot.upload(artifact(tmp_path / "w", release_ident, target=target), token)
        assert await list_heads(depot, "unstable") == [
            f"acme/db/3/{RELEASE}",
            f"acme/web/1.10/{RELEASE}",
        ]
        assert await list_heads(depot, "unstable", "aarch64-linux") == [f"acme/web/5/{RELEASE}"]
        assert await list_heads(depot, "nowhere") == []
        assert (
            await depot.request(routes.CHANNEL_HEADS, origin="acme", channel="stable")
        ).status == 400


async def test_whole_channels_are_promoted_and_demoted(tmp_path: Path) -> None:
    """A missing destination is created. It cannot be `unstable` or the source channel."""
    async with running_depot(tmp_path) as depot:
        token = await depot.create_acme_origin()
        for name in ("web", "db"):
            await depot.upload(artifact(tmp_path / "w", ident(name)), token)

        async def move(
            route: routes.Route, source: str, target: str, caller_token: str | None = token
        ) -> int:
            return (
                await depot.request(
                    route,
                    token=caller_token,
                    query={"channel": target},
                    origin="acme",
                    channel=source,
                )
            ).status

        assert await move(routes.PROMOTE_ALL, "unstable", "rc") == 200
        assert await list_heads(depot, "rc") == [
            f"acme/db/1.0/{RELEASE}",
            f"acme/web/1.0/{RELEASE}",
        ]
        # Demoting undoes the promotion: it removes the releases of `rc` from `stable`.
        assert await move(routes.PROMOTE_ALL, "rc", "stable") == 200
        assert await move(routes.DEMOTE_ALL, "rc", "stable") == 200
        assert await list_heads(depot, "stable") == []
        # These pairs of source and destination are invalid.
        assert await move(routes.PROMOTE_ALL, "rc", "rc") == 400
        assert await move(routes.PROMOTE_ALL, "rc", "unstable") == 400
        assert await move(routes.DEMOTE_ALL, "unstable", "rc") == 400
        assert await move(routes.PROMOTE_ALL, "nowhere", "stable") == 404
        # None of these callers may change `stable`.
        others = (
            None,
            await depot.token("bob"),
            await depot.token("alice", "promote:acme/rc"),
            await depot.token("alice", "publish:acme"),
        )
        for other in others:
            assert await move(routes.PROMOTE_ALL, "rc", "stable", other) == 401
            assert await move(routes.DEMOTE_ALL, "rc", "stable", other) == 401
        assert await list_heads(depot, "stable") == []
        # The token with the scope promote:acme/rc may still promote to `rc`.
        assert await move(routes.PROMOTE_ALL, "unstable", "rc", others[2]) == 200
        # The destination parameter is required.
        assert (
            await depot.request(routes.PROMOTE_ALL, token=token, origin="acme", channel="rc")
        ).status == 400


async def test_channel_packages_are_listed_in_ascending_order(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        token = await depot.create_acme_origin()
        for release_ident in (ident("web", "2"), ident("web", "1"), ident("db", "1")):
            await depot.upload(artifact(tmp_path / "w", release_ident), token)
        params = {"origin": "acme", "channel": "unstable"}
        for route, extra, expected in (
            (routes.CHANNEL_PKGS, {}, ["db/1", "web/1", "web/2"]),
            (routes.CHANNEL_LIST_NAME, {"name": "web"}, ["web/1", "web/2"]),
            (routes.CHANNEL_LIST_VERSION, {"name": "web", "version": "2"}, ["web/2"]),
        ):
            response = await depot.request(route, **params, **extra)
            assert [f"{row['name']}/{row['version']}" for row in response.json["data"]] == expected


async def test_missing_base_channel_falls_back_to_stable(tmp_path: Path) -> None:
    """Habitat 2 installs from `base`. An origin can override the fallback by creating it."""
    async with running_depot(tmp_path) as depot:
        token, package = await depot.create_acme_origin(), artifact(tmp_path / "w")
        await depot.upload(package, token)
        base = {"origin": "acme", "channel": "base"}
        assert (await depot.request(routes.CHANNEL_LATEST, name="web", **base)).status == 404
        await depot.promote(package, "stable", token)
        assert (await depot.request(routes.CHANNEL_LATEST, name="web", **base)).json[
            "checksum"
        ] == package.checksum
        assert (
            await depot.request(
                routes.CHANNEL_PACKAGE, channel="base", **ident_params(package.ident)
            )
        ).status == 200
        assert (await depot.request(routes.CHANNEL_PKGS, **base)).json["total_count"] == 1
        body = (
            await depot.request(routes.CHANNEL_HEADS, query={"target": "x86_64-linux"}, **base)
        ).json
        assert (body["channel"], len(body["data"])) == ("base", 1)
        assert (await depot.request(routes.CHANNEL_CREATE, token=token, **base)).status == 201
        assert (await depot.request(routes.CHANNEL_LATEST, name="web", **base)).status == 404
