"""Tests for a mirror: a depot that fetches and caches packages from an upstream depot.

`source` is the upstream. A notice marks a release as yanked (withdrawn) or a package as deprecated.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from depot import routes
from depot.channel_state import ChannelState, sign
from depot.client import lifecycle
from depot.server import access
from depot.server.accounts_and_login.openid_routes import resolve_account
from depot.server.database.sqlite_writer import SqliteWriter
from depot.server.mirror import upstream
from hart.ident import Ident
from hart.target import Target
from tests.support.depot.artifacts import KEY, RELEASE, SECOND_KEY, artifact, ident
from tests.support.depot.mirrors import get_latest_version, publish, upstream_and_mirror
from tests.support.depot.running_depot import ident_params, running_depot
from tests.support.errors import raises_error

pytestmark = pytest.mark.asyncio


@pytest.fixture(autouse=True)
def _always_refresh(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(upstream, "RECHECK_INTERVAL_S", 0.0)
    monkeypatch.setattr(upstream, "REFRESH_WAIT_S", 60.0)  # A busy machine is not a hung upstream.


async def test_cached_package_is_served_when_the_upstream_is_down(
    tmp_path: Path,
) -> None:
    async with running_depot(tmp_path / "second") as standalone:
        assert await get_latest_version(standalone) is None
    async with running_depot(tmp_path / "first") as source:
        token = await source.create_acme_origin()
        package = await publish(source, token, artifact(tmp_path / "w", ident(version="1.0")))
        async with running_depot(tmp_path / "second", upstream=source.url) as mirror:
            assert await get_latest_version(mirror) == "1.0"
            assert (
                await mirror.request(routes.KEY_LATEST, origin="acme")
            ).data.decode() == KEY.public.text()
    # The upstream has now stopped.
    async with running_depot(tmp_path / "second", upstream=source.url) as offline_mirror:
        assert await get_latest_version(offline_mirror) == "1.0"
        assert (
            await offline_mirror.request(routes.DOWNLOAD, **ident_params(package.ident))
        ).data == package.data


async def test_mirror_follows_promotions_and_demotions(tmp_path: Path) -> None:
    async with upstream_and_mirror(tmp_path) as (source, token, mirror):
        await publish(source, token, artifact(tmp_path / "w", ident(version="1.0")))
        assert await get_latest_version(mirror) == "1.0"
        bad = await publish(source, token, artifact(tmp_path / "w", ident(version="2.0")))
        assert await get_latest_version(mirror) == "2.0"
        response = await source.request(
            routes.DEMOTE, token=token, channel="stable", **ident_params(bad.ident)
        )
        assert response.status == 200
        assert await get_latest_version(mirror) == "1.0"
        assert await get_latest_version(mirror, "unstable") == "2.0"
        assert await get_latest_version(mirror, "nightly") is None


@pytest.mark.parametrize("channel", ["stable", "unstable"])
async def test_mirror_follows_added_and_removed_notices_of_cached_releases(
    tmp_path: Path, channel: str
) -> None:
    async with upstream_and_mirror(tmp_path) as (source, token, mirror):
        await publish(source, token, artifact(tmp_path / "w", ident(version="1.0")))
        bad = await publish(source, token, artifact(tmp_path / "w", ident(version="2.0")))
        assert await get_latest_version(mirror, channel) == "2.0"
        params = ident_params(bad.ident)
        assert (
            await source.request(
                routes.RELEASE_NOTICE, token=token, json={"reason": "loses data"}, **params
            )
        ).status == 204
        assert (await mirror.request(routes.PACKAGE, **params)).json["yanked"] == "loses data"
        assert await get_latest_version(mirror, channel) == "1.0"
        assert (
            await source.request(routes.RELEASE_NOTICE_REMOVE, token=token, **params)
        ).status == 204
        assert await get_latest_version(mirror, channel) == "2.0"


async def test_first_fetch_of_a_release_includes_its_notices(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The mirror fetches the origin's notices before it has the release."""
    async with upstream_and_mirror(tmp_path) as (source, token, mirror):
        bad = await publish(source, token, artifact(tmp_path / "w", ident(version="2.0")))
        for json, route, params in (
            ({"reason": "loses data"}, routes.RELEASE_NOTICE, ident_params(bad.ident)),
            (
                {"reason": "old", "successor": "acme/new"},
                routes.PACKAGE_NOTICE,
                {"origin": "acme", "name": "web"},
            ),
        ):
            assert (await source.request(route, token=token, json=json, **params)).status == 204
        monkeypatch.setattr(upstream, "RECHECK_INTERVAL_S", 1000.0)
        body = (await mirror.request(routes.PACKAGE, **ident_params(bad.ident))).json
        assert (body["yanked"], body["deprecated"]) == (
            "loses data",
            {"reason": "old", "successor": "acme/new"},
        )
        assert [
            row["package"]
            for row in (await mirror.request(routes.NOTICES, origin="acme")).json["data"]
        ] == ["acme/web", str(bad.ident)]


async def test_release_stays_yanked_when_the_upstream_makes_it_private(tmp_path: Path) -> None:
    """The upstream then hides the notice, and the mirror refreshes notices and channels
    separately.
    """
    async with upstream_and_mirror(tmp_path) as (source, token, mirror):
        for version in ("1.0", "2.0"):
            package = await publish(source, token, artifact(tmp_path / "w", ident(version=version)))
            assert await get_latest_version(mirror, "unstable") == version
        params = ident_params(package.ident)
        assert (
            await source.request(
                routes.RELEASE_NOTICE, token=token, json={"reason": "loses data"}, **params
            )
        ).status == 204
        # The first iteration checks the public release, and the second the private one.
        for _ in range(2):
            body = (await mirror.request(routes.NOTICES, origin="acme")).json["data"]
            assert [row["package"] for row in body] == [str(package.ident)]
            assert (
                await source.request(routes.VISIBILITY, token=token, visibility="private", **params)
            ).status == 200


async def test_yanked_release_is_skipped_when_the_upstream_has_no_notice_list(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Older versions of the depot do not provide that list."""
    monkeypatch.setattr(lifecycle, "notices", return_no_notices)
    async with upstream_and_mirror(tmp_path) as (source, token, mirror):
        await publish(source, token, artifact(tmp_path / "w", ident(version="1.0")))
        bad = await publish(source, token, artifact(tmp_path / "w", ident(version="2.0")))
        for route, version in (
            (routes.RELEASE_NOTICE_REMOVE, "2.0"),
            (routes.RELEASE_NOTICE, "1.0"),
            (routes.RELEASE_NOTICE_REMOVE, "2.0"),
        ):
            assert (
                await source.request(
                    route, token=token, json={"reason": "loses data"}, **ident_params(bad.ident)
                )
            ).status == 204
            assert await get_latest_version(mirror, "unstable") == version


async def return_no_notices(*_: object) -> None: ...


async def test_deleting_one_target_does_not_yank_the_other(tmp_path: Path) -> None:
    """A notice applies to all targets of a release."""
    async with upstream_and_mirror(tmp_path) as (source, token, mirror):
        for target in (Target.X86_64_LINUX, Target.AARCH64_LINUX):
            package = await publish(
                source,
                token,
                artifact(tmp_path / target, ident(version="2.0"), target=target),
                stable=False,
            )
            assert await get_latest_version(mirror, "unstable", target=target) == "2.0"
        await source.request(
            routes.PACKAGE_DELETE,
            token=token,
            query={"target": Target.AARCH64_LINUX},
            **ident_params(package.ident),
        )
        # This request makes the mirror notice the deletion.
        await get_latest_version(mirror, "unstable", target=Target.AARCH64_LINUX)
        assert (await mirror.request(routes.PACKAGE, **ident_params(package.ident))).json.get(
            "yanked"
        ) is None


async def test_mirror_follows_channel_membership_of_an_older_version(tmp_path: Path) -> None:
    async with upstream_and_mirror(tmp_path) as (source, token, mirror):
        old = await publish(source, token, artifact(tmp_path / "w", ident(version="1.0")))
        await publish(source, token, artifact(tmp_path / "w", ident(version="2.0")))
        params = {"origin": "acme", "channel": "stable", "name": "web", "version": "1.0"}
        assert (await mirror.request(routes.CHANNEL_LATEST_OF_VERSION, **params)).status == 200
        assert await get_latest_version(mirror) == "2.0"
        query = {"target": str(old.target)}
        assert (
            await source.request(
                routes.DEMOTE, token=token, query=query, channel="stable", **ident_params(old.ident)
            )
        ).status == 200
        assert (await mirror.request(routes.CHANNEL_LATEST_OF_VERSION, **params)).status == 404
        assert await get_latest_version(mirror) == "2.0"


async def test_release_hidden_by_the_upstream_is_not_latest(tmp_path: Path) -> None:
    """The cached release stays in `unstable`, and is selected again once it is public."""
    async with upstream_and_mirror(tmp_path) as (source, token, mirror):
        await publish(source, token, artifact(tmp_path / "w", ident(version="1.0")))
        package = await publish(source, token, artifact(tmp_path / "w", ident(version="2.0")))
        for visibility, version in (("public", "2.0"), ("private", "1.0"), ("public", "2.0")):
            assert (
                await source.request(
                    routes.VISIBILITY,
                    token=token,
                    visibility=visibility,
                    **ident_params(package.ident),
                )
            ).status == 200
            assert await get_latest_version(mirror, "unstable") == version
        assert (
            await mirror.request(routes.DOWNLOAD, **ident_params(package.ident))
        ).data == package.data


async def test_mirror_propagates_key_revocations(tmp_path: Path) -> None:
    """This must work even if no host follows the channel that revokes the key."""
    async with upstream_and_mirror(tmp_path) as (source, token, mirror):
        package = await publish(source, token, artifact(tmp_path / "w"), stable=False)
        assert (await mirror.request(routes.DOWNLOAD, **ident_params(package.ident))).status == 200
        text, params = SECOND_KEY.public.text(), {"origin": "acme", "channel": "stable"}
        assert (
            await source.request(
                routes.KEY_UPLOAD,
                token=token,
                data=text,
                origin="acme",
                revision=SECOND_KEY.key.revision,
            )
        ).status == 201
        # A key is revoked by listing it in a signed channel state.
        state = ChannelState(
            origin="acme", channel="stable", version=1, expires_us=1, lasts_days=1, releases={}
        )
        signed = sign(replace(state, revoked=frozenset({KEY.key})), SECOND_KEY)
        assert (
            await source.request(routes.CHANNEL_SIGN, token=token, data=signed, **params)
        ).status == 201
        assert (await mirror.request(routes.PACKAGE, **ident_params(package.ident))).json[
            "revoked_in"
        ] == "stable"
        assert (await mirror.request(routes.CHANNEL_STATE, **params)).data == signed
        renewed = sign(replace(state, version=2, revoked=frozenset({KEY.key})), SECOND_KEY)
        assert (
            await source.request(routes.CHANNEL_SIGN, token=token, data=renewed, **params)
        ).status == 201
        assert (await mirror.request(routes.CHANNEL_STATE, **params)).data == renewed


async def test_release_is_fetched_by_full_ident(tmp_path: Path) -> None:
    async with upstream_and_mirror(tmp_path) as (source, token, mirror):
        package = await publish(source, token, artifact(tmp_path / "w"), stable=False)
        assert (
            await mirror.request(routes.DOWNLOAD, **ident_params(package.ident))
        ).data == package.data


async def test_long_poll_returns_an_upstream_change(tmp_path: Path) -> None:
    async with upstream_and_mirror(tmp_path) as (source, token, mirror):
        old = await publish(source, token, artifact(tmp_path / "w", ident(version="1.0")))
        await publish(source, token, artifact(tmp_path / "w", ident(version="2.0")))
        # A long poll blocks for up to `wait` seconds while the latest release equals `known`.
        assert await get_latest_version(mirror, wait="30", known=str(old.ident)) == "2.0"
        assert (
            await get_latest_version(mirror, wait="0.1", known=f"acme/web/2.0/{RELEASE}") == "2.0"
        )


async def test_local_origin_is_not_mirrored(tmp_path: Path) -> None:
    """The origin was created before the depot became a mirror."""
    async with (
        running_depot(tmp_path / "first") as source,
        running_depot(tmp_path / "second") as standalone,
    ):
        await publish(source, await source.create_acme_origin(), artifact(tmp_path / "w"))
        local_token = await standalone.create_acme_origin("bob")
    async with (
        running_depot(tmp_path / "first") as source,
        running_depot(tmp_path / "second", upstream=source.url) as mirror,
    ):
        assert await get_latest_version(mirror) is None
        await publish(
            mirror, local_token, artifact(tmp_path / "w", Ident("acme", "web", "0.9", RELEASE))
        )
        assert await get_latest_version(mirror) == "0.9"


async def test_upstream_origin_cannot_be_created_on_the_mirror(tmp_path: Path) -> None:
    """Otherwise hosts would get the squatter's packages.

    No origin can be created while the upstream is unreachable.
    """
    async with upstream_and_mirror(tmp_path) as (source, token, mirror):
        await publish(source, token, artifact(tmp_path / "w"))
        mallory = await mirror.token("mallory")
        refused = await mirror.request(routes.ORIGIN_CREATE, token=mallory, json={"name": "acme"})
        assert (refused.status, b"already exists in the upstream depot" in refused.data) == (
            409,
            True,
        )
        assert (
            await mirror.request(routes.ORIGIN_CREATE, token=mallory, json={"name": "mine"})
        ).status == 201
        assert await get_latest_version(mirror) == "1.0"
    async with running_depot(tmp_path / "second", upstream=source.url) as offline_mirror:
        refused = await offline_mirror.request(
            routes.ORIGIN_CREATE, token=mallory, json={"name": "other"}
        )
        assert (refused.status, b"is not responding" in refused.data) == (503, True)


async def test_user_cannot_claim_the_account_that_owns_mirrored_origins(tmp_path: Path) -> None:
    """The name `upstream` is reserved, both for OpenID sign-ins and for new tokens."""
    claims = {"sub": "17", "preferred_username": "upstream"}
    async with upstream_and_mirror(tmp_path) as (source, token, mirror):
        await publish(source, token, artifact(tmp_path / "w"))
        name = await mirror.store.write(
            lambda writer: resolve_account(
                writer, "https://login.example.org", claims, linking_token=None
            ),
            by=access.OPENID_ACCOUNT,
        )
        # The account is named after the `sub` claim instead.
        assert name == "17"
        with raises_error("format", thing="account upstream"):
            await mirror.token("upstream")
        assert await get_latest_version(mirror) == "1.0"
        params = {"origin": "acme", "revision": SECOND_KEY.key.revision}
        user_token = await mirror.token(name)
        assert (
            await mirror.request(
                routes.KEY_UPLOAD, token=user_token, data=SECOND_KEY.public.text(), **params
            )
        ).status == 403


async def test_existing_account_named_upstream_does_not_own_mirrored_origins(
    tmp_path: Path,
) -> None:
    """The account was created before the depot became a mirror."""

    def create(writer: SqliteWriter) -> None:
        writer.execute("INSERT INTO accounts (name, created_us) VALUES ('upstream', 1)")
        writer.record_audit("account.create", "upstream")

    async with upstream_and_mirror(tmp_path) as (source, token, mirror):
        await publish(source, token, artifact(tmp_path / "w"))
        await mirror.store.write(create, by=access.CONSOLE_ACCOUNT)
        user_token = await mirror.token("upstream")
        assert (
            await mirror.request(routes.ORIGIN_CREATE, token=user_token, json={"name": "mine"})
        ).status == 201
        assert await get_latest_version(mirror) == "1.0"
        assert (await mirror.request(routes.ORIGIN_SHOW, origin="acme")).json[
            "owner_account"
        ] == "(upstream)"
        assert [
            row["name"]
            for row in (await mirror.request(routes.USER_ORIGINS, token=user_token)).json
        ] == ["mine"]


async def test_resource_missing_from_both_depots_returns_404(tmp_path: Path) -> None:
    async with upstream_and_mirror(tmp_path) as (_, _, mirror):
        assert (await mirror.request(routes.ORIGIN_SHOW, origin="nobody")).status == 404
        assert (
            await mirror.request(
                routes.PACKAGE, origin="acme", name="none", version="1", release=RELEASE
            )
        ).status == 404
        assert (
            await mirror.request(
                routes.PACKAGE, origin="acme", name="none", version="1", release="x"
            )
        ).status == 404


async def test_mirror_serves_each_client_its_package_format(tmp_path: Path) -> None:
    """A Habitat client requests the release after the mirror has cached it in Stead's format."""
    async with upstream_and_mirror(tmp_path) as (source, token, mirror):
        stead = await publish(source, token, artifact(tmp_path / "w", blocks=True))
        habitat = await publish(source, token, artifact(tmp_path / "w"), stable=False)
        for package, query in ((stead, routes.READS_STEAD), (habitat, {})):
            response = await mirror.request(
                routes.DOWNLOAD, query=dict(query), **ident_params(package.ident)
            )
            assert response.data == package.data
