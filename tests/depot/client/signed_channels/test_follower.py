"""A host that follows a signed channel, and a depot that does what it should not."""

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
from steadlib.errors import NotFoundError, TrustError
from tests.support.depot.artifacts import KEY, STRANGER, artifact, ident
from tests.support.depot.running_depot import RunningDepot, running_depot

pytestmark = pytest.mark.asyncio
WEB, TARGET = Ident("acme", "web"), "x86_64-linux"


class Host:
    """With the origin's key, and a directory for what it has seen."""

    def __init__(self, folder: Path, depot: RunningDepot, token: str) -> None:
        self.running, self.token, self.folder = depot, token, folder
        self.keys = KeyCache(folder / "keys")
        self.keys.store_pair(KEY)
        self.depot = Depot(depot.url, token=token)
        self.depot.trust = ChannelTrust(folder / "channels", self.keys)
        self.warned = list[str]()

    async def newest(self) -> str | None:
        record = await self.depot.latest(WEB, channel="stable", target=TARGET)
        return None if record is None else record.ident.version

    async def publish(self, version: str, *, signed: bool = True) -> Ident:
        made = artifact(self.folder / "w", ident(version=version))
        assert (await self.running.upload(made, self.token)).status == 201
        assert (await self.running.promote(made, "stable", self.token)).status == 200
        if signed:
            await sign_channel_change(
                self.depot,
                self.keys,
                made.ident,
                "stable",
                TARGET,
                is_in_channel=True,
                warn=self.warned.append,
            )
        return made.ident

    async def sign(self) -> None:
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
        """What somebody does who has the depot."""
        import sqlite3

        with sqlite3.connect(self.running.store.directory / "depot.sqlite") as catalog:
            catalog.execute(statement)
        catalog.close()


@asynccontextmanager
async def host(tmp_path: Path) -> AsyncIterator[Host]:
    async with running_depot(tmp_path / "depot") as depot:
        made = Host(tmp_path, depot, await depot.acme())
        async with made.depot:
            yield made


async def test_a_channel_without_a_state_is_followed_as_ever(tmp_path: Path) -> None:
    async with host(tmp_path) as host_:
        await host_.publish("1.0")
        assert await host_.newest() == "1.0"
        assert not host_.warned


async def test_a_promotion_signs_the_next_state(tmp_path: Path) -> None:
    async with host(tmp_path) as host_:
        await host_.publish("1.0")
        await host_.sign()
        assert await host_.newest() == "1.0"
        await host_.publish("2.0")
        assert await host_.newest() == "2.0"


async def test_a_release_that_the_origin_did_not_sign_is_not_followed(tmp_path: Path) -> None:
    """Somebody with a stolen token promotes an old release, or takes one away."""
    async with host(tmp_path) as host_:
        await host_.publish("1.0")
        await host_.sign()
        await host_.publish("2.0", signed=False)
        assert await host_.newest() == "1.0"


async def test_a_depot_that_goes_back_or_withholds_is_refused(tmp_path: Path) -> None:
    async with host(tmp_path) as host_:
        await host_.publish("1.0")
        await host_.sign()
        earlier = await host_.depot.channel_state("acme", "stable")
        await host_.publish("2.0")
        assert await host_.newest() == "2.0"
        host_.tamper(f"UPDATE channel_states SET body = '{(earlier or b'').decode()}', version = 1")
        with pytest.raises(TrustError, match="returned an older state"):
            await host_.newest()
        host_.tamper("DELETE FROM channel_states")
        with pytest.raises(TrustError, match="returned no signed state"):
            await host_.newest()


async def test_a_host_that_only_waits_notices_that_updates_are_withheld(tmp_path: Path) -> None:
    """The depot answers what the host has, for longer than the state lasts."""
    async with host(tmp_path) as host_:
        ident_ = await host_.publish("1.0")
        await host_.sign()
        assert await host_.newest() == "1.0"
        assert (
            await host_.depot.latest(WEB, channel="stable", target=TARGET, known=ident_) is not None
        )
        host_.depot.trust = ChannelTrust(
            tmp_path / "channels", host_.keys, lambda: wall_us() + 40 * DAY_US
        )
        with pytest.raises(TrustError, match="expired 10 days ago"):
            await host_.depot.latest(WEB, channel="stable", target=TARGET, known=ident_)


async def test_an_answer_that_another_promotion_overtakes_is_no_earlier_state(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with host(tmp_path) as host_:
        await host_.publish("1.0")
        await host_.sign()
        assert await host_.newest() == "1.0"
        ask = host_.depot.channel_state

        async def slowly(origin: str, channel: str) -> bytes | None:
            monkeypatch.setattr(host_.depot, "channel_state", ask)
            answer = await ask(origin, channel)
            await host_.publish("2.0")
            assert await host_.newest() == "2.0"
            return answer

        monkeypatch.setattr(host_.depot, "channel_state", slowly)
        assert await host_.newest() == "2.0"


async def test_two_promotions_at_once_are_both_in_the_next_state(tmp_path: Path) -> None:
    async with host(tmp_path) as host_:
        await host_.publish("1.0")
        await host_.sign()
        import asyncio

        await asyncio.gather(host_.publish("2.0"), host_.publish("3.0"))
        state = await renew(
            host_.depot, host_.keys, "acme", "stable", lambda state, now_us: state.following(now_us)
        )
        assert state is not None
        assert {each.version for each in state.releases[TARGET]} == {"1.0", "2.0", "3.0"}
        assert state.version == 4


async def test_a_revoked_key_is_not_trusted_any_more(tmp_path: Path) -> None:
    async with host(tmp_path) as host_:
        await host_.publish("1.0")
        await host_.sign()
        await renew(
            host_.depot,
            host_.keys,
            "acme",
            "stable",
            lambda state, now_us: state.following(now_us, revoked=frozenset({STRANGER.key})),
        )
        assert await host_.newest() == "1.0"
        host_.keys.store(STRANGER.public)
        with pytest.raises(TrustError, match="was revoked by acme"):
            host_.keys.public(STRANGER.key)
        assert host_.keys.public(KEY.key) == KEY.public


async def test_a_key_that_the_user_wants_fetched_also_verifies_the_channel(tmp_path: Path) -> None:
    """`stead pkg install --fetch-keys` on a new host."""
    async with host(tmp_path) as host_:
        made = artifact(tmp_path / "w", ident(version="1.0"), relocatable=True)
        assert (await host_.running.upload(made, host_.token)).status == 201
        assert (await host_.running.promote(made, "stable", host_.token)).status == 200
        await host_.sign()
        tree = InstalledTree(Root(tmp_path / "new"))
        keys = KeyCache(tree.root.path / "keys")
        with pytest.raises(NotFoundError, match="public key acme"):
            await install(host_.depot, tree, keys, WEB, channel="stable", target=TARGET)
        report = await install(
            host_.depot, tree, keys, WEB, channel="stable", target=TARGET, trust_depot_keys=True
        )
        assert report.package.ident.version == "1.0"
        assert [each.key for each in keys.list()] == [KEY.key]
