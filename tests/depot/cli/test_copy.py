"""Tests for `stead depot copy`, which copies a channel's packages to another depot.

Packages are copied either directly or through a transfer file. A channel's "state" is the signed
list of its releases, and a "notice" marks a release as yanked or a package as deprecated.
"""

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
from tests.support.depot.artifacts import KEY, SECOND_KEY, Artifact, artifact, ident
from tests.support.depot.running_depot import RunningDepot, ident_params, running_depot
from tests.support.depot.trust import Computer

pytestmark = pytest.mark.slow

TARGET = {"target": "x86_64-linux"}


def test_transfer_file_is_synced_before_and_after_its_rename(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The user may unplug the disk as soon as the command exits."""
    out, fsync_calls, fsync = tmp_path / "acme.stead", [], os.fsync

    def record_fsync(fd: int) -> None:
        fsync_calls.append((Path(f"/proc/self/fd/{fd}").readlink().name, out.exists()))
        fsync(fd)

    monkeypatch.setattr(os, "fsync", record_fsync)
    (tmp_path / "folder").mkdir()
    copy._write_transfer_file(
        out,
        tmp_path / "folder",
        Transfer(releases=[], channel="stable", target="x86_64-linux"),
        KEY,
    )
    # Each entry is the synced path and whether the final file existed at that moment.
    assert fsync_calls == [("acme.stead.part", False), (tmp_path.name, True)]
    assert [path.name for path in tmp_path.iterdir() if path.is_file()] == ["acme.stead"]


class DepotPair:
    """A source and a destination depot. With `by_file`, copies go through a transfer file."""

    def __init__(
        self,
        folder: Path,
        source: RunningDepot,
        destination: RunningDepot,
        tokens: tuple[str, str],
        *,
        by_file: bool,
    ) -> None:
        self.folder, self.source, self.destination, self.by_file = (
            folder,
            source,
            destination,
            by_file,
        )
        self.token, self.destination_token = tokens
        self.env = {
            "STEAD_ROOT": str(folder / "root"),
            "STEAD_UPSTREAM_TOKEN": self.token,
            "STEAD_TOKEN": self.destination_token,
            "STEAD_CHANNEL": "",
        }
        KeyCache(folder / "root/cache/keys").store_pair(KEY)

    async def run(self, command: str, *args: object, url: str = "") -> Any:
        runner = CliRunner(
            env=self.env | ({"STEAD_DEPOT_URL": url, "STEAD_TOKEN": self.token} if url else {})
        )
        result = await asyncio.to_thread(
            runner.invoke, stead.load(command), list(map(str, args)), catch_exceptions=False
        )
        assert result.exit_code == 0, result.output
        return result

    async def copy(self, *names: str) -> Any:
        """Copy packages to the destination and return the result of the last command."""
        if not self.by_file:
            return await self.run(
                "depot copy",
                self.source.url,
                self.destination.url,
                *names,
                "-t",
                "x86_64-linux",
                "--json",
            )
        file = self.folder / "acme.stead"
        await self.run(
            "depot copy", self.source.url, file, *names, "-t", "x86_64-linux", "--origin", "acme"
        )
        return await self.run("depot copy", file, self.destination.url, "--json")

    async def publish(self, version: str, *, name: str = "web", **fields: Any) -> Artifact:
        package = artifact(self.folder / "w", ident(name, version), **fields)
        assert (await self.source.upload(package, self.token)).status == 201
        assert (await self.source.promote(package, "stable", self.token)).status == 200
        return package

    async def yank(self, package: Artifact) -> None:
        notice = {"reason": "loses data"}
        assert (
            await self.source.request(
                routes.RELEASE_NOTICE, token=self.token, json=notice, **ident_params(package.ident)
            )
        ).status == 204

    async def fetch_copied_version(
        self, channel: str = "stable", *, token: str | None = None, name: str = "web"
    ) -> str | None:
        """Return the latest version in a channel of the destination, or None."""
        response = await self.destination.request(
            routes.CHANNEL_LATEST,
            token=token,
            query=TARGET,
            origin="acme",
            channel=channel,
            name=name,
        )
        return response.json["ident"]["version"] if response.status == 200 else None


@asynccontextmanager
async def run_depot_pair(folder: Path, *, by_file: bool = False) -> AsyncIterator[DepotPair]:
    async with (
        running_depot(folder / "here") as source,
        running_depot(folder / "there") as destination,
    ):
        yield DepotPair(
            folder,
            source,
            destination,
            (await source.create_acme_origin(), await destination.token("bob")),
            by_file=by_file,
        )


DIRECT_AND_BY_FILE = pytest.mark.parametrize("by_file", [False, True], ids=["direct", "by file"])


@pytest.mark.slow
@DIRECT_AND_BY_FILE
@pytest.mark.asyncio
async def test_yanks_and_deprecations_are_copied(tmp_path: Path, *, by_file: bool) -> None:
    """The newest release that is not yanked is copied.

    A later yank also reaches releases that were copied earlier, including dependencies.
    """
    async with run_depot_pair(tmp_path, by_file=by_file) as depots:
        lib = await depots.publish("1.0", name="lib")
        await depots.publish("1.0", deps=(lib.ident,), tdeps=(lib.ident,))
        await depots.yank(await depots.publish("2.0"))
        await depots.copy("acme")
        assert (
            await depots.fetch_copied_version()
            == await depots.fetch_copied_version("unstable")
            == "1.0"
        )
        # Copy version 3.0 before it is yanked.
        bad = await depots.publish("3.0")
        await depots.copy("acme")
        assert await depots.fetch_copied_version() == "3.0"
        await depots.yank(bad)
        await depots.yank(lib)
        notice = {"reason": "renamed", "successor": "acme/site"}
        assert (
            await depots.source.request(
                routes.PACKAGE_NOTICE, token=depots.token, json=notice, origin="acme", name="web"
            )
        ).status == 204
        # The three notices are two yanks and one deprecation.
        assert json.loads((await depots.copy("acme/web")).stdout)["notices"] == 3
        assert await depots.fetch_copied_version() == "1.0"
        assert await depots.fetch_copied_version("unstable", name="lib") is None
        record = (
            await depots.destination.request(
                routes.PACKAGE, query=TARGET, **ident_params(bad.ident)
            )
        ).json
        assert (record["yanked"], record["deprecated"]["successor"]) == ("loses data", "acme/site")
        # A repeated copy finds no new notices.
        assert json.loads((await depots.copy("acme/web")).stdout)["notices"] == 0


@DIRECT_AND_BY_FILE
@pytest.mark.asyncio
async def test_private_package_stays_private_unless_the_destination_overrides_it(
    tmp_path: Path, *, by_file: bool
) -> None:
    async with run_depot_pair(tmp_path, by_file=by_file) as depots:
        package = await depots.publish("1.0")
        assert (
            await depots.source.request(
                routes.VISIBILITY,
                token=depots.token,
                visibility="private",
                **ident_params(package.ident),
            )
        ).status == 200
        await depots.copy("acme")
        # Anonymous users of the destination see nothing, but the origin's owner sees the release.
        assert (
            await depots.fetch_copied_version(),
            await depots.fetch_copied_version(token=depots.destination_token),
        ) == (None, "1.0")
        # Once the destination makes the package public, that applies to later copies.
        public = {"visibility": "public"}
        assert (
            await depots.destination.request(
                routes.SETTINGS_UPDATE,
                token=depots.destination_token,
                json=public,
                origin="acme",
                name="web",
            )
        ).status == 200
        package = await depots.publish("2.0")
        assert (
            await depots.source.request(
                routes.VISIBILITY,
                token=depots.token,
                visibility="private",
                **ident_params(package.ident),
            )
        ).status == 200
        await depots.copy("acme")
        assert await depots.fetch_copied_version() == "2.0"


@DIRECT_AND_BY_FILE
@pytest.mark.asyncio
async def test_renewed_state_is_copied_even_without_new_packages(
    tmp_path: Path, *, by_file: bool
) -> None:
    """Otherwise the state would expire, and the destination's hosts would reject the channel."""
    async with run_depot_pair(tmp_path, by_file=by_file) as depots:
        await depots.publish("1.0")
        for version in (1, 2):
            await depots.run("origin sign", "acme", "stable", url=depots.source.url)
            await depots.copy("acme")
            channel_params = {"origin": "acme", "channel": "stable"}
            states = [
                (await depot.request(routes.CHANNEL_STATE, **channel_params)).data
                for depot in (depots.source, depots.destination)
            ]
            assert states[0] == states[1], version


@pytest.mark.slow
@DIRECT_AND_BY_FILE
@pytest.mark.asyncio
async def test_copied_state_does_not_bypass_approvals_at_the_destination(
    tmp_path: Path, *, by_file: bool
) -> None:
    """Hosts install what the signed state lists, so the state must wait for the approvals too."""
    async with run_depot_pair(tmp_path, by_file=by_file) as depots:
        host, channel_params = (
            Computer(tmp_path / "host", depots.destination.url),
            {"origin": "acme", "channel": "stable"},
        )
        await depots.publish("1.0", relocatable=True)
        await depots.run("origin sign", "acme", "stable", url=depots.source.url)
        await depots.copy("acme")
        eve = await depots.destination.member(depots.destination_token, "eve", "maintainer")
        assert (
            await depots.destination.request(
                routes.CHANNEL_RULES_CHANGE,
                token=depots.destination_token,
                json={"approvals": 2},
                **channel_params,
            )
        ).status == 200
        await depots.publish("2.0", relocatable=True)
        await depots.run("origin sign", "acme", "stable", url=depots.source.url)
        # This copy counts as the first approval, so hosts stay on 1.0.
        await depots.copy("acme")
        assert (await depots.fetch_copied_version(), await host.install_latest()) == (
            "1.0",
            "1.0",
        )
        # A copy by a second account completes the approvals.
        depots.env["STEAD_TOKEN"] = eve
        await depots.copy("acme")
        assert (await depots.fetch_copied_version(), await host.install_latest()) == (
            "2.0",
            "2.0",
        )


@pytest.mark.asyncio
async def test_package_signed_with_a_revoked_key_is_not_copied(tmp_path: Path) -> None:
    """The command copies the other packages before it fails."""
    async with run_depot_pair(tmp_path) as depots:
        text, revision = SECOND_KEY.public.text(), SECOND_KEY.key.revision
        uploaded = await depots.source.request(
            routes.KEY_UPLOAD, token=depots.token, data=text, origin="acme", revision=revision
        )
        assert uploaded.status == 201
        KeyCache(tmp_path / "root/cache/keys").store_pair(SECOND_KEY)
        await depots.publish("1.0")
        await depots.publish("1.0", name="db", key=SECOND_KEY)
        await depots.run("origin sign", "acme", "stable", url=depots.source.url)
        await depots.run("origin key revoke", KEY.key, url=depots.source.url)
        with pytest.raises(
            TrustError, match=r"acme/web/1.0/.* was not copied because hosts would reject it"
        ):
            await depots.copy("acme")
        assert (
            await depots.fetch_copied_version(),
            await depots.fetch_copied_version(name="db"),
        ) == (None, "1.0")


@pytest.mark.asyncio
async def test_release_demoted_at_the_source_is_reported_but_not_demoted(tmp_path: Path) -> None:
    """The destination may have promoted the release independently."""
    async with run_depot_pair(tmp_path) as depots:
        await depots.publish("1.0")
        newest = await depots.publish("2.0")
        assert "stead pkg demote" not in (await depots.copy("acme")).stderr
        response = await depots.source.request(
            routes.DEMOTE,
            token=depots.token,
            query=TARGET,
            channel="stable",
            **ident_params(newest.ident),
        )
        assert response.status == 200
        stderr = (await depots.copy("acme")).stderr
        assert f"stead pkg demote {newest.ident} stable --url {depots.destination.url}" in stderr
        assert await depots.fetch_copied_version() == "2.0"


@pytest.mark.asyncio
async def test_token_without_yank_permission_copies_packages_and_then_fails(tmp_path: Path) -> None:
    async with run_depot_pair(tmp_path) as depots:
        bad = await depots.publish("1.0")
        await depots.copy("acme")
        await depots.yank(bad)
        await depots.publish("0.9")
        depots.env["STEAD_TOKEN"] = await depots.destination.token(
            "bob", "publish:acme", "promote:acme/stable"
        )
        with pytest.raises(DeniedError, match="the token lacks the scope admin"):
            await depots.copy("acme")
        # The yank of 1.0 was not copied, but the new release 0.9 was.
        assert await depots.fetch_copied_version() == "1.0"
        assert (
            await depots.destination.request(
                routes.PACKAGE, query=TARGET, **ident_params(ident(version="0.9"))
            )
        ).status == 200
