"""Tests that a host following a signed channel detects a misbehaving depot.

A channel's "state" is the versioned, expiring list of its releases, signed by the origin.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from depot.channel_state import DAY_US, ChannelState, sign
from depot.client.api import Depot
from depot.client.install import install
from depot.client.signed_channels.follower import ChannelTrust, wall_us
from depot.client.signed_channels.signer import renew, sign_channel_change
from hart.ident import Ident
from hart.installed.tree import InstalledTree
from hart.keys.cache import KeyCache
from hart.root import Root
from tests.support.depot.artifacts import KEY, SECOND_KEY, artifact, ident
from tests.support.depot.running_depot import RunningDepot, running_depot
from tests.support.errors import raises_error

pytestmark = pytest.mark.asyncio
WEB, TARGET = Ident("acme", "web"), "x86_64-linux"


class Host:
    """A client that has the origin's key pair and stores the states that it has accepted."""

    def __init__(self, folder: Path, depot: RunningDepot, token: str) -> None:
        self.server, self.token, self.folder = depot, token, folder
        self.keys = KeyCache(folder / "keys")
        self.keys.store_pair(KEY)
        self.depot = Depot(depot.url, token=token)
        self.depot.trust = ChannelTrust(folder / "channels", self.keys)
        self.warnings = list[str]()

    async def fetch_latest_version(self) -> str | None:
        record = await self.depot.latest(WEB, channel="stable", target=TARGET)
        return None if record is None else record.ident.version

    async def publish(self, version: str, *, signed: bool = True) -> Ident:
        package = artifact(self.folder / "w", ident(version=version))
        assert (await self.server.upload(package, self.token)).status == 201
        assert (await self.server.promote(package, "stable", self.token)).status == 200
        if signed:
            await sign_channel_change(
                self.depot,
                self.keys,
                package.ident,
                "stable",
                TARGET,
                is_in_channel=True,
                warn=self.warnings.append,
            )
        return package.ident

    async def sign(self) -> None:
        """Sign the channel's first state: version 1, valid for 30 days.

        `following` returns a state's successor, with the next version and a new expiry time.
        """
        first = ChannelState(
            origin="acme",
            channel="stable",
            version=0,
            expires_us=0,
            lasts_days=30,
            releases=await self.depot.releases("acme", "stable"),
        )
        assert await self.depot.send_channel_state(
            "acme", "stable", sign(first.following(wall_us()), KEY)
        )

    def tamper(self, statement: str) -> None:
        """Modify the catalog directly, as an attacker who controls the depot could."""
        import sqlite3

        with sqlite3.connect(self.server.store.directory / "depot.sqlite") as catalog:
            catalog.execute(statement)
        catalog.close()


@asynccontextmanager
async def create_host(tmp_path: Path) -> AsyncIterator[Host]:
    async with running_depot(tmp_path / "depot") as depot:
        client = Host(tmp_path, depot, await depot.create_acme_origin())
        async with client.depot:
            yield client


async def test_unsigned_channel_works_without_warnings(tmp_path: Path) -> None:
    async with create_host(tmp_path) as host:
        await host.publish("1.0")
        assert await host.fetch_latest_version() == "1.0"
        assert not host.warnings


async def test_a_promotion_signs_the_next_state(tmp_path: Path) -> None:
    async with create_host(tmp_path) as host:
        await host.publish("1.0")
        await host.sign()
        assert await host.fetch_latest_version() == "1.0"
        await host.publish("2.0")
        assert await host.fetch_latest_version() == "2.0"


async def test_release_missing_from_the_signed_state_is_ignored(tmp_path: Path) -> None:
    """A stolen token must not be enough to change what hosts install."""
    async with create_host(tmp_path) as host:
        await host.publish("1.0")
        await host.sign()
        await host.publish("2.0", signed=False)
        assert await host.fetch_latest_version() == "1.0"


async def test_older_or_missing_state_is_rejected(tmp_path: Path) -> None:
    async with create_host(tmp_path) as host:
        await host.publish("1.0")
        await host.sign()
        old_state = await host.depot.channel_state("acme", "stable")
        await host.publish("2.0")
        assert await host.fetch_latest_version() == "2.0"
        host.tamper(
            f"UPDATE channel_states SET body = '{(old_state or b'').decode()}', version = 1"
        )
        with raises_error("trust", reason="older_state"):
            await host.fetch_latest_version()
        host.tamper("DELETE FROM channel_states")
        with raises_error("trust", reason="unsigned"):
            await host.fetch_latest_version()


async def test_polling_host_detects_an_expired_state(tmp_path: Path) -> None:
    """A depot could withhold updates by returning the host's current release forever."""
    async with create_host(tmp_path) as host:
        release = await host.publish("1.0")
        await host.sign()
        assert await host.fetch_latest_version() == "1.0"
        # A polling host passes its current release as `known`.
        assert (
            await host.depot.latest(WEB, channel="stable", target=TARGET, known=release) is not None
        )
        # Advance the host's clock by 40 days. The state was valid for 30.
        host.depot.trust = ChannelTrust(
            tmp_path / "channels", host.keys, lambda: wall_us() + 40 * DAY_US
        )
        with raises_error("channel_state_expired", thing="channel stable of acme"):
            await host.depot.latest(WEB, channel="stable", target=TARGET, known=release)


async def test_response_overtaken_by_a_promotion_is_not_treated_as_a_rollback(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with create_host(tmp_path) as host:
        await host.publish("1.0")
        await host.sign()
        assert await host.fetch_latest_version() == "1.0"
        fetch_state = host.depot.channel_state

        async def fetch_stale_state(origin: str, channel: str) -> bytes | None:
            """Return a state only after the host has accepted a newer one."""
            monkeypatch.setattr(host.depot, "channel_state", fetch_state)
            stale_state = await fetch_state(origin, channel)
            await host.publish("2.0")
            assert await host.fetch_latest_version() == "2.0"
            return stale_state

        monkeypatch.setattr(host.depot, "channel_state", fetch_stale_state)
        assert await host.fetch_latest_version() == "2.0"


async def test_concurrent_promotions_are_both_signed(tmp_path: Path) -> None:
    async with create_host(tmp_path) as host:
        await host.publish("1.0")
        await host.sign()
        import asyncio

        await asyncio.gather(host.publish("2.0"), host.publish("3.0"))
        state = await renew(
            host.depot, host.keys, "acme", "stable", lambda state, now_us: state.following(now_us)
        )
        assert state is not None
        assert {entry.version for entry in state.releases[TARGET]} == {"1.0", "2.0", "3.0"}
        # The versions are the first state, the two promotions and the renewal.
        assert state.version == 4


async def test_a_revoked_key_is_not_trusted_any_more(tmp_path: Path) -> None:
    async with create_host(tmp_path) as host:
        await host.publish("1.0")
        await host.sign()
        await renew(
            host.depot,
            host.keys,
            "acme",
            "stable",
            lambda state, now_us: state.following(now_us, revoked=frozenset({SECOND_KEY.key})),
        )
        assert await host.fetch_latest_version() == "1.0"
        host.keys.store(SECOND_KEY.public)
        with raises_error("trust", reason="revoked_key"):
            host.keys.public(SECOND_KEY.key)
        assert host.keys.public(KEY.key) == KEY.public


async def test_key_fetched_from_the_depot_also_verifies_the_channel(tmp_path: Path) -> None:
    """This is what `stead pkg install --fetch-keys` does on a new host."""
    async with create_host(tmp_path) as host:
        package = artifact(tmp_path / "w", ident(version="1.0"), relocatable=True)
        assert (await host.server.upload(package, host.token)).status == 201
        assert (await host.server.promote(package, "stable", host.token)).status == 200
        await host.sign()
        tree = InstalledTree(Root(tmp_path / "new"))
        keys = KeyCache(tree.root.path / "keys")
        with raises_error("not_found", thing="public key acme-20260102030405"):
            await install(host.depot, tree, keys, WEB, channel="stable", target=TARGET)
        report = await install(
            host.depot, tree, keys, WEB, channel="stable", target=TARGET, trust_depot_keys=True
        )
        assert report.package.ident.version == "1.0"
        assert [entry.key for entry in keys.list()] == [KEY.key]
