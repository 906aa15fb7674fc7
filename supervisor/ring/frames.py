"""Exchange messages with hosts that lack the ring key, in gossip frames with a lower limit."""

from __future__ import annotations

from asyncio import StreamReader, StreamWriter

from steadlib.errors import FormatError
from steadlib.limits import JOIN_FRAME_MAX
from supervisor.gossip.engine.driver import LENGTH_PREFIX


async def send(writer: StreamWriter, data: bytes) -> None:
    """Write one length-prefixed frame."""
    writer.write(LENGTH_PREFIX.pack(len(data)) + data)
    await writer.drain()


async def receive(reader: StreamReader, size_max: int = JOIN_FRAME_MAX) -> bytes:
    """Read one frame. Raise FormatError if it is too long and EOFError at end of stream."""
    (size,) = LENGTH_PREFIX.unpack(await reader.readexactly(LENGTH_PREFIX.size))
    if size > size_max:
        raise FormatError("join handshake", "received a message that is too long")
    return await reader.readexactly(size)
