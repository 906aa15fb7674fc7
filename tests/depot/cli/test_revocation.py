"""Tests for revoking the key that signed a channel's current state.

A state is the signed list of a channel's releases and the origin's revoked keys. In these tests,
the old key is stolen, and the owner revokes it from `acme.laptop`.
"""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from depot import channel_state, routes
from depot.channel_state import ChannelState
from depot.client.api import Depot
from depot.client.signed_channels.follower import wall_us
from depot.server.database.trust_records import store_state
from hart.evidence.envelope import compact, seal, unseal
from hart.keys.cache import KeyName, generate_signing_pair
from hart.target import host_target
from steadlib.errors import NotFoundError, TrustError
from tests.support.depot.artifacts import RELEASE
from tests.support.depot.revocation import (
    FRESH_KEY,
    GOOD_RELEASE,
    PLANTED_RELEASE,
    TRUST,
    fetch_state,
)
from tests.support.depot.trust import NEW_KEY, OLD_KEY, AcmeOrigin, Computer, run_acme_origin

pytestmark = [pytest.mark.asyncio, pytest.mark.slow]
CHANNELS = ("next", "stable")


class KilledError(Exception):
    """A failure that the command does not handle."""


@asynccontextmanager
async def signed_with_old_key(tmp_path: Path) -> AsyncIterator[AcmeOrigin]:
    """Yield an origin whose channels are signed with the old key."""
    async with run_acme_origin(tmp_path) as acme:
        (acme.laptop.keys.path / f"{NEW_KEY.key}.sig.key").unlink()
        await acme.publish("1.0")
        await acme.laptop.run("channel promote", "acme", "stable", "next")
        for channel in CHANNELS:
            await acme.laptop.run("origin sign", "acme", channel)
        acme.laptop.keys.store(NEW_KEY)
        yield acme


async def plant_state(acme: AcmeOrigin, state: ChannelState) -> None:
    """Sign a state with the old key and write it directly to the depot's catalog.

    The state keeps its ID, because a signer can choose any ID.
    """
    data = channel_state.sign(state, OLD_KEY)
    if state.id:
        unsealed = unseal(data, channel_state.PAYLOAD_TYPE, "acme", TRUST, thing="state")
        assert unsealed is not None
        payload = json.loads(unsealed[1]) | {"id": state.id}
        data = seal(channel_state.PAYLOAD_TYPE, compact(payload), OLD_KEY)
    await acme.depot.store.write(lambda writer: store_state(writer, state, data), by="")


async def assert_revoked(acme: AcmeOrigin) -> None:
    """Assert that every channel revokes the old key and that the owner can still sign it.

    The only release is signed with the old key, so new hosts must refuse to install it.
    """
    for channel in CHANNELS:
        state = await fetch_state(acme, channel)
        assert (state.key, state.revoked, state.idents) == (
            NEW_KEY.key,
            {OLD_KEY.key},
            {GOOD_RELEASE},
        )
        host = acme.computer(f"host-{channel}")
        with pytest.raises(TrustError):
            await host.install_latest(channel)
        assert host.keys.revoked("acme") == {OLD_KEY.key}
        await acme.laptop.run("origin sign", "acme", channel, "--renew")


@pytest.mark.slow
async def test_interrupted_revocation_completes_when_run_again(tmp_path: Path) -> None:
    """The command is interrupted before and after each of its requests in turn."""
    ask, steps_left = Depot.ask, 0

    def take_step() -> None:
        nonlocal steps_left
        steps_left -= 1
        if steps_left == 0:
            raise KilledError

    async def ask_until_killed(depot: Depot, request: Any) -> Any:
        take_step()
        response = await ask(depot, request)
        take_step()
        return response

    for step in range(1, 100):
        async with signed_with_old_key(tmp_path / str(step)) as acme:
            steps_left = step
            try:
                with pytest.MonkeyPatch.context() as patch:
                    patch.setattr(Depot, "ask", ask_until_killed)
                    await acme.laptop.run("origin key revoke", OLD_KEY.key)
            except KilledError:
                await acme.laptop.run("origin key revoke", OLD_KEY.key)
            await assert_revoked(acme)
        # The command finished before this step, so every interruption point has been tried.
        if steps_left > 0:
            break
    # Each channel takes at least two requests, each with two interruption points. The upper bound
    # shows that the loop did not simply run out.
    assert 4 * len(CHANNELS) < step < 99


@pytest.mark.slow
@pytest.mark.parametrize("option", [None, "--renew", "--after-restore"])
async def test_key_revoked_only_locally_does_not_block_signing_or_revoking(
    tmp_path: Path, option: str | None
) -> None:
    async with signed_with_old_key(tmp_path) as acme:
        acme.laptop.keys.revoke(OLD_KEY.key)
        if option:
            await acme.laptop.run("origin sign", "acme", "stable", option)
        await acme.laptop.run("origin key revoke", OLD_KEY.key)
        await assert_revoked(acme)


@pytest.mark.parametrize("copies_id", [False, True])
async def test_forged_state_is_not_signed_with_the_new_key(tmp_path: Path, copies_id: bool) -> None:
    """A forged state in one channel does not stop the revocation in the other channels."""
    async with signed_with_old_key(tmp_path) as acme:
        known = await fetch_state(acme, "next")
        forged = known.with_release(PLANTED_RELEASE, str(host_target()), wall_us())
        # With `copies_id`, the forgery has the ID and version of the state that the owner knows.
        await plant_state(acme, replace(known, releases=forged.releases) if copies_id else forged)
        forged = await fetch_state(acme, "next")
        for _ in range(2):
            with pytest.raises(TrustError):
                await acme.laptop.run("origin key revoke", OLD_KEY.key)
        with pytest.raises(TrustError):
            await acme.laptop.run("origin sign", "acme", "next", "--renew")
        assert await fetch_state(acme, "next") == forged
        assert (await fetch_state(acme)).revoked == {OLD_KEY.key}

        # `--discard-unknown` signs the releases that the owner's machine last saw.
        await acme.laptop.run("origin key revoke", OLD_KEY.key, "--discard-unknown")
        await assert_revoked(acme)
        # Hosts accept the result, whether they last saw the real state or the forged one.
        for seen_by_host in (known, forged):
            channel_state.check(await fetch_state(acme, "next"), seen_by_host, wall_us(), "")


@pytest.mark.slow
async def test_a_new_machine_signs_only_the_states_that_were_reviewed(tmp_path: Path) -> None:
    async with signed_with_old_key(tmp_path) as acme:
        acme.laptop = acme.computer("replacement")
        acme.laptop.env["STEAD_TOKEN"] = acme.token
        acme.laptop.keys.store_pair(NEW_KEY)
        # Start with a wrong digest. Each failure reports the digest of one unreviewed channel
        # state, which the next run accepts.
        options = ["--accept", "0" * 32]
        for _ in CHANNELS:
            with pytest.raises(TrustError) as caught:
                await acme.laptop.run("origin key revoke", OLD_KEY.key, *options)
            options = ["--accept", str(caught.value.data["digest"])]
        await acme.laptop.run("origin key revoke", OLD_KEY.key, *options)
        await assert_revoked(acme)


async def test_a_renewal_by_another_machine_needs_no_review(tmp_path: Path) -> None:
    async with signed_with_old_key(tmp_path) as acme:
        # `following` returns the next version of a state, here with the same releases.
        await plant_state(acme, (await fetch_state(acme)).following(wall_us()))
        await acme.laptop.run("origin key revoke", OLD_KEY.key)
        await assert_revoked(acme)


async def test_a_mistyped_key_or_an_unpublished_successor_changes_nothing(tmp_path: Path) -> None:
    async with signed_with_old_key(tmp_path) as acme:
        with pytest.raises(NotFoundError):
            await acme.laptop.run("origin key revoke", "acme-19990101000000")
        # This key would sign the revocation, but the depot does not have it.
        acme.laptop.keys.store_pair(generate_signing_pair("acme", "20990101000000"))
        with pytest.raises(TrustError):
            await acme.laptop.run("origin key revoke", OLD_KEY.key)
        assert not acme.laptop.keys.revoked("acme")


async def test_an_origin_cannot_revoke_the_key_of_another(tmp_path: Path) -> None:
    async with signed_with_old_key(tmp_path) as acme:
        foreign = frozenset({KeyName.parse(f"corp-{RELEASE}")})
        await plant_state(acme, (await fetch_state(acme)).following(wall_us(), revoked=foreign))
        host = acme.computer("host")
        await host.install_latest()
        assert not host.keys.revoked("corp")
        await acme.laptop.run("origin sign", "acme", "stable")


def copy_old_key(acme: AcmeOrigin) -> Computer:
    """Return another machine that has the old key and the owner's token."""
    computer = acme.computer("thief")
    computer.env["STEAD_TOKEN"] = acme.token
    computer.keys.store_pair(OLD_KEY)
    return computer


@pytest.mark.slow
async def test_the_owner_recovers_after_a_thief_has_revoked_all_other_keys(tmp_path: Path) -> None:
    async with signed_with_old_key(tmp_path) as acme:
        await copy_old_key(acme).run("origin key revoke", NEW_KEY.key)
        host = acme.computer("host")
        assert await host.install_latest() == "1.0"
        with pytest.raises(TrustError) as caught:
            await acme.laptop.run("origin key revoke", OLD_KEY.key, "--discard-unknown")
        # The owner has no valid key left, so the suggested next step is to generate one.
        assert "stead origin key generate acme" in caught.value.next

        acme.laptop.keys.store_pair(FRESH_KEY)
        await acme.laptop.run("origin key upload", "acme")
        await acme.laptop.run("origin key revoke", OLD_KEY.key, "--discard-unknown")
        await acme.publish("2.0", key=FRESH_KEY)
        for computer in (host, acme.computer("new-host")):
            assert await computer.install_latest() == "2.0"
            assert computer.keys.revoked("acme") == {OLD_KEY.key, NEW_KEY.key}


@pytest.mark.slow
async def test_the_owner_is_told_to_revoke_a_key_that_the_thief_added(tmp_path: Path) -> None:
    async with signed_with_old_key(tmp_path) as acme:
        thief = copy_old_key(acme)
        thief.keys.store_pair(FRESH_KEY)
        await thief.run("origin key upload", "acme")
        await acme.publish("6.6", channel=None, key=FRESH_KEY)
        await thief.run("pkg promote", PLANTED_RELEASE, "stable")
        with pytest.raises(NotFoundError) as caught:
            await acme.laptop.run("origin key revoke", OLD_KEY.key, "--discard-unknown")
        assert f"stead origin key revoke {FRESH_KEY.key}" in caught.value.next

        await acme.laptop.run("origin key revoke", FRESH_KEY.key, "--discard-unknown")
        for channel in CHANNELS:
            state = await fetch_state(acme, channel)
            assert (state.revoked, state.idents) == ({OLD_KEY.key, FRESH_KEY.key}, {GOOD_RELEASE})


@pytest.mark.slow
async def test_a_release_that_a_thief_demoted_needs_its_approvals_again(tmp_path: Path) -> None:
    async with signed_with_old_key(tmp_path) as acme:
        await acme.laptop.run("channel protect", "acme", "stable")
        await copy_old_key(acme).run("pkg demote", GOOD_RELEASE, "stable")
        # Discarding the thief's change would put the release back without its two approvals.
        with pytest.raises(TrustError) as caught:
            await acme.laptop.run("origin key revoke", OLD_KEY.key, "--discard-unknown")
        assert "stead channel history acme stable" in caught.value.next

        bob = acme.computer("bob")
        bob.env["STEAD_TOKEN"] = await acme.depot.token("bob")
        await acme.laptop.run("origin invite", "acme", "bob", "--role", "maintainer", "--join")
        for computer in (acme.laptop, bob):
            await computer.run("pkg promote", GOOD_RELEASE, "stable")
        await acme.laptop.run("origin key revoke", OLD_KEY.key, "--discard-unknown")
        await assert_revoked(acme)


async def test_a_state_cannot_use_up_the_version_numbers(tmp_path: Path) -> None:
    async with signed_with_old_key(tmp_path) as acme:
        # If the depot accepted the largest 64-bit version, no later state could revoke the key.
        last = (await fetch_state(acme)).following(wall_us(), version=2**63 - 1)
        data = channel_state.sign(last, OLD_KEY)
        response = await acme.depot.request(
            routes.CHANNEL_SIGN, token=acme.token, data=data, origin="acme", channel="stable"
        )
        await acme.laptop.run("origin key revoke", OLD_KEY.key)
        await assert_revoked(acme)
        assert response.status == 422


async def test_a_state_cannot_be_filled_with_revocations_of_invented_keys(tmp_path: Path) -> None:
    async with signed_with_old_key(tmp_path) as acme:
        statuses = []
        for channel, first_year in zip(CHANNELS, (3000, 4000), strict=True):
            invented = {KeyName("acme", f"{first_year + n}0101000000") for n in range(100)}
            state = (await fetch_state(acme, channel)).following(wall_us(), revoked=invented)
            data = channel_state.sign(state, OLD_KEY)
            response = await acme.depot.request(
                routes.CHANNEL_SIGN, token=acme.token, data=data, origin="acme", channel=channel
            )
            statuses.append(response.status)
        # The depot accepts at most 100 revocations of unpublished keys, across all channels.
        assert statuses == [201, 422]
        await acme.laptop.run("origin key revoke", OLD_KEY.key, "--discard-unknown")
        for channel in CHANNELS:
            assert OLD_KEY.key in (await fetch_state(acme, channel)).revoked
