"""Track a member's open TCP streams, and enforce their limits and timeouts.

At most RING_STREAMS_MAX streams are open in each direction, and some outgoing slots are reserved
for pings. A stream that makes no progress for RING_STREAM_IDLE_TIMEOUT_S is closed.

Frames are numbered and carry a nonce from each side, in the form `[own nonce, peer's nonce, number,
value]`. The first frame of a stream gets a response even though it could be a replay. Later frames
can only come from a peer that has read that response.

See records/push_pull.py for the content of frames, node.py for how it is applied, wire/codec.py for
the encoding and driver.py for the sockets.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable
from enum import StrEnum
from functools import partial
from random import Random
from typing import Any, Final

from steadlib.limits import RING_STREAM_IDLE_TIMEOUT_S, RING_STREAMS_MAX
from supervisor.gossip.keys.keyring import Refused
from supervisor.gossip.membership.members import Members, RingMember
from supervisor.gossip.membership.packet_sender import PacketSender
from supervisor.gossip.membership.suspicion_timer import NEVER
from supervisor.gossip.messages import Address, CloseStream, MemberId, OpenStream, WriteFrame
from supervisor.gossip.records.push_pull import SyncConversation, Turn
from supervisor.gossip.records.records import Records
from supervisor.gossip.wire.codec import Codec

NONCE_SIZE: Final = 8
REFUSED_STREAM: Final = -1  # The stream number that stands for a refused incoming stream.
# The number of outgoing slots reserved for pings, so that a probe never waits for a sync.
RESERVED_PING_SLOTS: Final = 2


class Purpose(StrEnum):
    """The reason why a stream was opened."""

    SYNC = "sync"
    FETCH = "fetch"
    PING = "ping"
    INCOMING = "answer"  # The peer opened the stream.


class Stream:
    """The state of one open stream."""

    __slots__ = (
        "conversation",
        "expires_at",
        "frames_received",
        "frames_sent",
        "keys",
        "learned_member_ids",
        "local_nonce",
        "member",
        "number",
        "peer_label",
        "peer_nonce",
        "purpose",
        "seq",
    )

    def __init__(
        self,
        number: int,
        purpose: Purpose,
        sync: SyncConversation,
        local_nonce: bytes,
        member: RingMember | None,
        peer_label: str,
        deadline: float,
    ) -> None:
        self.number = number
        self.purpose = purpose
        self.conversation = sync
        self.local_nonce = local_nonce
        self.peer_nonce = b""
        self.frames_sent = 0
        self.frames_received = 0
        self.member = member  # The peer, if the stream is outgoing.
        self.peer_label = peer_label  # A description of the peer for log messages.
        self.expires_at = deadline  # The time at which the stream times out.
        self.seq = 0  # The probe's sequence number, for a PING stream.
        self.keys: tuple[str, ...] = ()  # The keys of the records to fetch.
        # The members that were first discovered through this stream.
        self.learned_member_ids: set[MemberId] = set()


class Streams:
    """The open streams, indexed by number. `next_deadline` is the time of the earliest timeout."""

    def __init__(
        self,
        members: Members,
        records: Records,
        codec: Codec,
        packet_sender: PacketSender,
        rng: Random,
        counters: defaultdict[str, int],
        get_retention_s: Callable[[float, MemberId], float],
    ) -> None:
        self._get_retention_s = get_retention_s
        self._members = members
        self._records = records
        self._codec = codec
        self._packet_sender = packet_sender
        self._rng = rng
        self._counters = counters
        self._open: dict[int, Stream] = {}
        self._keys_being_fetched: set[str] = set()
        self._incoming_count = 0  # The number of open incoming streams.
        self._last_number = 0  # The number that was assigned to the latest stream.
        self.next_deadline = NEVER

    # --- Opening streams

    def sync(self, member: RingMember, now: float) -> bool:
        """Start a push/pull sync with a member.

        Return False if a sync with that member is already running or too many streams are open.
        """
        if any(
            stream.member is member and stream.purpose is Purpose.SYNC
            for stream in self._open.values()
        ):
            return False
        conversation = SyncConversation(
            self._members,
            self._records,
            opener=True,
            get_retention_s=partial(self._get_retention_s, now),
        )
        return self._open_outgoing(Purpose.SYNC, member, conversation, now) is not None

    def fetch(self, member: RingMember, keys: Iterable[str], now: float) -> bool:
        """Fetch records from a member, except those that are being fetched already."""
        new_keys = tuple(key for key in keys if key not in self._keys_being_fetched)
        if not new_keys:
            return False
        stream = self._open_outgoing(
            Purpose.FETCH,
            member,
            SyncConversation(self._members, self._records, opener=True, want=new_keys),
            now,
        )
        if stream is None:
            return False
        stream.keys = new_keys
        self._keys_being_fetched.update(new_keys)
        return True

    def ping(self, member: RingMember, seq: int, now: float) -> bool:
        """Ping a member over TCP for the probe `seq`."""
        stream = self._open_outgoing(
            Purpose.PING,
            member,
            SyncConversation(self._members, self._records, opener=True, ping=member.id),
            now,
        )
        if stream is None:
            return False
        stream.seq = seq
        return True

    def _open_outgoing(
        self, purpose: Purpose, member: RingMember, sync: SyncConversation, now: float
    ) -> Stream | None:
        outgoing = len(self._open) - self._incoming_count
        reserved = 0 if purpose is Purpose.PING else RESERVED_PING_SLOTS
        if outgoing >= RING_STREAMS_MAX - reserved:
            self._counters["streams not opened"] += 1
            return None
        stream = self._add(purpose, sync, member, member.display_name, now)
        self._packet_sender.effects.append(OpenStream(stream.number, member.address))
        return stream

    def register_incoming(self, source: Address, now: float) -> int:
        """Register an incoming stream and return its number, or REFUSED_STREAM at the limit."""
        if self._incoming_count >= RING_STREAMS_MAX:
            self._counters["refused streams"] += 1
            return REFUSED_STREAM
        self._incoming_count += 1
        sync = SyncConversation(
            self._members,
            self._records,
            opener=False,
            get_retention_s=partial(self._get_retention_s, now),
        )
        source_host, _ = source
        stream = self._add(
            Purpose.INCOMING, sync, member=None, peer_label=f"a stream from {source_host}", now=now
        )
        return stream.number

    def _add(
        self,
        purpose: Purpose,
        sync: SyncConversation,
        member: RingMember | None,
        peer_label: str,
        now: float,
    ) -> Stream:
        self._last_number += 1
        deadline = now + RING_STREAM_IDLE_TIMEOUT_S
        local_nonce = self._rng.randbytes(NONCE_SIZE)
        self._open[self._last_number] = stream = Stream(
            self._last_number, purpose, sync, local_nonce, member, peer_label, deadline
        )
        self.next_deadline = min(self.next_deadline, deadline)
        self._counters[f"streams {purpose}"] += 1
        return stream

    # --- Stream events

    def on_opened(self, number: int, now: float) -> None:
        stream = self._open.get(number)
        if stream is not None and stream.conversation.is_opener and not stream.frames_sent:
            stream.expires_at = now + RING_STREAM_IDLE_TIMEOUT_S
            for value in stream.conversation.begin():
                self._write(stream, value)

    def receive_frame(self, number: int, data: Any, now: float) -> tuple[Stream, Turn] | None:
        """Process the peer's next frame and write the response.

        Return the stream and the received content, or None if the frame is rejected.
        """
        stream = self._open.get(number)
        if stream is None:
            return None
        try:
            value = self._codec.decode_frame(data)
        except Refused as refused:
            self._refuse(stream, refused.reason)
            return None
        match value:
            case [bytes(peer_nonce), bytes(local_nonce), int(frame_number), payload] if (
                self._is_next_frame(stream, peer_nonce, local_nonce, frame_number)
            ):
                pass
            case _:
                self._refuse(stream, "replay")
                return None
        stream.peer_nonce = peer_nonce
        stream.frames_received += 1
        stream.expires_at = now + RING_STREAM_IDLE_TIMEOUT_S
        # The turn holds the received content and the frames to respond with.
        turn = stream.conversation.receive_frame(payload)
        for frame in turn.write:
            self._write(stream, frame)
        if turn.abort_reason:
            self._counters[f"refused {turn.abort_reason}"] += 1
        if turn.done:
            self.close(number)
        return stream, turn

    @staticmethod
    def _is_next_frame(
        stream: Stream, peer_nonce: bytes, local_nonce: bytes, frame_number: int
    ) -> bool:
        """Return whether the nonces and number identify the next frame of the stream.

        Only the initiator's first frame may omit the receiver's nonce.
        """
        if (
            len(peer_nonce) != NONCE_SIZE
            or frame_number != stream.frames_received
            or (stream.peer_nonce and peer_nonce != stream.peer_nonce)
        ):
            return False
        is_initiators_first_frame = not stream.conversation.is_opener and not stream.frames_received
        expected_nonce = b"" if is_initiators_first_frame else stream.local_nonce
        return local_nonce == expected_nonce

    def _write(self, stream: Stream, value: object) -> None:
        envelope = [stream.local_nonce, stream.peer_nonce, stream.frames_sent, value]
        stream.frames_sent += 1
        self._packet_sender.effects.append(
            WriteFrame(stream.number, self._codec.encode_frame(envelope))
        )

    def _refuse(self, stream: Stream, reason: str) -> None:
        self._counters[f"refused {reason}"] += 1
        self.close(stream.number)

    def close(self, number: int) -> None:
        """Close a stream from the local side."""
        if self.unregister(number) is not None:
            self._packet_sender.effects.append(CloseStream(number))

    def unregister(self, number: int) -> Stream | None:
        """Remove and return a stream that has closed, or return None if it is unknown."""
        stream = self._open.pop(number, None)
        if stream is None:
            return None
        self._keys_being_fetched.difference_update(stream.keys)
        if not stream.conversation.is_opener:
            self._incoming_count -= 1
        return stream

    # --- Timers

    def handle_timeouts(self, now: float) -> None:
        """Close the streams that have timed out."""
        expired = [
            open_stream for open_stream in self._open.values() if open_stream.expires_at <= now
        ]
        for stream in expired:
            self._counters["streams given up"] += 1
            self.close(stream.number)
        self.next_deadline = min(
            (open_stream.expires_at for open_stream in self._open.values()), default=NEVER
        )

    def extend_deadlines(self, delay_s: float) -> None:
        """Extend the timeouts after this process was suspended."""
        for stream in self._open.values():
            stream.expires_at += delay_s
        self.next_deadline += delay_s
