"""Fetch the key document from another member when this host may have missed an expulsion.

There are two signs of that: a member sends a packet with an unknown key, or members do not respond.
A host also asks once after each restart, because the expelled host may be the one that responds.
"""

from __future__ import annotations

import asyncio
from random import Random
from typing import Final

from steadlib.errors import InputError
from steadlib.http.loopback import is_loopback
from steadlib.limits import KIB, RING_CONFIG_MAX, RING_CONNECT_S
from supervisor.base.condition import wait_for_event
from supervisor.base.part import HostPart
from supervisor.gossip.keys import expulsion, key_rotation
from supervisor.gossip.keys.identity import member_id
from supervisor.gossip.keys.key_rotation import RingKeys
from supervisor.gossip.messages import Address, MemberId, Record, UnknownKey
from supervisor.ring.absent_members import read_primary_key_id
from supervisor.ring.frames import receive, send
from supervisor.ring.key_fetch import messages
from supervisor.ring.keyfiles import read_key_document
from supervisor.ring.member import Ring

PAUSE_S: Final = 0.2  # The minimum time between requests, because anyone can forge a packet.
# While a host has no peers, it asks after this time, and then less and less often.
FIRST_INTERVAL_S: Final = 1.0
LAST_INTERVAL_S: Final = 30.0
ADDRESSES_PER_ROUND: Final = 3
RESPONSE_MAX: Final = RING_CONFIG_MAX + KIB


class KeyFetcher(HostPart):
    """The requesting side of a key fetch."""

    name = "ring key fetch"

    def __init__(self, ring: Ring, rng: Random) -> None:
        self._ring, self._rng = ring, rng
        self._hint: UnknownKey | None = None
        self._has_hint = asyncio.Event()
        ring.watch_unknown_keys(self._note_unknown_key)

    async def run(self) -> None:
        if self._ring.keyring.primary is None:
            return
        interval_s = FIRST_INTERVAL_S
        remembered = self._list_saved_addresses()
        while True:
            if await wait_for_event(self._has_hint, interval_s):
                await self._follow_hint()
                await asyncio.sleep(PAUSE_S)
                continue
            addresses = sorted(self._list_silent_addresses() | remembered)
            remembered = set()
            chosen = self._rng.sample(addresses, min(len(addresses), ADDRESSES_PER_ROUND))
            await asyncio.gather(*map(self._fetch, chosen))
            is_alone = not self._ring.list_peers()
            interval_s = min(2 * interval_s, LAST_INTERVAL_S) if is_alone else LAST_INTERVAL_S

    def _note_unknown_key(self, hint: UnknownKey) -> None:
        if hint.key_id not in self._ring.keychain.removed_ids:
            self._hint = hint
            self._has_hint.set()

    async def _follow_hint(self) -> None:
        hint = self._hint
        self._has_hint.clear()
        if hint is None or hint.key_id in self._ring.keyring.key_ids:
            return
        member_addresses = {member.address for member in self._ring.members}
        if hint.source in member_addresses | self._list_silent_addresses():
            await self._fetch(hint.source)

    def _list_saved_addresses(self) -> set[Address]:
        return {(saved.host, saved.port) for saved in self._ring.saved_announcements}

    def _list_silent_addresses(self) -> set[Address]:
        """Return the addresses of the members that should be reachable, but are not."""
        ring = self._ring
        if ring.list_peers():
            return {member.address for member in ring.members.dead}
        addresses = {member.address for member in ring.members} | self._list_saved_addresses()
        if ring.discovery_runner is not None:
            addresses = addresses.union(*ring.discovery_runner.discovered.values())
        return addresses - {ring.address, ring.members.me.address}

    async def _fetch(self, address: Address) -> None:
        ring = self._ring
        is_loopback_only = is_loopback(ring.members.me.address[0])
        if ring.driver is None or (is_loopback_only and not is_loopback(address[0])):
            return
        keys = read_key_document(ring.records)
        request = messages.KeyRequest(
            ring.records.ring, ring.identity.key.public_key, keys.expulsion_id if keys else b""
        )
        try:
            async with asyncio.timeout(RING_CONNECT_S):
                reader, writer = await asyncio.open_connection(*address)
                try:
                    await send(writer, messages.encode_request(request))
                    data = await receive(reader, RESPONSE_MAX)
                finally:
                    writer.close()
        except OSError, EOFError, TimeoutError, InputError:
            return  # The host is down or has nothing new.
        response = messages.open_response(ring.identity.key, request, data)
        if response is not None and self._should_adopt(*response):
            await ring.adopt(response[1])

    def _should_adopt(self, responder: MemberId, document: Record) -> bool:
        """Return whether a trusted member reports an expulsion that is new to this host."""
        try:
            received = key_rotation.parse_document(document.body or b"")
        except InputError:
            return False
        keys = read_key_document(self._ring.records) or RingKeys(b"", ())
        is_known = (
            self._ring.members.get(responder) is not None
            or expulsion.is_in_roster(keys, responder)
            or any(member_id(a.public_key) == responder for a in self._ring.saved_announcements)
        )
        reported_key_id = read_primary_key_id(self._ring.records, responder)
        is_trusted = is_known and not expulsion.is_locked_out(keys, responder, reported_key_id)
        return is_trusted and not expulsion.knows_expulsion(keys, received)
