"""Dispatch join handshakes, key fetches and remote commands that arrive on the ring's TCP port."""

from __future__ import annotations

from asyncio import StreamReader, StreamWriter
from collections.abc import Callable, Coroutine

from hart.keys.cache import KeyCache
from supervisor.gossip.messages import Address
from supervisor.model.cloud import Clouds
from supervisor.ring.admission.admission import Admission
from supervisor.ring.admission.core.handshake import MAGIC
from supervisor.ring.key_fetch import messages
from supervisor.ring.key_fetch.server import KeyServer
from supervisor.ring.member import Ring
from supervisor.ring.remote_commands.conversation import is_command_frame

ServeMember = Callable[[bytes, StreamReader, StreamWriter], Coroutine[None, None, None]]


class ConnectionDispatcher:
    """A dispatcher for incoming connections that are not gossip streams.

    `say` writes a message to the journal. `serve_member` executes a remote command.
    """

    def __init__(
        self,
        ring: Ring,
        cache: KeyCache,
        clouds: Clouds,
        say: Callable[[str], None],
        *,
        serve_member: ServeMember,
    ) -> None:
        self._ring, self._serve_remote_command = ring, serve_member
        self._admission = Admission(ring, cache, clouds, say)
        self._key_server = KeyServer(ring)

    def dispatch(
        self, first_frame: bytes, peer_address: Address, reader: StreamReader, writer: StreamWriter
    ) -> Coroutine[None, None, None] | None:
        """Return a coroutine that serves the connection, or None for an unknown first frame."""
        if self._ring.keyring.primary is None:
            return None
        if is_command_frame(first_frame):
            return self._serve_remote_command(first_frame, reader, writer)
        if first_frame.startswith(messages.MAGIC):
            return self._key_server.serve(first_frame, writer)
        return (
            self._serve_join_handshake(first_frame, peer_address, reader, writer)
            if first_frame.startswith(MAGIC)
            else None
        )

    async def _serve_join_handshake(
        self, first_frame: bytes, peer_address: Address, reader: StreamReader, writer: StreamWriter
    ) -> None:
        peer_ip = peer_address[0]
        try:
            await self._admission.serve(first_frame, peer_ip, reader, writer)
        finally:
            writer.close()
