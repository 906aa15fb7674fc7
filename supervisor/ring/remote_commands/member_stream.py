"""Carry commands between members over the ring's TCP port.

The messages are the same as on the control socket (control/client.py). See conversation.py for
encryption and replay protection, and control.py for authorization.
"""

from __future__ import annotations

import asyncio
import os
import secrets
from asyncio import StreamReader, StreamWriter
from collections.abc import AsyncGenerator, Callable, Mapping
from functools import partial
from typing import Any

from steadlib.errors import SteadError, UnavailableError
from steadlib.limits import (
    CONTROL_FRAME_MAX,
    CONTROL_REQUEST_S,
    RING_CONNECT_S,
    RING_FRAME_MAX,
    RING_STREAM_IDLE_TIMEOUT_S,
)
from steadlib.wire import decode_map, encode
from supervisor.base.control.client import (
    IDLE_TIMEOUT_S,
    LENGTH_PREFIX,
    ProgressCallback,
    check_request_size,
    error_from_wire,
)
from supervisor.base.control.conversation import RequestHandler, serve_request
from supervisor.base.control.progress import decode_progress
from supervisor.gossip.keys.keyring import OVERHEAD, Keyring
from supervisor.gossip.membership.members import RingMember
from supervisor.ring.remote_commands.conversation import ERROR_SUBJECT, Conversation

GetKeyring = Callable[[], Keyring]


class MemberStream:
    """A connection between two members that sends and receives complete messages."""

    def __init__(
        self,
        get_keyring: GetKeyring,
        reader: StreamReader,
        writer: StreamWriter,
        *,
        is_initiator: bool,
    ) -> None:
        # Make `drain()` wait until all data has been sent.
        writer.transport.set_write_buffer_limits(high=0)
        self._reader, self._writer = reader, writer
        self._conversation = Conversation(
            get_keyring, secrets.token_bytes, is_initiator=is_initiator
        )

    async def greet(self, first_frame: bytes | None = None) -> None:
        """Exchange nonces. If the peer opened the connection, `first_frame` is its first frame."""
        if first_frame is not None:
            self._conversation.receive_greeting(first_frame)
        await self._write(self._conversation.build_greeting())
        if first_frame is None:
            self._conversation.receive_greeting(await self._read())

    async def send(self, message: bytes) -> None:
        """Send a message. Raise TimeoutError if the peer stops reading."""
        for frame in self._conversation.encrypt_frames(message):
            await self._write(frame)

    async def receive(self) -> bytes:
        """Return the next message. Raise EOFError at the end of the stream."""
        while (message := self._conversation.receive(await self._read())) is None:
            pass
        return message

    async def _write(self, frame: bytes) -> None:
        self._writer.write(LENGTH_PREFIX.pack(len(frame)) + frame)
        async with asyncio.timeout(IDLE_TIMEOUT_S):
            await self._writer.drain()

    async def _read(self) -> bytes:
        (size,) = LENGTH_PREFIX.unpack(await self._reader.readexactly(LENGTH_PREFIX.size))
        if size > RING_FRAME_MAX + OVERHEAD:
            raise EOFError
        return await self._reader.readexactly(size)

    def close(self) -> None:
        """Close the connection, discarding any data that is still buffered."""
        if self._writer.transport.get_write_buffer_size():
            self._writer.transport.abort()
        else:
            self._writer.close()


async def serve(
    first_frame: bytes,
    get_keyring: GetKeyring,
    reader: StreamReader,
    writer: StreamWriter,
    handle_call: RequestHandler,
) -> None:
    """Execute a command from another member. `first_frame` is the connection's first frame."""
    stream = MemberStream(get_keyring, reader, writer, is_initiator=False)
    try:
        async with asyncio.timeout(CONTROL_REQUEST_S):
            await stream.greet(first_frame)
            call = decode_map(
                await stream.receive(), subject=ERROR_SUBJECT, limit=CONTROL_FRAME_MAX
            )
        await serve_request(handle_call, call, stream.send)
    except OSError, EOFError, TimeoutError, SteadError:
        pass  # The peer has disconnected or is not a member.
    finally:
        stream.close()


async def run_on_member(
    member: RingMember,
    get_keyring: GetKeyring,
    call: Mapping[str, object],
    on_progress: ProgressCallback,
) -> Any:
    """Run a command on another member and return its result.

    A streamed result is returned as an asynchronous generator. Raise UnavailableError if the
    connection fails. The error has `lost` set if the command had already been sent, in which case
    only that member knows whether it ran.
    """
    data = encode(dict(call))
    check_request_size(data)
    stream = await _connect(member, get_keyring)
    try:
        await stream.send(data)
        kind, value = await _read_reply(stream, member, on_progress)
    except BaseException:
        stream.close()
        raise
    if kind == "stream":
        parts = _stream_parts(stream, member, on_progress)
        await anext(parts)  # Advance the generator into the block that closes the stream.
        return parts
    stream.close()
    return value


async def _connect(member: RingMember, get_keyring: GetKeyring) -> MemberStream:
    try:
        async with asyncio.timeout(RING_CONNECT_S):
            reader, writer = await asyncio.open_connection(*member.address)
            stream = MemberStream(get_keyring, reader, writer, is_initiator=True)
        try:
            # Use a longer timeout because the host may be busy.
            async with asyncio.timeout(RING_STREAM_IDLE_TIMEOUT_S):
                await stream.greet()
        except BaseException:
            stream.close()
            raise
        else:
            return stream
    except (OSError, EOFError, TimeoutError) as error:
        if isinstance(error, EOFError):
            cause = "has closed the connection without accepting the command"
        else:
            error_number = getattr(error, "errno", None)
            reason = os.strerror(error_number).lower() if error_number else "no response"
            cause = f"cannot be reached: {reason}"
        raise UnavailableError(
            f"host {member.display_name}",
            cause,
            next="stead ring members; the host's services are not affected",
        ) from None


async def _read_reply(
    stream: MemberStream, member: RingMember, on_progress: ProgressCallback
) -> tuple[str, object]:
    """Return the kind and value of the next "stream", "part" or "result" reply.

    If the remote supervisor returns an error, raise it.
    """
    read = partial(_receive_message, stream, member)
    while True:
        reply = await read()
        if "say" in reply:  # A progress message.
            on_progress(decode_progress(reply))
        elif "error" in reply:
            raise error_from_wire(reply["error"])
        for kind in ("stream", "part", "result"):
            if kind in reply:
                return kind, reply[kind]


async def _receive_message(stream: MemberStream, member: RingMember) -> dict[str, object]:
    try:
        async with asyncio.timeout(IDLE_TIMEOUT_S):
            message = await stream.receive()
    except OSError, EOFError, TimeoutError:
        raise UnavailableError(
            f"host {member.display_name}",
            "the response was incomplete: the host's supervisor or the network failed",
            next="check that host's journal to see whether the command was executed: stead why",
            lost=True,
        ) from None
    return decode_map(message[LENGTH_PREFIX.size :], subject=ERROR_SUBJECT)


async def _stream_parts(
    stream: MemberStream, member: RingMember, on_progress: ProgressCallback
) -> AsyncGenerator[Any]:
    try:
        # Once it has reached this point, the generator closes the stream even if no part is
        # consumed.
        yield None
        while True:
            kind, value = await _read_reply(stream, member, on_progress)
            if kind != "part":
                break
            yield value
    finally:
        stream.close()
