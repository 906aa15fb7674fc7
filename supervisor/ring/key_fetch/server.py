"""Give the key document to the members that remained after the latest expulsion."""

from __future__ import annotations

import asyncio
from asyncio import StreamWriter
from contextlib import suppress
from typing import Final

from steadlib.limits import RING_STREAM_IDLE_TIMEOUT_S
from supervisor.base import clock
from supervisor.gossip.keys.expulsion import is_in_roster
from supervisor.gossip.keys.identity import member_id
from supervisor.gossip.keys.key_rotation import DOCUMENT_KEY
from supervisor.gossip.wire.receive_budget import TokenBucket
from supervisor.ring.frames import send
from supervisor.ring.key_fetch import messages
from supervisor.ring.keyfiles import read_key_document
from supervisor.ring.member import Ring

# The rate per second and the burst size for requests, which anyone on the network can send.
REQUEST_RATE: Final = (20.0, 100.0)


class KeyServer:
    """The responding side of a key fetch."""

    def __init__(self, ring: Ring) -> None:
        self._ring = ring
        self._budget = TokenBucket(*REQUEST_RATE, clock.now())

    async def serve(self, first_frame: bytes, writer: StreamWriter) -> None:
        """Respond to a request if it is permitted, and close the connection."""
        try:
            if response := self._build_response(first_frame):
                with suppress(OSError, TimeoutError):
                    async with asyncio.timeout(RING_STREAM_IDLE_TIMEOUT_S):
                        await send(writer, response)
        finally:
            writer.close()

    def _build_response(self, first_frame: bytes) -> bytes:
        records = self._ring.records
        request = messages.parse_request(first_frame)
        if request is None or request.ring != records.ring or not self._budget.take(clock.now()):
            return b""
        keys, document = read_key_document(records), records.get(DOCUMENT_KEY)
        if keys is None or document is None or keys.expulsion_id == request.expulsion_id:
            return b""
        # The host that wrote the roster may have joined after the requester was switched off.
        member = member_id(request.public_key)
        absent = self._ring.absent_members.select_eligible(keys) if keys.roster else {}
        if not is_in_roster(keys, member) and member not in absent:
            if member in keys.expelled:
                self._ring.refused_key_requests[member] = clock.now()
            return b""
        return messages.build_response(self._ring.identity.key, request, document)
