"""CLI tests for signed channels and key revocation across several machines.

A signed channel has a "state": a versioned list of its releases and of revoked keys, signed by the
origin. Hosts trust the state instead of the depot. `acme.laptop` holds the signing keys.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from depot import routes
from depot.channel_state import read, sign
from depot.client.signed_channels.follower import wall_us
from hart.ident import Ident
from hart.keys.cache import generate_signing_pair
from hart.target import host_target
from steadlib.errors import NotFoundError
from tests.support.depot.artifacts import RELEASE, artifact, ident
from tests.support.depot.running_depot import ident_params
from tests.support.depot.trust import NEW_KEY, OLD_KEY, Computer, run_acme_origin
from tests.support.errors import raises_error

pytestmark = [pytest.mark.asyncio, pytest.mark.slow]


def find_files(folder: Path, pattern: str) -> list[Path]:
    return sorted(folder.glob(pattern))


PACKAGE_ARGUMENTS = {
    "the newest": ["acme/web"],
    "a release": [f"acme/web/1.0/{RELEASE}"],
    "from unstable": ["acme/web", "--channel", "unstable"],
    "a dependent package": ["acme/app"],
    "a dependent package of another origin": ["corp/shop"],
}


@pytest.mark.parametrize("arguments", PACKAGE_ARGUMENTS.values(), ids=list(PACKAGE_ARGUMENTS))
@pytest.mark.parametrize("command", ["pkg download", "pkg install"])
async def test_new_host_rejects_packages_signed_with_a_revoked_key(
    tmp_path: Path, command: str, arguments: list[str]
) -> None:
    async with run_acme_origin(tmp_path) as acme:
        web = (await acme.publish("1.0")).ident
        await acme.publish("1.0", name="app", key=NEW_KEY, deps=(web,), tdeps=(web,))
        corp, laptop = generate_signing_pair("corp", RELEASE), acme.laptop
        await laptop.run("origin create", "corp")
        await acme.depot.request(
            routes.KEY_UPLOAD,
            token=acme.token,
            data=corp.public.text(),
            origin="corp",
            revision=RELEASE,
        )
        shop = Ident("corp", "shop", "1.0", RELEASE)
        package = artifact(
            tmp_path / "w",
            shop,
            target=host_target(),
            relocatable=True,
            key=corp,
            deps=(web,),
            tdeps=(web,),
        )
        assert (await acme.depot.upload(package, acme.token)).status == 201
        await laptop.run("pkg promote", shop, "stable")
        await laptop.run("origin sign", "acme", "stable")
        await laptop.run("origin key revoke", OLD_KEY.key)

        host, download_dir = acme.computer("host"), tmp_path / "air"
        options = (
            ["--download-directory", download_dir]
            if command == "pkg download"
            else ["--fetch-keys"]
        )
        with raises_error("trust", reason="revoked_key", thing=f"key {OLD_KEY.key}"):
            await host.run(command, *arguments, *options)
        assert (
            find_files(tmp_path, "*/artifacts/acme-web-*")
            + find_files(tmp_path, "host/pkgs/acme/web/*")
            == []
        )


async def test_offline_host_learns_of_a_revocation_from_the_download_directory(
    tmp_path: Path,
) -> None:
    """The old package is still in the directory, but it can no longer be installed."""
    async with run_acme_origin(tmp_path) as acme:
        old, download_dir = await acme.publish("1.0"), tmp_path / "air"
        await acme.laptop.run("origin sign", "acme", "stable")
        online, offline = acme.computer("online"), acme.computer("offline")
        output = await online.run("pkg download", "acme/web", "--download-directory", download_dir)
        assert (
            f"saved {OLD_KEY.key}.pub from the depot in {download_dir / 'keys'}: "
            "before you import it on a host" in output
        )
        assert "now trusted" not in output
        await offline.run("origin key import", stdin=OLD_KEY.public.text())

        await acme.laptop.run("origin key revoke", OLD_KEY.key)
        await acme.publish("2.0", key=NEW_KEY)
        await online.run("pkg download", "acme/web", "--download-directory", download_dir)
        await offline.run(
            "origin key import", stdin=(download_dir / f"keys/{NEW_KEY.key}.pub").read_text()
        )
        # These are web 1.0, signed with the revoked key, and web 2.0.
        first, second = find_files(download_dir, "artifacts/*.hart")
        with raises_error("trust", reason="revoked_key"):
            await offline.run("pkg install", "--offline", first)
        await offline.run("pkg install", "--offline", second)
        (tmp_path / "copied.hart").write_bytes(old.data)
        # The host has stored the revocation.
        with raises_error("trust", reason="revoked_key"):
            await offline.run("pkg install", "--offline", tmp_path / "copied.hart")
        with raises_error("trust", reason="revoked_key"):
            await offline.run("origin key import", stdin=OLD_KEY.public.text())


async def test_offline_install_ignores_a_cached_release_that_was_demoted(
    tmp_path: Path,
) -> None:
    async with run_acme_origin(tmp_path) as acme:
        host = acme.computer("host")
        await acme.publish("1.0")
        await acme.publish("2.0")
        await acme.laptop.run("origin sign", "acme", "stable")
        await host.run("pkg download", "acme/web", "--fetch-keys")
        await acme.laptop.run("pkg demote", ident(version="2.0"), "stable")
        await host.run("pkg download", "acme/web", "--fetch-keys")
        assert "acme/web/1.0" in await host.run("pkg install", "--offline", "acme/web")


async def test_yank_and_undo_update_the_signed_state(tmp_path: Path) -> None:
    async with run_acme_origin(tmp_path) as acme:
        await acme.publish("1.0")
        newest = await acme.publish("2.0")
        await acme.laptop.run("origin sign", "acme", "stable")
        await acme.laptop.run("pkg yank", newest.ident)
        assert await acme.computer("first").install_latest() == "1.0"
        assert "signed channel stable of acme with 1 release" in await acme.laptop.run(
            "origin sign", "acme", "stable"
        )
        await acme.laptop.run("pkg yank", newest.ident, "--undo")
        assert await acme.computer("second").install_latest() == "2.0"


async def test_deleted_release_is_removed_from_the_signed_state(tmp_path: Path) -> None:
    """Otherwise hosts would try to download a release that no longer exists."""
    async with run_acme_origin(tmp_path) as acme:
        await acme.laptop.run("channel promote", "acme", "stable", "next")
        await acme.publish("1.0", channel="next")
        newest = await acme.publish("2.0", channel="next")
        await acme.laptop.run("origin sign", "acme", "next")
        await acme.laptop.run("pkg delete", newest.ident)
        assert await acme.computer("host").install_latest("next") == "1.0"


async def test_signed_state_lists_private_releases_only_for_members(tmp_path: Path) -> None:
    """Hosts without a token install the newest public release."""
    async with run_acme_origin(tmp_path) as acme:
        await acme.publish("1.0")
        channel_params = {"origin": "acme", "channel": "stable"}
        for private_package in (
            await acme.publish("2.0"),
            await acme.publish("1.0", name="billing"),
        ):
            await acme.laptop.run("pkg visibility", private_package.ident, "private")
        await acme.laptop.run("origin sign", "acme", "stable")
        await acme.publish("3.0")
        await acme.laptop.run("pkg visibility", ident(version="3.0"), "private")
        # Only web 1.0 is public. Members also see web 2.0, web 3.0 and billing.
        for token, count in ((None, 1), (acme.token, 4)):
            response = await acme.depot.request(routes.CHANNEL_STATE, token=token, **channel_params)
            assert (
                len(
                    read(
                        response.data,
                        "acme",
                        "stable",
                        {OLD_KEY.key: OLD_KEY.public, NEW_KEY.key: NEW_KEY.public}.__getitem__,
                    ).idents
                )
                == count
            )
        host = acme.computer("host")
        assert await host.install_latest() == "1.0"
        host.env["STEAD_TOKEN"] = acme.token
        assert await host.install_latest() == "3.0"


async def test_rolled_back_state_is_signed_only_with_after_restore(tmp_path: Path) -> None:
    """The signing machine detects the rollback.

    Once the owner confirms that the depot was restored from a backup, hosts accept the new state.
    """
    async with run_acme_origin(tmp_path) as acme:
        host, laptop, depot = acme.computer("host"), acme.laptop, acme.depot
        await acme.publish("1.0")
        await acme.publish("2.0")
        await laptop.run("origin sign", "acme", "stable")
        old_state = (
            await depot.request(
                routes.CHANNEL_STATE, token=acme.token, origin="acme", channel="stable"
            )
        ).data.decode()
        await laptop.run("pkg demote", ident(version="2.0"), "stable")
        assert await host.install_latest() == "1.0"

        def restore_old_state(writer: object) -> None:
            writer.execute("UPDATE channel_states SET body = ?, version = 1", old_state)  # type: ignore[attr-defined]

        await depot.store.write(restore_old_state, by="")
        output = await acme.laptop.run("pkg promote", ident(version="1.0"), "stable")
        assert (
            "returned an older state (version 1) than the last accepted state (version 2)" in output
        )
        with raises_error("trust", reason="older_state") as caught:
            await laptop.run("origin sign", "acme", "stable")
        # An error's `next` is the suggested next step.
        assert "stead origin sign acme stable --after-restore" in caught.value.next
        await laptop.run("origin sign", "acme", "stable", "--after-restore")
        assert await acme.computer("another").install_latest() == "1.0"
        await acme.publish("3.0")
        assert await host.install_latest() == "3.0"


async def test_renew_does_not_add_releases_to_the_state(tmp_path: Path) -> None:
    """Renewals run unattended, so they must not sign whatever the depot lists."""
    async with run_acme_origin(tmp_path) as acme:
        with pytest.raises(NotFoundError, match="has never been signed"):
            await acme.laptop.run("origin sign", "acme", "stable", "--renew")
        await acme.publish("1.0")
        await acme.laptop.run("origin sign", "acme", "stable")
        package = await acme.publish("2.0", channel=None)
        # A promotion through the API does not update the signed state.
        assert (await acme.depot.promote(package, "stable", acme.token)).status == 200
        assert "with 1 release" in await acme.laptop.run("origin sign", "acme", "stable", "--renew")
        assert await acme.computer("host").install_latest() == "1.0"
        assert "with 2 releases" in await acme.laptop.run("origin sign", "acme", "stable")


async def test_revoked_key_cannot_sign_and_its_packages_are_flagged(tmp_path: Path) -> None:
    """A thief must not be able to undo the revocation with the stolen key."""
    async with run_acme_origin(tmp_path) as acme:
        await acme.publish("1.0")
        await acme.laptop.run("origin sign", "acme", "stable")
        await acme.laptop.run("origin key revoke", OLD_KEY.key)
        thief = Computer(tmp_path / "thief", acme.depot.url, acme.token)
        thief.keys.store_pair(OLD_KEY)
        thief.keys.store(NEW_KEY.public)
        with raises_error("trust", reason="revoked_key"):
            await thief.run("origin sign", "acme", "stable")
        record = await acme.depot.request(
            routes.PACKAGE,
            query={"target": str(host_target())},
            **ident_params(ident(version="1.0")),
        )
        assert record.json["revoked_in"] == "stable"
        async with acme.depot.session.get(f"{acme.depot.url}/pkgs/acme/web/1.0/{RELEASE}") as page:
            assert "The signing key was revoked." in await page.text()


@pytest.mark.parametrize("channels", [set(), {"stable"}], ids=["unapproved", "yanked"])
async def test_depot_rejects_a_state_that_adds_a_release_to_a_protected_channel(
    tmp_path: Path, channels: set[str]
) -> None:
    """Otherwise one account with the signing key could bypass the approvals."""
    async with run_acme_origin(tmp_path) as acme:
        channel_params = {"origin": "acme", "channel": "stable"}
        await acme.publish("1.0")
        await acme.laptop.run("origin sign", "acme", "stable")
        new = await acme.publish("2.0", channel="stable" if channels else None)
        if channels:
            await acme.laptop.run("pkg yank", new.ident)
        assert (
            await acme.depot.request(
                routes.CHANNEL_RULES_CHANGE,
                token=acme.token,
                json={"approvals": 2},
                **channel_params,
            )
        ).status == 200
        state_response = await acme.depot.request(
            routes.CHANNEL_STATE, token=acme.token, **channel_params
        )
        old_state = read(
            state_response.data,
            "acme",
            "stable",
            {OLD_KEY.key: OLD_KEY.public, NEW_KEY.key: NEW_KEY.public}.__getitem__,
        )
        # Adding the release is rejected, but a plain renewal (`following`) is accepted.
        for state, status in (
            (old_state.with_release(new.ident, str(new.target), wall_us()), 409),
            (old_state.following(wall_us()), 201),
        ):
            response = await acme.depot.request(
                routes.CHANNEL_SIGN, token=acme.token, data=sign(state, NEW_KEY), **channel_params
            )
            assert response.status == status, response
        assert await acme.computer("host").install_latest() == "1.0"
