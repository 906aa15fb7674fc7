"""An encrypted, replay-protected message channel between two ring members.

Each frame is encrypted with the ring key and has this content:

    [receiver's 16-byte nonce, frame number, whether more frames follow, data]

The initiator sends its nonce in the first frame and leaves the receiver's nonce empty. The
responder replies with its own nonce, and only then is the request sent. A recorded request is
therefore invalid in any other conversation. Long messages are split across several frames.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Final

from steadlib.errors import FormatError, LimitError, TrustError
from steadlib.limits import CONTROL_REPLY_MAX, KIB
from steadlib.wire import decode, encode
from supervisor.gossip.keys.keyring import COMMAND, HEADER_SIZE, MAGIC, NONCE, Keyring, Refused

FRAME_DATA_MAX: Final = 128 * KIB  # The maximum amount of message data per frame.
NONCE_SIZE: Final = 16
ERROR_SUBJECT: Final = "connection to another host"


def is_command_frame(data: bytes) -> bool:
    """Return whether a stream's first frame starts a remote command conversation."""
    return len(data) >= HEADER_SIZE and data.startswith(MAGIC + bytes([COMMAND]))


class Conversation:
    """One side of a conversation.

    `is_initiator` is true for the side that opened the connection.
    """

    def __init__(
        self,
        keyring: Callable[[], Keyring],
        random_bytes: Callable[[int], bytes],
        *,
        is_initiator: bool,
    ) -> None:
        self._get_keyring, self._random_bytes, self._is_initiator = (
            keyring,
            random_bytes,
            is_initiator,
        )
        self.local_nonce = random_bytes(NONCE_SIZE)
        self._peer_nonce = b""
        self._sent_frame_count = self._received_frame_count = 0
        self._partial_message = b""

    def build_greeting(self) -> bytes:
        """Return this side's first frame, which carries its nonce."""
        return next(self.encrypt_frames(self.local_nonce))

    def receive_greeting(self, frame: bytes) -> None:
        """Read the peer's nonce from its first frame."""
        peer_nonce = self.receive(frame)
        if peer_nonce is None or len(peer_nonce) != NONCE_SIZE:
            raise FormatError(ERROR_SUBJECT, "the first message has no nonce")
        self._peer_nonce = peer_nonce

    def encrypt_frames(self, message: bytes) -> Iterator[bytes]:
        """Split a message into encrypted frames."""
        # An empty message still takes one frame.
        for start in range(0, max(len(message), 1), FRAME_DATA_MAX):
            end = start + FRAME_DATA_MAX
            has_more = end < len(message)
            value = [self._peer_nonce, self._sent_frame_count, has_more, message[start:end]]
            self._sent_frame_count += 1
            yield self._get_keyring().seal(
                encode(value), purpose=COMMAND, nonce=self._random_bytes(NONCE)
            )

    def receive(self, frame: bytes) -> bytes | None:
        """Process a frame and return the completed message, or None if more frames follow.

        An invalid frame raises TrustError, FormatError or LimitError, which ends the conversation.
        """
        try:
            plaintext = self._get_keyring().open(frame, purpose=COMMAND)
        except Refused as refused:
            raise TrustError(
                ERROR_SUBJECT,
                f"rejected a message: {refused.reason}",
                next="compare stead ring key list on both hosts",
            ) from None
        match decode(plaintext, thing=ERROR_SUBJECT):
            case [bytes(echoed_nonce), int(number), bool(has_more), bytes(data)]:
                pass
            case _:
                raise FormatError(ERROR_SUBJECT, "received a malformed message")
        # The initiator does not know the responder's nonce when it sends its first frame.
        expected_nonce = (
            self.local_nonce if self._is_initiator or self._received_frame_count else b""
        )
        if number != self._received_frame_count or echoed_nonce != expected_nonce:
            raise TrustError(ERROR_SUBJECT, "received a replayed or out-of-sequence message")
        self._received_frame_count += 1
        self._partial_message += data
        if len(self._partial_message) > CONTROL_REPLY_MAX + NONCE_SIZE:
            raise LimitError(
                ERROR_SUBJECT, f"received a message larger than {CONTROL_REPLY_MAX} bytes"
            )
        if has_more:
            return None
        message, self._partial_message = self._partial_message, b""
        return message
