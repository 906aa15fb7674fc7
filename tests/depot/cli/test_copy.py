"""`stead depot copy`: the other site gets what hosts get here, at once or by a file."""

from __future__ import annotations

import asyncio
import json
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

import stead
from depot import routes
from depot.cli import copy
from depot.client.transfer_file import Transfer
from hart.keys.cache import KeyCache
from steadlib.errors import DeniedError, TrustError
from tests.support.depot.artifacts import KEY, STRANGER, Artifact, artifact, ident
from tests.support.depot.running_depot import RunningDepot, parts, running_depot
from tests.support.depot.trust import Computer

pytestmark = pytest.mark.slow

TARGET = {"target": "x86_64-linux"}


def test_a_file_is_on_disk_when_the_command_ends(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its content before it has its name, and then the name: the disk may be unplugged at once."""
    out, seen, fsync = tmp_path / "acme.stead", [], os.fsync

    def told(fd: int) -> None:
        seen.append((Path(f"/proc/self/fd/{fd}").readlink().name, out.exists()))
        fsync(fd)

    monkeypatch.setattr(os, "fsync", told)
    (tmp_path / "folder").mkdir()
    copy._write_transfer_file(
        out,
        tmp_path / "folder",
        Transfer(releases=[], channel="stable", target="x86_64-linux"),
        KEY,
    )
    assert seen == [("acme.stead.part", False), (tmp_path.name, True)]
    assert [path.name for path in tmp_path.iterdir() if path.is_file()] == ["acme.stead"]


class Sites:
    """The depots of two sites. `file`: what is copied goes through a file."""

    def __init__(
        self,
        folder: Path,
        here: RunningDepot,
        there: RunningDepot,
        tokens: tuple[str, str],
        *,
        by_file: bool,
    ) -> None:
        self.folder, self.here, self.there, self.by_file = folder, here, there, by_file
        self.token, self.other = tokens
        self.env = {
            "STEAD_ROOT": str(folder / "root"),
            "STEAD_UPSTREAM_TOKEN": self.token,
            "STEAD_TOKEN": self.other,
            "STEAD_CHANNEL": "",
        }
        KeyCache(folder / "root/cache/keys").store_pair(KEY)

    async def run(self, command: str, *args: object, url: str = "") -> Any:
        runner = CliRunner(
            env=self.env | ({"STEAD_DEPOT_URL": url, "STEAD_TOKEN": self.token} if url else {})
        )
        done = await asyncio.to_thread(
            runner.invoke, stead.load(command), list(map(str, args)), catch_exceptions=False
        )
        assert done.exit_code == 0, done.output
        return done

    async def copy(self, *names: str) -> Any:
        """The last answer of the command."""
        if not self.by_file:
            return await self.run(
                "depot copy", self.here.url, self.there.url, *names, "-t", "x86_64-linux", "--json"
            )
        file = self.folder / "acme.stead"
        await self.run(
            "depot copy", self.here.url, file, *names, "-t", "x86_64-linux", "--origin", "acme"
        )
        return await self.run("depot copy", file, self.there.url, "--json")

    async def publish(self, version: str, *, name: str = "web", **fields: Any) -> Artifact:
        made = artifact(self.folder / "w", ident(name, version), **fields)
        assert (await self.here.upload(made, self.token)).status == 201
        assert (await self.here.promote(made, "stable", self.token)).status == 200
        return made

    async def yank(self, made: Artifact) -> None:
        notice = {"reason": "loses data"}
        assert (
            await self.here.ask(
                routes.RELEASE_NOTICE, token=self.token, json=notice, **parts(made.ident)
            )
        ).status == 204

    async def newest(
        self, channel: str = "stable", *, token: str | None = None, name: str = "web"
    ) -> str | None:
        """What hosts of the other site get."""
        found = await self.there.ask(
            routes.CHANNEL_LATEST,
            token=token,
            query=TARGET,
            origin="acme",
            channel=channel,
            name=name,
        )
        return found.json["ident"]["version"] if found.status == 200 else None


@asynccontextmanager
async def sites(folder: Path, *, by_file: bool = False) -> AsyncIterator[Sites]:
    async with running_depot(folder / "here") as here, running_depot(folder / "there") as there:
        yield Sites(
            folder, here, there, (await here.acme(), await there.token("bob")), by_file=by_file
        )


BOTH = pytest.mark.parametrize("by_file", [False, True], ids=["at once", "by a file"])


@pytest.mark.slow
@BOTH
@pytest.mark.asyncio
async def test_yanked_releases_are_yanked_there_too(tmp_path: Path, *, by_file: bool) -> None:
    """The release that hosts get is copied; one that was copied before is yanked afterwards; one
    that others need is copied as yanked.
    """
    async with sites(tmp_path, by_file=by_file) as both:
        lib = await both.publish("1.0", name="lib")
        await both.publish("1.0", deps=(lib.ident,), tdeps=(lib.ident,))
        await both.yank(await both.publish("2.0"))
        await both.copy("acme")
        assert await both.newest() == await both.newest("unstable") == "1.0"
        bad = await both.publish("3.0")
        await both.copy("acme")
        assert await both.newest() == "3.0"
        await both.yank(bad)
        await both.yank(lib)
        notice = {"reason": "renamed", "successor": "acme/site"}
        assert (
            await both.here.ask(
                routes.PACKAGE_NOTICE, token=both.token, json=notice, origin="acme", name="web"
            )
        ).status == 204
        assert json.loads((await both.copy("acme/web")).stdout)["notices"] == 3
        assert await both.newest() == "1.0"
        assert await both.newest("unstable", name="lib") is None
        record = (await both.there.ask(routes.PACKAGE, query=TARGET, **parts(bad.ident))).json
        assert (record["yanked"], record["deprecated"]["successor"]) == ("loses data", "acme/site")
        assert json.loads((await both.copy("acme/web")).stdout)["notices"] == 0


@BOTH
@pytest.mark.asyncio
async def test_a_private_package_stays_private(tmp_path: Path, *, by_file: bool) -> None:
    """Unless the other site has decided otherwise."""
    async with sites(tmp_path, by_file=by_file) as both:
        made = await both.publish("1.0")
        assert (
            await both.here.ask(
                routes.VISIBILITY, token=both.token, visibility="private", **parts(made.ident)
            )
        ).status == 200
        await both.copy("acme")
        assert (await both.newest(), await both.newest(token=both.other)) == (None, "1.0")
        public = {"visibility": "public"}
        assert (
            await both.there.ask(
                routes.SETTINGS_UPDATE, token=both.other, json=public, origin="acme", name="web"
            )
        ).status == 200
        made = await both.publish("2.0")
        assert (
            await both.here.ask(
                routes.VISIBILITY, token=both.token, visibility="private", **parts(made.ident)
            )
        ).status == 200
        await both.copy("acme")
        assert await both.newest() == "2.0"


@BOTH
@pytest.mark.asyncio
async def test_a_signed_state_follows_also_when_no_package_is_new(
    tmp_path: Path, *, by_file: bool
) -> None:
    """Else hosts of the other site would refuse it when its time is over."""
    async with sites(tmp_path, by_file=by_file) as both:
        await both.publish("1.0")
        for version in (1, 2):
            await both.run("origin sign", "acme", "stable", url=both.here.url)
            await both.copy("acme")
            place = {"origin": "acme", "channel": "stable"}
            shown = [
                (await depot.ask(routes.CHANNEL_STATE, **place)).data
                for depot in (both.here, both.there)
            ]
            assert shown[0] == shown[1], version


@pytest.mark.slow
@BOTH
@pytest.mark.asyncio
async def test_a_signed_state_brings_nothing_past_the_approvals_of_the_other_site(
    tmp_path: Path, *, by_file: bool
) -> None:
    """Hosts there follow the state, which has what is in the channel here."""
    async with sites(tmp_path, by_file=by_file) as both:
        host, place = (
            Computer(tmp_path / "host", both.there.url),
            {"origin": "acme", "channel": "stable"},
        )
        await both.publish("1.0", relocatable=True)
        await both.run("origin sign", "acme", "stable", url=both.here.url)
        await both.copy("acme")
        eve = await both.there.member(both.other, "eve", "maintainer")
        assert (
            await both.there.ask(
                routes.CHANNEL_RULES_CHANGE, token=both.other, json={"approvals": 2}, **place
            )
        ).status == 200
        await both.publish("2.0", relocatable=True)
        await both.run("origin sign", "acme", "stable", url=both.here.url)
        await both.copy("acme")
        assert (await both.newest(), await host.newest()) == ("1.0", "1.0")
        both.env["STEAD_TOKEN"] = eve
        await both.copy("acme")
        assert (await both.newest(), await host.newest()) == ("2.0", "2.0")


@pytest.mark.asyncio
async def test_what_hosts_refuse_is_not_copied(tmp_path: Path) -> None:
    """The other packages are, and the command says so and fails."""
    async with sites(tmp_path) as both:
        text, revision = STRANGER.public.text(), STRANGER.key.revision
        uploaded = await both.here.ask(
            routes.KEY_UPLOAD, token=both.token, data=text, origin="acme", revision=revision
        )
        assert uploaded.status == 201
        KeyCache(tmp_path / "root/cache/keys").store_pair(STRANGER)
        await both.publish("1.0")
        await both.publish("1.0", name="db", key=STRANGER)
        await both.run("origin sign", "acme", "stable", url=both.here.url)
        await both.run("origin key revoke", KEY.key, url=both.here.url)
        with pytest.raises(
            TrustError, match=r"acme/web/1.0/.*: was not copied because hosts would reject it"
        ):
            await both.copy("acme")
        assert (await both.newest(), await both.newest(name="db")) == (None, "1.0")


@pytest.mark.asyncio
async def test_a_release_that_left_the_channel_is_named(tmp_path: Path) -> None:
    """The other site may have promoted it itself, so it stays there."""
    async with sites(tmp_path) as both:
        await both.publish("1.0")
        newest = await both.publish("2.0")
        assert "stead pkg demote" not in (await both.copy("acme")).stderr
        gone = await both.here.ask(
            routes.DEMOTE, token=both.token, query=TARGET, channel="stable", **parts(newest.ident)
        )
        assert gone.status == 200
        said = (await both.copy("acme")).stderr
        assert f"stead pkg demote {newest.ident} stable --url {both.there.url}" in said
        assert await both.newest() == "2.0"


@pytest.mark.asyncio
async def test_a_token_that_may_not_yank_copies_the_packages_and_then_fails(tmp_path: Path) -> None:
    async with sites(tmp_path) as both:
        bad = await both.publish("1.0")
        await both.copy("acme")
        await both.yank(bad)
        await both.publish("0.9")
        both.env["STEAD_TOKEN"] = await both.there.token(
            "bob", "publish:acme", "promote:acme/stable"
        )
        with pytest.raises(DeniedError, match="the token lacks the scope admin"):
            await both.copy("acme")
        assert await both.newest() == "1.0"
        assert (
            await both.there.ask(routes.PACKAGE, query=TARGET, **parts(ident(version="0.9")))
        ).status == 200
