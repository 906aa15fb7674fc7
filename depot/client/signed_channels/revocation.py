"""Publish the revocation of a key in all signed channels of its origin.

Every step can be repeated, so running a revocation again finishes an interrupted one.
"""

from __future__ import annotations

from depot.channel_state import ChannelState
from depot.client.api import Depot
from depot.client.signed_channels.signer import ChannelSigner
from depot.client.signed_channels.suspect_states import Review
from hart.keys.cache import KeyCache, KeyName, PublicSigningKey, parse_key
from steadlib.errors import DeniedError, FormatError, NotFoundError, SteadError, TrustError


async def revoke_key(
    depot: Depot, keys: KeyCache, key: KeyName, review: Review
) -> dict[str, SteadError | None]:
    """Revoke a key, and return each signed channel's error, or None where it succeeded.

    A channel that fails does not stop the others. Otherwise, a thief could prevent the revocation
    by tampering with one channel.
    """
    origin = key.name
    signers = [
        ChannelSigner(depot, keys, origin, channel, review=review)
        for channel in await depot.channel_names(origin)
        if await depot.channel_state(origin, channel)
    ]
    if not signers:
        raise NotFoundError(
            f"signed channels of {origin}",
            "none exist, so hosts would not learn of the revocation",
            next=f"stead origin sign {origin} stable, then revoke the key again",
        )
    successor = signers[0].get_signing_key().key
    if successor not in await depot.public_keys(origin):
        raise TrustError(
            f"key {successor}",
            "is not published in this depot, so it cannot sign the revocation",
            next=f"stead origin key upload {origin}, then revoke the key again",
        )
    public_key = await _find_public_key(depot, keys, key)

    # From here on, no command on this machine adopts unknown changes that the key signed.
    keys.revoke(key)
    keys.store(public_key)
    errors: dict[str, SteadError | None] = {}
    for signer in signers:
        try:
            await signer.renew(ChannelState.following, allow_expired=True)
            errors[signer.channel] = None
        except (TrustError, NotFoundError, FormatError, DeniedError) as error:
            errors[signer.channel] = error
    return errors


async def _find_public_key(depot: Depot, keys: KeyCache, key: KeyName) -> PublicSigningKey:
    """Return the key from the cache or the depot, or raise NotFoundError if neither has it."""
    try:
        return keys.public_ever(key)
    except NotFoundError:
        public_key = parse_key(await depot.public_key(key))
    if not isinstance(public_key, PublicSigningKey) or public_key.key != key:
        raise TrustError(
            f"key {key}", "the depot returned a different key", next="contact the depot's operator"
        )
    return public_key
