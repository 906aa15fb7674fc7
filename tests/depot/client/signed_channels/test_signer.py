"""Who signs a channel, when the depot shows what is not the newest."""

from __future__ import annotations

from pathlib import Path

import pytest

from depot import channel_state
from depot.channel_state import DAY_US, ChannelState
from depot.client.signed_channels.follower import ChannelTrust, wall_us
from depot.client.signed_channels.signer import ChannelSigner, renew
from hart.ident import Ident
from hart.keys.cache import KeyCache
from steadlib.errors import TrustError
from tests.support.depot.artifacts import KEY, STRANGER, ident
from tests.support.disks import fill, small_disk

pytestmark = pytest.mark.asyncio
WEB, TARGET = Ident("acme", "web"), "x86_64-linux"
GOOD, BAD = ident("web", "1.0"), ident("web", "2.0")


class Showing:
    """A depot that shows what it likes."""

    def __init__(self, *states: ChannelState, url: str = "https://depot.example.org") -> None:
        self.url, self.data = url, b""
        for state in states:
            self.data = channel_state.sign(state, KEY)

    async def channel_state(self, _origin: str, _channel: str) -> bytes:
        return self.data

    async def send_channel_state(self, _origin: str, _channel: str, data: bytes) -> bool:
        self.data = data
        return True


def state(version: int = 8, **fields: object) -> ChannelState:
    lasting = {
        "expires_us": wall_us() + 30 * DAY_US,
        "lasts_days": 90,
        "releases": {TARGET: frozenset({GOOD, BAD})},
    } | fields
    return ChannelState(origin="acme", channel="stable", version=version, **lasting)  # type: ignore[arg-type]


def computer(folder: Path) -> KeyCache:
    keys = KeyCache(folder / "keys")
    keys.store_pair(KEY)
    return keys


async def promote(depot: Showing, keys: KeyCache, name: str) -> ChannelState:
    def change(state: ChannelState, now_us: int) -> ChannelState:
        return state.with_release(ident(name), TARGET, now_us)

    made = await renew(depot, keys, "acme", "stable", change)  # type: ignore[arg-type]
    assert made is not None
    return made


async def test_what_was_signed_here_is_not_taken_back(tmp_path: Path) -> None:
    depot, keys = Showing(state()), computer(tmp_path)
    earlier = depot.data

    def without(state: ChannelState, now_us: int) -> ChannelState:
        return state.without_release(BAD, TARGET, now_us)

    await renew(depot, keys, "acme", "stable", without)  # type: ignore[arg-type]
    depot.data = earlier
    with pytest.raises(
        TrustError,
        match=r"returned an older state \(version 8\) than the last accepted state \(version 9\)",
    ):
        await promote(depot, keys, "other")
    assert depot.data == earlier


async def test_hosts_do_not_use_what_follows_an_earlier_state(tmp_path: Path) -> None:
    """It was shown to a new computer, which cannot know better. The release that was taken out does
    not come back, and updates say why.
    """
    host = ChannelTrust(tmp_path / "states", computer(tmp_path / "host"))
    newest = state(9, releases={TARGET: frozenset({GOOD})})
    host.state_store.save(newest, channel_state.sign(newest, KEY))
    depot = Showing(state(8))
    for name in ("one", "two", "three"):
        await promote(depot, computer(tmp_path / "new"), name)
        found = await host.fetch_state(depot, "acme", "stable")  # type: ignore[arg-type]
        assert found is not None
        assert found.newest(WEB, TARGET) == GOOD
        with pytest.raises(TrustError, match="does not descend from the last accepted state"):
            await host.confirmed(
                depot, None, WEB, channel="stable", target=TARGET, known=GOOD, wait_s=0
            )  # type: ignore[arg-type]


async def test_two_people_sign_in_turn(tmp_path: Path) -> None:
    """Each continues the other's state; but not if the depot has shown one of them an earlier
    one.
    """
    depot, ada, ben = Showing(state()), computer(tmp_path / "ada"), computer(tmp_path / "ben")
    await promote(depot, ada, "one")
    await promote(depot, ben, "two")
    shown = depot.data
    made = await promote(depot, ada, "three")
    assert {each.name for each in made.idents} == {"web", "one", "two", "three"}
    depot.data = shown
    await promote(depot, ben, "four")
    with pytest.raises(
        TrustError, match="does not descend from the last accepted state"
    ) as refused:
        await promote(depot, ada, "five")
    assert "--after-restore" in refused.value.next


async def test_a_state_revokes_all_keys_that_are_known_here(tmp_path: Path) -> None:
    depot, keys = Showing(state()), computer(tmp_path)
    keys.revoke(STRANGER.key)
    assert (await promote(depot, keys, "one")).revoked == {STRANGER.key}


async def test_each_depot_has_its_own_states(tmp_path: Path) -> None:
    """A trial depot may be far behind."""
    keys = computer(tmp_path)
    await promote(Showing(state(80)), keys, "one")
    assert (
        await promote(Showing(state(3), url="http://127.0.0.1:9636/v1"), keys, "one")
    ).version == 4


async def test_a_state_that_has_ended_is_continued_only_where_it_is_known(tmp_path: Path) -> None:
    """Elsewhere it may be an old one; `stead origin sign` asks for a decision."""
    ended, known, new = (
        state(expires_us=1),
        computer(tmp_path / "known"),
        computer(tmp_path / "new"),
    )
    depot = Showing(ended)
    with pytest.raises(TrustError, match="expired") as refused:
        await promote(depot, new, "one")
    assert refused.value.next == "stead origin sign acme stable"
    assert (
        await ChannelSigner(depot, new, "acme", "stable").fetch_verified_state(allow_expired=True)
        is not None
    )  # type: ignore[arg-type]
    await ChannelSigner(depot, known, "acme", "stable").fetch_verified_state(allow_expired=True)  # type: ignore[arg-type]
    assert (await promote(depot, known, "one")).version == 9


async def test_a_revoked_key_signs_nothing(tmp_path: Path) -> None:
    depot, keys = Showing(state()), computer(tmp_path)
    keys.store_pair(STRANGER)
    keys.revoke(STRANGER.key)
    with pytest.raises(TrustError, match="was revoked, so hosts reject everything signed with it"):
        await promote(depot, keys, "one")


async def test_keys_that_cannot_be_written_beside_sign_as_well(tmp_path: Path) -> None:
    """As those that CI mounts: each run is then like a new computer."""
    with small_disk(tmp_path / "mounted", "64k") as disk:
        depot, keys = Showing(state(revoked=frozenset({STRANGER.key}))), computer(disk)
        fill(disk / "hog")
        assert (await promote(depot, keys, "one")).revoked == {STRANGER.key}
        assert await ChannelSigner(depot, keys, "acme", "stable").fetch_verified_state() is not None  # type: ignore[arg-type]
