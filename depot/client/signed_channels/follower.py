"""Check a depot's responses against signed channel states on a host.

A channel's state is the signed, versioned list of its releases and of the revoked keys. Once a host
has seen a signed state of a channel, it accepts only signed states, and never an older one. Revoked
keys are recorded in the key cache, even if the revocation comes from a channel that the host does
not follow.

A forked state is one that does not descend from the last accepted state, so it could reintroduce
entries that the last state removed. When the depot serves a forked state, installations use the
last accepted state instead, and updates fail with an explanation. Rejecting a state only blocks new
releases and never affects running services.

depot/channel_state.py defines the states, and signer.py signs them.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from dataclasses import replace
from pathlib import Path
from typing import Final

from depot import channel_state
from depot.channel_state import ChannelState
from depot.channels import UNSTABLE
from depot.client.api import Depot
from depot.client.responses import RemotePackage
from depot.client.signed_channels.seen_states import ChannelStateStore, StateKeys
from hart.ident import Ident
from hart.keys.format import KeyName, PublicSigningKey
from steadlib.cli.console import warn
from steadlib.errors import NotFoundError, TrustError

# How long a waiting host pauses before polling again. A promotion and its signature are separate
# requests, so the signed state can lag behind.
POLL_DELAY_S: Final = 5.0


def wall_us() -> int:
    return time.time_ns() // 1000


class ChannelTrust:
    """A verifier of channel states that remembers the accepted ones in a directory."""

    def __init__(
        self,
        directory: Path,
        keys: StateKeys,
        now_us: Callable[[], int] = wall_us,
        *,
        trust_key: Callable[[KeyName], Awaitable[object]] | None = None,
        extra_dir: Path | None = None,
        optional: bool = False,
        strict: bool = False,
    ) -> None:
        """Create a verifier that stores its states in `directory`.

        `trust_key` is a callback that adds a missing key to `keys`. Pass it only if the user has
        allowed that. If `strict` is true, a forked state is an error instead of being replaced by
        the last accepted state. See `ChannelStateStore` for `extra_dir` and `optional`.
        """
        self._keys = keys
        self._now_us = now_us
        self._trust_key = trust_key
        self.state_store = ChannelStateStore(
            directory, keys, extra_dir=extra_dir, optional=optional
        )
        self._load_state = self.state_store.load_newest
        self._store_state = self.state_store.save
        self._strict = strict
        # Maps (origin, channel) to the version of a forked state that the depot served.
        self._forked_versions: dict[tuple[str, str], int] = {}

    async def confirmed(
        self,
        depot: Depot,
        depot_record: RemotePackage | None,
        requested: Ident,
        *,
        channel: str,
        target: str,
        known: Ident | None,
        wait_s: float,
    ) -> RemotePackage | None:
        """Return the record of the newest matching release in the channel's signed state.

        `depot_record` is the depot's own response. It is returned unchanged if the channel has no
        signed state. `known` is the release that the caller already has, if it is checking for an
        update. `wait_s` is the longest time that such a caller is willing to wait.
        """
        if (
            depot_record is not None
            and depot_record.revoked_in is not None
            and depot_record.ident != known
        ):
            await self._record_revocations(depot, requested.origin, depot_record.revoked_in)
        if requested.is_full or channel == UNSTABLE:  # No signed state governs these requests.
            return depot_record
        last_state = self._load_state(requested.origin, channel)
        if (
            depot_record is not None
            and depot_record.ident == known
            and (last_state is None or self._now_us() < last_state.expires_us)
        ):
            # The release is unchanged, so no new signature is needed until the last state expires.
            return depot_record
        if depot_record is None and last_state is None:
            return None
        state = await self.fetch_state(depot, requested.origin, channel)
        if state is None:
            return depot_record
        if (forked_version := self._forked_versions.get((requested.origin, channel))) is not None:
            fork_error = channel_state.stray(forked_version, state, depot.url)
            if known is not None:  # An update fails, whereas an installation only warns.
                raise fork_error
            warn(f"{fork_error}; using the previous state")
        newest = state.newest(requested, target)
        if newest is None:
            return None
        if newest == known:  # The signature lags behind, so keep the caller from polling in a loop.
            await asyncio.sleep(min(wait_s, POLL_DELAY_S))
        if depot_record is not None and depot_record.ident == newest:
            return depot_record
        # The depot offered a different release, so fetch the record of the signed one.
        depot_record = await depot.package(newest, target=target)
        if depot_record is None:
            cause = (
                f"{depot.url} does not serve {newest}, although the signed channel state lists it"
            )
            raise TrustError(
                f"channel {channel} of {requested.origin}",
                cause,
                next="contact the depot operator; running services are not affected",
            )
        return depot_record

    async def confirmed_heads(
        self, depot: Depot, depot_releases: list[Ident], origin: str, *, channel: str, target: str
    ) -> list[Ident]:
        """Return each package's newest signed release, or `depot_releases` if there is no state."""
        state = await self.fetch_state(depot, origin, channel)
        return depot_releases if state is None else state.heads(target)

    async def fetch_state(
        self, depot: Depot, origin: str, channel: str, *, allow_expired: bool = False
    ) -> ChannelState | None:
        """Fetch and verify a channel's state, and store it along with its key revocations.

        Return None if the channel has no signed state, and raise TrustError if the state is not
        acceptable. If `allow_expired` is true, accept an expired state.
        """
        data, state, last_state = await self._download_state(depot, origin, channel)
        now_us = 0 if allow_expired else self._now_us()  # No state has expired at time 0.
        channel_state.check(state, last_state, now_us, depot.url)
        if (
            state is not None
            and data is not None
            and (last_state is None or state.version > last_state.version)
        ):
            self._store_state(state, data)
        return state

    async def _download_state(
        self, depot: Depot, origin: str, channel: str
    ) -> tuple[bytes | None, ChannelState | None, ChannelState | None]:
        """Return the depot's signed document, the state in it, and the last accepted state.

        If another command stores a newer state during the request, the response only seems to be a
        rollback, so the request is repeated.
        """
        state_before_request = self._load_state(origin, channel)
        while True:
            data = await depot.channel_state(origin, channel)
            state = None if data is None else await self._verify_state(data, origin, channel)
            # Read the stored state again, because its key may only just have been downloaded.
            last_state = self._load_state(origin, channel)
            if last_state is None:
                break
            if state is not None and state.version >= last_state.version:
                break
            if state_before_request is not None and state_before_request.id == last_state.id:
                break  # Nothing was stored in the meantime, so the depot really is behind.
            state_before_request = last_state
        return data, state, last_state

    async def _record_revocations(self, depot: Depot, origin: str, channel: str) -> None:
        """Record the key revocations in a channel's state.

        The host may not follow this channel, so the state does not have to be the newest one.
        """
        if (data := await depot.channel_state(origin, channel)) is not None:
            for key in (await self._verify_state(data, origin, channel)).revoked:
                self._keys.revoke(key)

    async def _verify_state(self, data: bytes, origin: str, channel: str) -> ChannelState:
        """Verify a signed state. Unless `strict` is set, substitute the last one for a fork."""
        missing_keys: list[KeyName] = []

        def get_public_key(key: KeyName) -> PublicSigningKey:
            try:
                return self._keys.public(key)
            except NotFoundError:
                missing_keys.append(key)
                raise

        try:
            state = channel_state.read(data, origin, channel, get_public_key)
        except NotFoundError:
            if not missing_keys or self._trust_key is None:
                raise
            await self._trust_key(missing_keys[0])
            state = channel_state.read(data, origin, channel, self._keys.public)
        last_state = self._load_state(origin, channel)
        # An older state is returned as it is, because `channel_state.check` rejects it later.
        if (
            self._strict
            or last_state is None
            or state.version < last_state.version
            or state.follows(last_state)
        ):
            self._forked_versions.pop((origin, channel), None)
            return state
        self._forked_versions[origin, channel] = state.version
        return replace(last_state, revoked=last_state.revoked | state.revoked)
