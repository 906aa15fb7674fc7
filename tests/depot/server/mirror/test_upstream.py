"""A depot that follows another one: two servers, and what hosts get from the second."""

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
from steadlib.errors import FormatError
from tests.support.depot.artifacts import KEY, RELEASE, STRANGER, artifact, ident
from tests.support.depot.mirrors import newest, publish, two
from tests.support.depot.running_depot import parts, running_depot

pytestmark = pytest.mark.asyncio


@pytest.fixture(autouse=True)
def _ask_each_time(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(upstream, "RECHECK_INTERVAL_S", 0.0)
    monkeypatch.setattr(upstream, "REFRESH_WAIT_S", 60.0)  # A busy machine is not a hung upstream.


async def test_a_package_is_fetched_once_and_stays_when_the_upstream_is_gone(
    tmp_path: Path,
) -> None:
    async with running_depot(tmp_path / "second") as before:
        assert await newest(before) is None
    async with running_depot(tmp_path / "first") as first:
        token = await first.acme()
        made = await publish(first, token, artifact(tmp_path / "w", ident(version="1.0")))
        async with running_depot(tmp_path / "second", upstream=first.url) as second:
            assert await newest(second) == "1.0"
            assert (
                await second.ask(routes.KEY_LATEST, origin="acme")
            ).data.decode() == KEY.public.text()
    async with running_depot(tmp_path / "second", upstream=first.url) as alone:
        assert await newest(alone) == "1.0"
        assert (await alone.ask(routes.DOWNLOAD, **parts(made.ident))).data == made.data


async def test_a_channel_leads_where_it_leads_in_the_upstream(tmp_path: Path) -> None:
    """Promotions and demotions are followed."""
    async with two(tmp_path) as (first, token, second):
        await publish(first, token, artifact(tmp_path / "w", ident(version="1.0")))
        assert await newest(second) == "1.0"
        bad = await publish(first, token, artifact(tmp_path / "w", ident(version="2.0")))
        assert await newest(second) == "2.0"
        done = await first.ask(routes.DEMOTE, token=token, channel="stable", **parts(bad.ident))
        assert done.status == 200
        assert await newest(second) == "1.0"
        assert await newest(second, "unstable") == "2.0"
        assert await newest(second, "nightly") is None


@pytest.mark.parametrize("channel", ["stable", "unstable"])
async def test_notices_are_those_of_the_upstream(tmp_path: Path, channel: str) -> None:
    """Also for releases that were fetched before, and when they are taken back."""
    async with two(tmp_path) as (first, token, second):
        await publish(first, token, artifact(tmp_path / "w", ident(version="1.0")))
        bad = await publish(first, token, artifact(tmp_path / "w", ident(version="2.0")))
        assert await newest(second, channel) == "2.0"
        place = parts(bad.ident)
        assert (
            await first.ask(
                routes.RELEASE_NOTICE, token=token, json={"reason": "loses data"}, **place
            )
        ).status == 204
        assert (await second.ask(routes.PACKAGE, **place)).json["yanked"] == "loses data"
        assert await newest(second, channel) == "1.0"
        assert (await first.ask(routes.RELEASE_NOTICE_REMOVE, token=token, **place)).status == 204
        assert await newest(second, channel) == "2.0"


async def test_a_yanked_release_says_so_at_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It is fetched after the notices of its origin were."""
    async with two(tmp_path) as (first, token, second):
        bad = await publish(first, token, artifact(tmp_path / "w", ident(version="2.0")))
        for json, route, about in (
            ({"reason": "loses data"}, routes.RELEASE_NOTICE, parts(bad.ident)),
            (
                {"reason": "old", "successor": "acme/new"},
                routes.PACKAGE_NOTICE,
                {"origin": "acme", "name": "web"},
            ),
        ):
            assert (await first.ask(route, token=token, json=json, **about)).status == 204
        monkeypatch.setattr(upstream, "RECHECK_INTERVAL_S", 1000.0)
        told = (await second.ask(routes.PACKAGE, **parts(bad.ident))).json
        assert (told["yanked"], told["deprecated"]) == (
            "loses data",
            {"reason": "old", "successor": "acme/new"},
        )
        assert [
            each["package"]
            for each in (await second.ask(routes.NOTICES, origin="acme")).json["data"]
        ] == ["acme/web", str(bad.ident)]


async def test_a_yanked_release_does_not_come_back_when_it_is_hidden(tmp_path: Path) -> None:
    """The upstream shows its notice no longer, and the second depot looks at notices and channels
    at different times.
    """
    async with two(tmp_path) as (first, token, second):
        for version in ("1.0", "2.0"):
            made = await publish(first, token, artifact(tmp_path / "w", ident(version=version)))
            assert await newest(second, "unstable") == version
        place = parts(made.ident)
        assert (
            await first.ask(
                routes.RELEASE_NOTICE, token=token, json={"reason": "loses data"}, **place
            )
        ).status == 204
        for _ in range(2):
            told = (await second.ask(routes.NOTICES, origin="acme")).json["data"]
            assert [each["package"] for each in told] == [str(made.ident)]
            assert (
                await first.ask(routes.VISIBILITY, token=token, visibility="private", **place)
            ).status == 200


async def test_a_yanked_release_of_an_earlier_depot_is_not_chosen(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Which has no list of notices."""
    monkeypatch.setattr(lifecycle, "notices", no_list)
    async with two(tmp_path) as (first, token, second):
        await publish(first, token, artifact(tmp_path / "w", ident(version="1.0")))
        bad = await publish(first, token, artifact(tmp_path / "w", ident(version="2.0")))
        for route, version in (
            (routes.RELEASE_NOTICE_REMOVE, "2.0"),
            (routes.RELEASE_NOTICE, "1.0"),
            (routes.RELEASE_NOTICE_REMOVE, "2.0"),
        ):
            assert (
                await first.ask(
                    route, token=token, json={"reason": "loses data"}, **parts(bad.ident)
                )
            ).status == 204
            assert await newest(second, "unstable") == version


async def no_list(*_: object) -> None: ...


async def test_a_package_for_one_target_only_does_not_take_the_other_away(tmp_path: Path) -> None:
    """Notices are about a release for all targets."""
    async with two(tmp_path) as (first, token, second):
        for target in (Target.X86_64_LINUX, Target.AARCH64_LINUX):
            made = await publish(
                first,
                token,
                artifact(tmp_path / target, ident(version="2.0"), target=target),
                stable=False,
            )
            assert await newest(second, "unstable", target=target) == "2.0"
        await first.ask(
            routes.PACKAGE_DELETE,
            token=token,
            query={"target": Target.AARCH64_LINUX},
            **parts(made.ident),
        )
        await newest(second, "unstable", target=Target.AARCH64_LINUX)
        assert (await second.ask(routes.PACKAGE, **parts(made.ident))).json.get("yanked") is None


async def test_one_version_is_in_its_channel(tmp_path: Path) -> None:
    """As long as it is there in the upstream, also if it is not the newest one."""
    async with two(tmp_path) as (first, token, second):
        old = await publish(first, token, artifact(tmp_path / "w", ident(version="1.0")))
        await publish(first, token, artifact(tmp_path / "w", ident(version="2.0")))
        place = {"origin": "acme", "channel": "stable", "name": "web", "version": "1.0"}
        assert (await second.ask(routes.CHANNEL_LATEST_OF_VERSION, **place)).status == 200
        assert await newest(second) == "2.0"
        query = {"target": str(old.target)}
        assert (
            await first.ask(
                routes.DEMOTE, token=token, query=query, channel="stable", **parts(old.ident)
            )
        ).status == 200
        assert (await second.ask(routes.CHANNEL_LATEST_OF_VERSION, **place)).status == 404
        assert await newest(second) == "2.0"


async def test_a_release_that_the_upstream_hides_is_not_chosen(tmp_path: Path) -> None:
    """`unstable` has all that was fetched. Who names it still gets it, and it can come back."""
    async with two(tmp_path) as (first, token, second):
        await publish(first, token, artifact(tmp_path / "w", ident(version="1.0")))
        made = await publish(first, token, artifact(tmp_path / "w", ident(version="2.0")))
        for visibility, version in (("public", "2.0"), ("private", "1.0"), ("public", "2.0")):
            assert (
                await first.ask(
                    routes.VISIBILITY, token=token, visibility=visibility, **parts(made.ident)
                )
            ).status == 200
            assert await newest(second, "unstable") == version
        assert (await second.ask(routes.DOWNLOAD, **parts(made.ident))).data == made.data


async def test_a_host_hears_of_a_revoked_key_from_the_second_depot(tmp_path: Path) -> None:
    """Also if no host follows the channel that revokes it."""
    async with two(tmp_path) as (first, token, second):
        made = await publish(first, token, artifact(tmp_path / "w"), stable=False)
        assert (await second.ask(routes.DOWNLOAD, **parts(made.ident))).status == 200
        text, place = STRANGER.public.text(), {"origin": "acme", "channel": "stable"}
        assert (
            await first.ask(
                routes.KEY_UPLOAD,
                token=token,
                data=text,
                origin="acme",
                revision=STRANGER.key.revision,
            )
        ).status == 201
        state = ChannelState(
            origin="acme", channel="stable", version=1, expires_us=1, lasts_days=1, releases={}
        )
        signed = sign(replace(state, revoked=frozenset({KEY.key})), STRANGER)
        assert (
            await first.ask(routes.CHANNEL_SIGN, token=token, data=signed, **place)
        ).status == 201
        assert (await second.ask(routes.PACKAGE, **parts(made.ident))).json[
            "revoked_in"
        ] == "stable"
        assert (await second.ask(routes.CHANNEL_STATE, **place)).data == signed
        renewed = sign(replace(state, version=2, revoked=frozenset({KEY.key})), STRANGER)
        assert (
            await first.ask(routes.CHANNEL_SIGN, token=token, data=renewed, **place)
        ).status == 201
        assert (await second.ask(routes.CHANNEL_STATE, **place)).data == renewed


async def test_a_dependency_comes_by_its_whole_name(tmp_path: Path) -> None:
    async with two(tmp_path) as (first, token, second):
        made = await publish(first, token, artifact(tmp_path / "w"), stable=False)
        assert (await second.ask(routes.DOWNLOAD, **parts(made.ident))).data == made.data


async def test_a_waiting_client_hears_of_the_upstreams_change(tmp_path: Path) -> None:
    async with two(tmp_path) as (first, token, second):
        old = await publish(first, token, artifact(tmp_path / "w", ident(version="1.0")))
        await publish(first, token, artifact(tmp_path / "w", ident(version="2.0")))
        assert await newest(second, wait="30", known=str(old.ident)) == "2.0"
        assert await newest(second, wait="0.1", known=f"acme/web/2.0/{RELEASE}") == "2.0"


async def test_an_origin_that_is_at_home_is_not_followed(tmp_path: Path) -> None:
    """It was created before the depot followed another one."""
    async with (
        running_depot(tmp_path / "first") as first,
        running_depot(tmp_path / "second") as before,
    ):
        await publish(first, await first.acme(), artifact(tmp_path / "w"))
        own = await before.acme("bob")
    async with (
        running_depot(tmp_path / "first") as first,
        running_depot(tmp_path / "second", upstream=first.url) as second,
    ):
        assert await newest(second) is None
        await publish(second, own, artifact(tmp_path / "w", Ident("acme", "web", "0.9", RELEASE)))
        assert await newest(second) == "0.9"


async def test_nobody_creates_an_origin_that_the_upstream_has(tmp_path: Path) -> None:
    """Before the first host has asked for it, hosts would get the packages of that account. Nor
    while the upstream does not answer.
    """
    async with two(tmp_path) as (first, token, second):
        await publish(first, token, artifact(tmp_path / "w"))
        mallory = await second.token("mallory")
        refused = await second.ask(routes.ORIGIN_CREATE, token=mallory, json={"name": "acme"})
        assert (refused.status, b"already exists in the upstream depot" in refused.data) == (
            409,
            True,
        )
        assert (
            await second.ask(routes.ORIGIN_CREATE, token=mallory, json={"name": "mine"})
        ).status == 201
        assert await newest(second) == "1.0"
    async with running_depot(tmp_path / "second", upstream=first.url) as alone:
        refused = await alone.ask(routes.ORIGIN_CREATE, token=mallory, json={"name": "other"})
        assert (refused.status, b"is not responding" in refused.data) == (503, True)


async def test_nobody_becomes_the_owner_of_followed_origins(tmp_path: Path) -> None:
    """Neither by a name at an OpenID provider, before or after a host has asked, nor by a token for
    a new account.
    """
    claims = {"sub": "17", "preferred_username": "upstream"}
    async with two(tmp_path) as (first, token, second):
        await publish(first, token, artifact(tmp_path / "w"))
        name = await second.store.write(
            lambda writer: resolve_account(writer, "https://login.example.org", claims, None),
            by=access.OPENID_ACCOUNT,
        )
        assert name == "17"
        with pytest.raises(FormatError, match="a name reserved by the depot"):
            await second.token("upstream")
        assert await newest(second) == "1.0"
        place = {"origin": "acme", "revision": STRANGER.key.revision}
        person = await second.token(name)
        assert (
            await second.ask(routes.KEY_UPLOAD, token=person, data=STRANGER.public.text(), **place)
        ).status == 403


async def test_a_person_who_has_had_the_name_keeps_it_and_owns_nothing_else(tmp_path: Path) -> None:
    """Of a depot that follows another one only now."""

    def create(writer: SqliteWriter) -> None:
        writer.execute("INSERT INTO accounts (name, created_us) VALUES ('upstream', 1)")
        writer.record_audit("account.create", "upstream")

    async with two(tmp_path) as (first, token, second):
        await publish(first, token, artifact(tmp_path / "w"))
        await second.store.write(create, by=access.CONSOLE_ACCOUNT)
        person = await second.token("upstream")
        assert (
            await second.ask(routes.ORIGIN_CREATE, token=person, json={"name": "mine"})
        ).status == 201
        assert await newest(second) == "1.0"
        assert (await second.ask(routes.ORIGIN_SHOW, origin="acme")).json[
            "owner_account"
        ] == "(upstream)"
        assert [
            each["name"] for each in (await second.ask(routes.USER_ORIGINS, token=person)).json
        ] == ["mine"]


async def test_what_nobody_has_is_not_found(tmp_path: Path) -> None:
    async with two(tmp_path) as (_, _, second):
        assert (await second.ask(routes.ORIGIN_SHOW, origin="nobody")).status == 404
        assert (
            await second.ask(
                routes.PACKAGE, origin="acme", name="none", version="1", release=RELEASE
            )
        ).status == 404
        assert (
            await second.ask(routes.PACKAGE, origin="acme", name="none", version="1", release="x")
        ).status == 404


async def test_a_host_with_another_format_gets_its_own(tmp_path: Path) -> None:
    """The upstream has both; a client of Habitat asks after one that reads Stead's."""
    async with two(tmp_path) as (first, token, second):
        stead = await publish(first, token, artifact(tmp_path / "w", blocks=True))
        habitat = await publish(first, token, artifact(tmp_path / "w"), stable=False)
        for wanted, query in ((stead, routes.READS_STEAD), (habitat, {})):
            answer = await second.ask(routes.DOWNLOAD, query=dict(query), **parts(wanted.ident))
            assert answer.data == wanted.data
