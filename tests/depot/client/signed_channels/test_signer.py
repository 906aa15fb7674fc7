"""Tests for signing a channel when the depot may return an outdated state.

A "state" is the signed, versioned list of a channel's releases. Each state descends from the
previous one. Each key cache in these tests represents a separate machine.
"""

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
from tests.support.depot.artifacts import KEY, SECOND_KEY, ident
from tests.support.disks import fill_disk, small_disk
from tests.support.errors import raises_error

pytestmark = pytest.mark.asyncio
WEB, TARGET = Ident("acme", "web"), "x86_64-linux"
GOOD, BAD = ident("web", "1.0"), ident("web", "2.0")


class FakeDepot:
    """A depot that returns whichever signed state the test assigns to `data`."""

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
    values = {
        "expires_us": wall_us() + 30 * DAY_US,
        "lasts_days": 90,
        "releases": {TARGET: frozenset({GOOD, BAD})},
    } | fields
    return ChannelState(origin="acme", channel="stable", version=version, **values)  # type: ignore[arg-type]


def create_key_cache(folder: Path) -> KeyCache:
    keys = KeyCache(folder / "keys")
    keys.store_pair(KEY)
    return keys


async def promote(depot: FakeDepot, keys: KeyCache, name: str) -> ChannelState:
    def change(state: ChannelState, now_us: int) -> ChannelState:
        return state.with_release(ident(name), TARGET, now_us)

    new_state = await renew(depot, keys, "acme", "stable", change)  # type: ignore[arg-type]
    assert new_state is not None
    return new_state


async def test_signer_rejects_a_state_older_than_its_own(tmp_path: Path) -> None:
    depot, keys = FakeDepot(state()), create_key_cache(tmp_path)
    old_data = depot.data

    def demote_bad_release(state: ChannelState, now_us: int) -> ChannelState:
        return state.without_release(BAD, TARGET, now_us)

    await renew(depot, keys, "acme", "stable", demote_bad_release)  # type: ignore[arg-type]
    depot.data = old_data
    with raises_error("trust", reason="older_state"):
        await promote(depot, keys, "other")
    assert depot.data == old_data


async def test_host_rejects_states_that_descend_from_an_outdated_state(tmp_path: Path) -> None:
    """A new signing machine cannot detect the rollback, but the host can, so the demoted release
    does not return.
    """
    host = ChannelTrust(tmp_path / "states", create_key_cache(tmp_path / "host"))
    newest = state(9, releases={TARGET: frozenset({GOOD})})
    host.state_store.save(newest, channel_state.sign(newest, KEY))
    depot = FakeDepot(state(8))
    # These promotions produce versions 9 to 11, which catch up with the host's and overtake it.
    for name in ("one", "two", "three"):
        await promote(depot, create_key_cache(tmp_path / "new"), name)
        accepted = await host.fetch_state(depot, "acme", "stable")  # type: ignore[arg-type]
        assert accepted is not None
        assert accepted.newest(WEB, TARGET) == GOOD
        # An update check by a host that runs GOOD reports the fork.
        with raises_error("trust", reason="forked_state"):
            await host.confirmed(
                depot, None, WEB, channel="stable", target=TARGET, known=GOOD, wait_s=0
            )  # type: ignore[arg-type]


async def test_two_signers_can_alternate_and_detect_a_forked_history(tmp_path: Path) -> None:
    depot, ada, ben = (
        FakeDepot(state()),
        create_key_cache(tmp_path / "ada"),
        create_key_cache(tmp_path / "ben"),
    )
    await promote(depot, ada, "one")
    await promote(depot, ben, "two")
    old_data = depot.data
    new_state = await promote(depot, ada, "three")
    assert {release.name for release in new_state.idents} == {"web", "one", "two", "three"}
    # The depot hides Ada's last state. Ben never saw it, so he forks the history unknowingly.
    depot.data = old_data
    await promote(depot, ben, "four")
    with raises_error("trust", reason="forked_state") as caught:
        await promote(depot, ada, "five")
    # An error's `next` is the suggested next step.
    assert "--after-restore" in caught.value.next


async def test_new_state_includes_locally_revoked_keys(tmp_path: Path) -> None:
    depot, keys = FakeDepot(state()), create_key_cache(tmp_path)
    keys.revoke(SECOND_KEY.key)
    assert (await promote(depot, keys, "one")).revoked == {SECOND_KEY.key}


async def test_state_versions_are_tracked_per_depot(tmp_path: Path) -> None:
    """A staging depot may be many versions behind production."""
    keys = create_key_cache(tmp_path)
    await promote(FakeDepot(state(80)), keys, "one")
    assert (
        await promote(FakeDepot(state(3), url="http://127.0.0.1:9636/v1"), keys, "one")
    ).version == 4


async def test_expired_state_is_extended_only_by_a_machine_that_has_accepted_it(
    tmp_path: Path,
) -> None:
    """On other machines it could be a replay, so the user must run `stead origin sign`."""
    expired, known_keys, new_keys = (
        state(expires_us=1),
        create_key_cache(tmp_path / "known"),
        create_key_cache(tmp_path / "new"),
    )
    depot = FakeDepot(expired)
    with raises_error("channel_state_expired", thing="channel stable of acme") as caught:
        await promote(depot, new_keys, "one")
    assert isinstance(caught.value, TrustError)
    assert caught.value.next == "stead origin sign acme stable"
    # Fetching with `allow_expired` makes a machine accept the state, so it can then extend it.
    assert (
        await ChannelSigner(depot, new_keys, "acme", "stable").fetch_verified_state(
            allow_expired=True
        )
        is not None
    )  # type: ignore[arg-type]
    await ChannelSigner(depot, known_keys, "acme", "stable").fetch_verified_state(
        allow_expired=True
    )  # type: ignore[arg-type]
    assert (await promote(depot, known_keys, "one")).version == 9


async def test_revoked_key_cannot_sign(tmp_path: Path) -> None:
    depot, keys = FakeDepot(state()), create_key_cache(tmp_path)
    keys.store_pair(SECOND_KEY)
    keys.revoke(SECOND_KEY.key)
    with raises_error("trust", reason="revoked_key"):
        await promote(depot, keys, "one")


async def test_signing_works_with_an_unwritable_key_directory(tmp_path: Path) -> None:
    """CI systems mount keys read-only, so each run behaves like a new machine."""
    with small_disk(tmp_path / "mounted", "64k") as disk:
        depot, keys = FakeDepot(state(revoked=frozenset({SECOND_KEY.key}))), create_key_cache(disk)
        fill_disk(disk / "hog")
        assert (await promote(depot, keys, "one")).revoked == {SECOND_KEY.key}
        assert await ChannelSigner(depot, keys, "acme", "stable").fetch_verified_state() is not None  # type: ignore[arg-type]
