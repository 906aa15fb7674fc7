"""Keys, releases and helpers for the tests of key revocation.

Version 1.0 is a legitimate release. An attacker plants version 6.6 using a stolen key.
"""

from __future__ import annotations

from depot import channel_state, routes
from depot.channel_state import ChannelState
from hart.keys.cache import generate_signing_pair
from tests.support.depot.artifacts import ident
from tests.support.depot.trust import NEW_KEY, OLD_KEY, AcmeOrigin

FRESH_KEY = generate_signing_pair("acme", "20980101000000", bytes(32))
TRUST = {key.key: key.public for key in (OLD_KEY, NEW_KEY, FRESH_KEY)}.__getitem__
GOOD_RELEASE, PLANTED_RELEASE = ident(version="1.0"), ident(version="6.6")


async def fetch_state(acme: AcmeOrigin, channel: str = "stable") -> ChannelState:
    """Download and verify a channel's state, which is the signed list of its releases."""
    response = await acme.depot.request(routes.CHANNEL_STATE, origin="acme", channel=channel)
    return channel_state.read(response.data, "acme", channel, TRUST)
