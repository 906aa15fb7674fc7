"""Sign channel states on a host that has the origin's secret key.

A channel's state is the signed list of its releases and of the revoked keys. Each state has a
version number, which increases with every new state, and records the states that it descends from.

The last state that this host signed or accepted is stored in the key cache, separately for each
depot. Like any other host, the signer rejects a state that is older than the stored one or does not
descend from it. A new state always includes every key revocation that this host knows of.

There may be no stored state, for example on a new machine or in CI with a read-only key cache. The
signer then builds on the depot's state, provided that it has not expired. The signer cannot tell
whether the depot withheld a newer state. If it did, hosts that already know the newer state will
not use the one that is signed here.

depot/channel_state.py defines the states, and follower.py verifies them on hosts.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Final

from depot import channel_state
from depot.channel_state import ChannelState
from depot.client.api import Depot
from depot.client.signed_channels.follower import ChannelTrust, wall_us
from depot.client.signed_channels.suspect_states import Review, choose_predecessor
from hart.ident import Ident
from hart.keys.cache import KeyCache
from hart.keys.format import KeyName, PublicSigningKey, SecretSigningKey
from hart.target import Target
from steadlib.errors import ErrorCode, NotFoundError, SteadError, TrustError

# A function that takes the latest state and the current time in microseconds. It returns the next
# state, or None to leave the state unchanged.
type StateChange = Callable[[ChannelState, int], ChannelState | None]
type Warn = Callable[[str], None]
PUBLIC: Final = "public"
# The maximum number of attempts when other clients sign the same channel concurrently.
ATTEMPTS_MAX: Final = 5
# The number of versions to skip after a restore, because hosts may have seen up to this many states
# that the depot has lost.
RESTORE_VERSION_GAP: Final = 1000


class ChannelSigner:
    """A signer for one channel of a depot, using the origin's key from a key cache."""

    def __init__(
        self,
        depot: Depot,
        keys: KeyCache,
        origin: str,
        channel: str,
        now_us: Callable[[], int] = wall_us,
        *,
        review: Review | None = None,
    ) -> None:
        self._review = review or Review()
        self._depot = depot
        self._keys = keys
        self.origin = origin
        self.channel = channel
        self._now_us = now_us
        # For example, https://depot.example.org:9636/v1 becomes depot.example.org_9636_v1.
        directory_name = re.sub(r"[^\w.-]", "_", depot.url.partition("://")[2])
        self._verifier = ChannelTrust(
            keys.path / "channels" / directory_name, keys, now_us, optional=True, strict=True
        )

    def get_signing_key(self, revoked: frozenset[KeyName] = frozenset()) -> SecretSigningKey:
        """Return the origin's newest secret key.

        Raise NotFoundError if there is none, and TrustError if it is in `revoked` or this machine
        knows of its revocation.
        """
        secret_key = self._keys.latest_secret(self.origin)
        if secret_key.key in revoked | self._keys.revoked(self.origin):
            advice = (
                f"stead origin key generate {self.origin} && stead origin key upload {self.origin}"
            )
            raise TrustError(
                f"key {secret_key.key}",
                "was revoked, so hosts reject everything signed with it",
                next=advice,
                reason="revoked_key",
            )
        return secret_key

    async def fetch_verified_state(self, *, allow_expired: bool = False) -> ChannelState | None:
        """Return the verified state to build on, or None if the channel is unsigned.

        An expired state is accepted only if this host already knows it or `allow_expired` is true.
        """
        stored_state = self._verifier.state_store.load_newest(self.origin, self.channel)
        if (suspect := await self._fetch_suspect_state()) is not None:
            return choose_predecessor(*suspect, stored_state, self._review)
        try:
            state = await self._verifier.fetch_state(
                self._depot, self.origin, self.channel, allow_expired=True
            )
            is_known = (
                state is not None and stored_state is not None and stored_state.id == state.id
            )
            if state is not None and not allow_expired and not is_known:
                # Without an earlier state to compare with (None), this checks only the expiry.
                channel_state.check(state, None, self._now_us(), self._depot.url)
        except TrustError as error:
            command = f"stead origin sign {self.origin} {self.channel}"
            may_be_restored = (
                stored_state is not None and error.error_code != ErrorCode.CHANNEL_STATE_EXPIRED
            )
            error.next = (
                f"if the depot was restored from a backup: {command} --after-restore"
                if may_be_restored
                else command
            )
            raise
        return state

    async def _fetch_suspect_state(self) -> tuple[ChannelState, str] | None:
        """Return the depot's state and its digest if a revoked key signed it."""
        revoked = self._keys.revoked(self.origin)
        data = await self._depot.channel_state(self.origin, self.channel) if revoked else None
        if data is None:
            return None
        state = channel_state.read(data, self.origin, self.channel, self._get_state_key)
        if state.key not in revoked:
            return None
        return state, hashlib.blake2b(data, digest_size=16).hexdigest()

    def _get_state_key(self, key: KeyName) -> PublicSigningKey:
        """Return the key that signed a state. An unknown key may have been added by a thief."""
        try:
            return self._keys.public_ever(key)
        except NotFoundError as error:
            error.next = (
                f"if a member of {key.name} created this key: stead origin key download {key.name} "
                f"{key.revision}; otherwise: stead origin key revoke {key}"
            )
            raise

    async def fetch_depot_state(self) -> ChannelState | None:
        """Return the depot's state, even if it is older than the locally stored one."""
        if (suspect := await self._fetch_suspect_state()) is not None:
            state, digest = suspect
            stored_state = self._verifier.state_store.load_newest(self.origin, self.channel)
            if stored_state is not None and state.version < stored_state.version:
                return stored_state  # The backup is older than the revocation.
            return choose_predecessor(state, digest, stored_state, self._review)
        data = await self._depot.channel_state(self.origin, self.channel)
        if data is None:
            return None
        return channel_state.read(data, self.origin, self.channel, self._keys.public)

    def build_state_after_restore(self, depot_state: ChannelState | None) -> ChannelState | None:
        """Return a state to build on after the depot has lost some of its states.

        The result is the newer of the depot's state and the locally stored one, with the key
        revocations of both and a version that is higher by RESTORE_VERSION_GAP. Hosts therefore
        accept its successor even if they have seen states that the depot has lost. Return None if
        neither state exists.
        """
        states = [
            candidate
            for candidate in (
                depot_state,
                self._verifier.state_store.load_newest(self.origin, self.channel),
            )
            if candidate is not None
        ]
        if not states:
            return None
        newest = max(states, key=lambda state: state.version)
        revoked = frozenset(key for state in states for key in state.revoked)
        # Clear the state's ID and its ancestors (`before`), so that its successor starts a new
        # lineage.
        return replace(
            newest, version=newest.version + RESTORE_VERSION_GAP, revoked=revoked, id="", before={}
        )

    async def send(self, state: ChannelState) -> ChannelState | None:
        """Sign, upload and return a state. Return None if another client signed first."""
        state = replace(state, revoked=state.revoked | self._keys.revoked(self.origin))
        data = channel_state.sign(state, self.get_signing_key(state.revoked))
        if not await self._depot.send_channel_state(self.origin, self.channel, data):
            return None
        self._verifier.state_store.save(state, data)
        return state

    async def renew(
        self, change: StateChange, *, allow_expired: bool = False
    ) -> ChannelState | None:
        """Apply `change` to the latest state and sign the result.

        Nothing is signed if the channel has no signed state or `change` returns None.
        """
        refused_version = None
        for _ in range(ATTEMPTS_MAX):
            latest = await self.fetch_verified_state(allow_expired=allow_expired)
            next_state = None if latest is None else change(latest, self._now_us())
            if next_state is None:
                return latest
            if next_state.version == refused_version:  # No other client has signed meanwhile.
                raise TrustError(
                    f"channel {self.channel} of {self.origin}",
                    "is protected, and the new state lists a release that it no longer offers",
                    next=(
                        "promote or unyank the release, and repeat this command; to find it: "
                        f"stead channel history {self.origin} {self.channel}"
                    ),
                )
            if (sent := await self.send(next_state)) is not None:
                return sent
            refused_version = next_state.version
        command = f"stead origin sign {self.origin} {self.channel}"
        raise TrustError(
            f"channel {self.channel} of {self.origin}",
            "too many concurrent changes to the channel state",
            next=command,
        )


async def renew(
    depot: Depot, keys: KeyCache, origin: str, channel: str, change: StateChange
) -> ChannelState | None:
    """Sign the next state of a channel, if the channel is signed.

    Raise NotFoundError if the origin's secret key is missing, and TrustError if the depot's state
    fails the checks that hosts apply.
    """
    return await ChannelSigner(depot, keys, origin, channel).renew(change)


async def sign_channel_change(
    depot: Depot,
    keys: KeyCache,
    ident: Ident,
    channel: str,
    *targets: str,
    is_in_channel: bool,
    warn: Warn,
) -> None:
    """Update a signed channel's state after a promotion or a demotion.

    `is_in_channel` says whether the release is now in the channel. If signing fails, a warning
    tells the user how to sign the channel.
    """
    with _warn_on_signing_error(ident.origin, channel, warn):
        signer = ChannelSigner(depot, keys, ident.origin, channel)
        if await signer.fetch_verified_state() is None:
            return
        private = is_in_channel and await _is_private(depot, ident, targets[0])

        def change(state: ChannelState, now_us: int) -> ChannelState:
            changed = state
            for target in targets:
                if is_in_channel:
                    changed = changed.with_release(ident, target, now_us, private=private)
                else:
                    changed = changed.without_release(ident, target, now_us)
            return state.following(now_us, releases=changed.releases, private=changed.private)

        await signer.renew(change)


async def sign_release_removal(
    depot: Depot, keys: KeyCache, release: Ident, warn: Warn, *, target: str | None = None
) -> None:
    """Remove a release from all signed states after it is yanked or deleted.

    If `target` is given, remove the release for that target only.
    """

    def change(state: ChannelState, now_us: int) -> ChannelState | None:
        releases = {
            state_target: idents - {release} if target in (None, state_target) else idents
            for state_target, idents in state.releases.items()
        }
        return None if releases == state.releases else state.following(now_us, releases=releases)

    await _renew_all(depot, keys, release.origin, change, warn)


async def sign_release_restore(depot: Depot, keys: KeyCache, release: Ident, warn: Warn) -> None:
    """Add a release back to the signed states of its channels after a yank is undone."""
    channels_by_target = {
        str(target): {channel.name for channel in await depot.channels(release, target)}
        for target in Target
    }
    private = False
    for target_name, channel_names in channels_by_target.items():
        if channel_names and await _is_private(depot, release, target_name):
            private = True

    def change(state: ChannelState, now_us: int) -> ChannelState | None:
        added = {
            target: state.releases.get(target, frozenset()) | {release}
            for target, names in channels_by_target.items()
            if state.channel in names
        }
        private_releases = state.private | {release} if private else state.private
        next_state = state.following(
            now_us, releases={**state.releases, **added}, private=private_releases
        )
        return None if next_state.releases == state.releases else next_state

    await _renew_all(depot, keys, release.origin, change, warn)


async def sign_visibility_change(
    depot: Depot, keys: KeyCache, ident_pattern: Ident, warn: Warn, *, private: bool
) -> None:
    """Update the signed states that list releases whose visibility has changed."""

    def change(state: ChannelState, now_us: int) -> ChannelState | None:
        matching = {ident for ident in state.idents if ident.satisfies(ident_pattern)}
        private_releases = state.private | matching if private else state.private - matching
        if private_releases == state.private:
            return None
        return state.following(now_us, private=private_releases)

    await _renew_all(depot, keys, ident_pattern.origin, change, warn)


async def _renew_all(
    depot: Depot, keys: KeyCache, origin: str, change: StateChange, warn: Warn
) -> None:
    for channel in await depot.channel_names(origin):
        with _warn_on_signing_error(origin, channel, warn):
            await ChannelSigner(depot, keys, origin, channel).renew(change)


async def _is_private(depot: Depot, ident: Ident, target: str) -> bool:
    record = await depot.package(ident, target=target)
    return record is not None and record.visibility != PUBLIC


@contextmanager
def _warn_on_signing_error(origin: str, channel: str, warn: Warn) -> Iterator[None]:
    """Turn a signing error into a warning that suggests the command to sign the channel.

    The error is not fatal, because the depot has already applied the change itself.
    """
    try:
        yield
    except SteadError as error:
        command = (
            f"on a host that has the origin's secret key, run: stead origin sign {origin} {channel}"
        )
        if isinstance(error, TrustError) and error.next:
            command = error.next
        warn(
            f"channel {channel} is signed, so hosts will ignore this change until the channel is "
            f"signed again ({error}); {command}"
        )
