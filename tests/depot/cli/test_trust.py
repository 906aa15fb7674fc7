"""Signed channels and revoked keys, by the commands of several computers."""

from __future__ import annotations

from pathlib import Path

import pytest

from depot import routes
from depot.channel_state import read, sign
from depot.client.signed_channels.follower import wall_us
from hart.ident import Ident
from hart.keys.cache import generate_signing_pair
from hart.target import host_target
from steadlib.errors import NotFoundError, SteadError, TrustError
from tests.support.depot.artifacts import RELEASE, artifact, ident
from tests.support.depot.running_depot import parts
from tests.support.depot.trust import NEW, OLD, Computer, company

pytestmark = [pytest.mark.asyncio, pytest.mark.slow]


def files(folder: Path, pattern: str) -> list[Path]:
    return sorted(folder.glob(pattern))


ASKED = {
    "the newest": ["acme/web"],
    "a release": [f"acme/web/1.0/{RELEASE}"],
    "of unstable": ["acme/web", "--channel", "unstable"],
    "one that needs it": ["acme/app"],
    "of another origin that needs it": ["corp/shop"],
}


@pytest.mark.parametrize("asked", ASKED.values(), ids=list(ASKED))
@pytest.mark.parametrize("command", ["pkg download", "pkg install"])
async def test_a_new_host_gets_nothing_of_a_revoked_key(
    tmp_path: Path, command: str, asked: list[str]
) -> None:
    """Neither to install it, nor for other hosts."""
    async with company(tmp_path) as acme:
        web = (await acme.publish("1.0")).ident
        await acme.publish("1.0", name="app", key=NEW, deps=(web,), tdeps=(web,))
        corp, laptop = generate_signing_pair("corp", RELEASE), acme.laptop
        await laptop.run("origin create", "corp")
        await acme.depot.ask(
            routes.KEY_UPLOAD,
            token=acme.token,
            data=corp.public.text(),
            origin="corp",
            revision=RELEASE,
        )
        shop = Ident("corp", "shop", "1.0", RELEASE)
        made = artifact(
            tmp_path / "w",
            shop,
            target=host_target(),
            relocatable=True,
            key=corp,
            deps=(web,),
            tdeps=(web,),
        )
        assert (await acme.depot.upload(made, acme.token)).status == 201
        await laptop.run("pkg promote", shop, "stable")
        await laptop.run("origin sign", "acme", "stable")
        await laptop.run("origin key revoke", OLD.key)

        host, into = acme.computer("host"), tmp_path / "air"
        more = ["--download-directory", into] if command == "pkg download" else ["--fetch-keys"]
        with pytest.raises(TrustError, match=f"key {OLD.key}: was revoked by acme"):
            await host.run(command, *asked, *more)
        assert (
            files(tmp_path, "*/artifacts/acme-web-*") + files(tmp_path, "host/pkgs/acme/web/*")
            == []
        )


async def test_a_host_without_a_depot_hears_of_a_revoked_key(tmp_path: Path) -> None:
    """By what is downloaded for it: the old package lies there still, and its key is not
    imported.
    """
    async with company(tmp_path) as acme:
        old, air = await acme.publish("1.0"), tmp_path / "air"
        await acme.laptop.run("origin sign", "acme", "stable")
        online, offline = acme.computer("online"), acme.computer("offline")
        said = await online.run("pkg download", "acme/web", "--download-directory", air)
        assert (
            f"saved {OLD.key}.pub from the depot in {air / 'keys'}: before you import it on a host"
            in said
        )
        assert "now trusted" not in said
        await offline.run("origin key import", stdin=OLD.public.text())

        await acme.laptop.run("origin key revoke", OLD.key)
        await acme.publish("2.0", key=NEW)
        await online.run("pkg download", "acme/web", "--download-directory", air)
        await offline.run("origin key import", stdin=(air / f"keys/{NEW.key}.pub").read_text())
        first, second = files(air, "artifacts/*.hart")
        with pytest.raises(TrustError, match="was revoked by acme"):
            await offline.run("pkg install", "--offline", first)
        await offline.run("pkg install", "--offline", second)
        (tmp_path / "copied.hart").write_bytes(old.data)
        with pytest.raises(TrustError, match="was revoked by acme"):  # it remembers
            await offline.run("pkg install", "--offline", tmp_path / "copied.hart")
        with pytest.raises(TrustError, match="was revoked by acme"):
            await offline.run("origin key import", stdin=OLD.public.text())


async def test_a_cached_release_that_left_the_channel_is_not_the_newest_offline(
    tmp_path: Path,
) -> None:
    async with company(tmp_path) as acme:
        host = acme.computer("host")
        await acme.publish("1.0")
        await acme.publish("2.0")
        await acme.laptop.run("origin sign", "acme", "stable")
        await host.run("pkg download", "acme/web", "--fetch-keys")
        await acme.laptop.run("pkg demote", ident(version="2.0"), "stable")
        await host.run("pkg download", "acme/web", "--fetch-keys")
        assert "acme/web/1.0" in await host.run("pkg install", "--offline", "acme/web")


async def test_a_yanked_release_leaves_signed_channels(tmp_path: Path) -> None:
    """As it leaves others; and comes back."""
    async with company(tmp_path) as acme:
        await acme.publish("1.0")
        newest = await acme.publish("2.0")
        await acme.laptop.run("origin sign", "acme", "stable")
        await acme.laptop.run("pkg yank", newest.ident)
        assert await acme.computer("first").newest() == "1.0"
        assert "signed channel stable of acme with 1 release" in await acme.laptop.run(
            "origin sign", "acme", "stable"
        )
        await acme.laptop.run("pkg yank", newest.ident, "--undo")
        assert await acme.computer("second").newest() == "2.0"


async def test_a_deleted_release_leaves_signed_channels(tmp_path: Path) -> None:
    """Else hosts would ask for it in vain."""
    async with company(tmp_path) as acme:
        await acme.laptop.run("channel promote", "acme", "stable", "next")
        await acme.publish("1.0", channel="next")
        newest = await acme.publish("2.0", channel="next")
        await acme.laptop.run("origin sign", "acme", "next")
        await acme.laptop.run("pkg delete", newest.ident)
        assert await acme.computer("host").newest("next") == "1.0"


async def test_a_signed_state_names_private_releases_to_members_only(tmp_path: Path) -> None:
    """Hosts without a token follow the public ones."""
    async with company(tmp_path) as acme:
        await acme.publish("1.0")
        place = {"origin": "acme", "channel": "stable"}
        for secret in (await acme.publish("2.0"), await acme.publish("1.0", name="billing")):
            await acme.laptop.run("pkg visibility", secret.ident, "private")
        await acme.laptop.run("origin sign", "acme", "stable")
        await acme.publish("3.0")
        await acme.laptop.run("pkg visibility", ident(version="3.0"), "private")
        for token, count in ((None, 1), (acme.token, 4)):
            answer = await acme.depot.ask(routes.CHANNEL_STATE, token=token, **place)
            assert (
                len(
                    read(
                        answer.data,
                        "acme",
                        "stable",
                        {OLD.key: OLD.public, NEW.key: NEW.public}.__getitem__,
                    ).idents
                )
                == count
            )
        host = acme.computer("host")
        assert await host.newest() == "1.0"
        host.env["STEAD_TOKEN"] = acme.token
        assert await host.newest() == "3.0"


async def test_an_old_state_cannot_be_signed_again(tmp_path: Path) -> None:
    """A depot that goes back is refused where the key is; after a restore its owner says so, and
    hosts follow.
    """
    async with company(tmp_path) as acme:
        host, laptop, depot = acme.computer("host"), acme.laptop, acme.depot
        await acme.publish("1.0")
        await acme.publish("2.0")
        await laptop.run("origin sign", "acme", "stable")
        before = (
            await depot.ask(routes.CHANNEL_STATE, token=acme.token, origin="acme", channel="stable")
        ).data.decode()
        await laptop.run("pkg demote", ident(version="2.0"), "stable")
        assert await host.newest() == "1.0"

        def go_back(writer: object) -> None:
            writer.execute("UPDATE channel_states SET body = ?, version = 1", before)  # type: ignore[attr-defined]

        await depot.store.write(go_back, by="")
        said = await acme.laptop.run("pkg promote", ident(version="1.0"), "stable")
        assert (
            "returned an older state (version 1) than the last accepted state (version 2)" in said
        )
        with pytest.raises(TrustError, match="returned an older state") as refused:
            await laptop.run("origin sign", "acme", "stable")
        assert "stead origin sign acme stable --after-restore" in refused.value.next
        await laptop.run("origin sign", "acme", "stable", "--after-restore")
        assert await acme.computer("another").newest() == "1.0"
        await acme.publish("3.0")
        assert await host.newest() == "3.0"


async def test_a_timer_signs_no_other_releases(tmp_path: Path) -> None:
    """Else it would sign whatever the depot says."""
    async with company(tmp_path) as acme:
        with pytest.raises(NotFoundError, match="has never been signed"):
            await acme.laptop.run("origin sign", "acme", "stable", "--renew")
        await acme.publish("1.0")
        await acme.laptop.run("origin sign", "acme", "stable")
        made = await acme.publish("2.0", channel=None)
        assert (await acme.depot.promote(made, "stable", acme.token)).status == 200
        assert "with 1 release" in await acme.laptop.run("origin sign", "acme", "stable", "--renew")
        assert await acme.computer("host").newest() == "1.0"
        assert "with 2 releases" in await acme.laptop.run("origin sign", "acme", "stable")


async def test_the_depot_refuses_what_a_revoked_key_has_signed(tmp_path: Path) -> None:
    """A stolen key must not take back its revocation."""
    async with company(tmp_path) as acme:
        await acme.publish("1.0")
        await acme.laptop.run("origin sign", "acme", "stable")
        await acme.laptop.run("origin key revoke", OLD.key)
        thief = Computer(tmp_path / "thief", acme.depot.url, acme.token)
        thief.keys.store_pair(OLD)
        thief.keys.store(NEW.public)
        with pytest.raises(SteadError, match="was revoked"):
            await thief.run("origin sign", "acme", "stable")
        record = await acme.depot.ask(
            routes.PACKAGE, query={"target": str(host_target())}, **parts(ident(version="1.0"))
        )
        assert record.json["revoked_in"] == "stable"
        async with acme.depot.session.get(f"{acme.depot.url}/pkgs/acme/web/1.0/{RELEASE}") as page:
            assert "The signing key was revoked." in await page.text()


@pytest.mark.parametrize("channels", [set(), {"stable"}], ids=["waits", "yanked"])
async def test_the_depot_takes_no_state_with_what_a_protected_channel_lacks(
    tmp_path: Path, channels: set[str]
) -> None:
    """Hosts follow the state: one account with the origin's key would do for all."""
    async with company(tmp_path) as acme:
        place = {"origin": "acme", "channel": "stable"}
        await acme.publish("1.0")
        await acme.laptop.run("origin sign", "acme", "stable")
        new = await acme.publish("2.0", channel="stable" if channels else None)
        if channels:
            await acme.laptop.run("pkg yank", new.ident)
        assert (
            await acme.depot.ask(
                routes.CHANNEL_RULES_CHANGE, token=acme.token, json={"approvals": 2}, **place
            )
        ).status == 200
        shown = await acme.depot.ask(routes.CHANNEL_STATE, token=acme.token, **place)
        before = read(
            shown.data, "acme", "stable", {OLD.key: OLD.public, NEW.key: NEW.public}.__getitem__
        )
        for state, status in (
            (before.with_release(new.ident, str(new.target), wall_us()), 409),
            (before.following(wall_us()), 201),
        ):
            answer = await acme.depot.ask(
                routes.CHANNEL_SIGN, token=acme.token, data=sign(state, NEW), **place
            )
            assert answer.status == status, answer
        assert await acme.computer("host").newest() == "1.0"
