"""Tests for `Conversation`, the encrypted, replay-protected channel for commands between
members.
"""

from __future__ import annotations

from collections.abc import Callable
from random import Random

import pytest

from steadlib.errors import FormatError, LimitError, SteadError, TrustError
from steadlib.limits import CONTROL_REPLY_MAX
from supervisor.gossip.keys.keyring import TCP, Keyring
from supervisor.ring.remote_commands.conversation import (
    FRAME_DATA_MAX,
    Conversation,
    is_command_frame,
)

KEYS = Keyring("prod", bytes(32))


def make_side(seed: int, *, is_initiator: bool, keys: Keyring = KEYS) -> Conversation:
    return Conversation(lambda: keys, Random(seed).randbytes, is_initiator=is_initiator)


def connect() -> tuple[Conversation, Conversation]:
    """Return a caller and a callee that have exchanged greetings."""
    caller, callee = make_side(1, is_initiator=True), make_side(2, is_initiator=False)
    callee.receive_greeting(caller.build_greeting())
    caller.receive_greeting(callee.build_greeting())
    return caller, callee


def transfer(message: bytes, source: Conversation, target: Conversation) -> bytes | None:
    """Send a message frame by frame, and return what the target reassembles."""
    results = [target.receive(frame) for frame in source.encrypt_frames(message)]
    assert set(results[:-1]) <= {None}
    return results[-1]


@pytest.mark.parametrize("size", [0, 1, FRAME_DATA_MAX, FRAME_DATA_MAX + 1, CONTROL_REPLY_MAX])
def test_messages_of_any_size_arrive_both_ways(size: int) -> None:
    caller, callee = connect()
    message = b"x" * size
    assert transfer(message, caller, callee) == message
    assert transfer(message, callee, caller) == message
    assert transfer(b"next", caller, callee) == b"next"


def test_recorded_command_cannot_be_replayed() -> None:
    """The callee uses a new nonce for each conversation."""
    caller, callee = make_side(1, is_initiator=True), make_side(2, is_initiator=False)
    greeting = caller.build_greeting()
    callee.receive_greeting(greeting)
    caller.receive_greeting(callee.build_greeting())
    (command,) = caller.encrypt_frames(b"restart")
    assert callee.receive(command) == b"restart"
    new_callee = make_side(3, is_initiator=False)
    new_callee.receive_greeting(greeting)
    with pytest.raises(TrustError, match="replayed or out-of-sequence"):
        new_callee.receive(command)


FORGED: dict[str, Callable[[Conversation, bytes], object]] = {
    "sent twice": lambda callee, frame: (callee.receive(frame), callee.receive(frame)),
    "altered": lambda callee, frame: callee.receive(frame[:-1] + bytes([frame[-1] ^ 1])),
    "of a stream of the ring": lambda callee, _: callee.receive(
        KEYS.seal(b"\x90", purpose=TCP, nonce=bytes(24))
    ),
    "of another ring": lambda callee, _: callee.receive(
        next(make_side(1, is_initiator=True, keys=Keyring("test", bytes(32))).encrypt_frames(b""))
    ),
    "reflected": lambda callee, _: callee.receive(next(callee.encrypt_frames(b""))),
    "empty": lambda callee, _: callee.receive(b""),
}


@pytest.mark.parametrize("name", FORGED)
def test_a_forged_frame_ends_the_conversation(name: str) -> None:
    caller, callee = connect()
    (frame,) = caller.encrypt_frames(b"restart")
    with pytest.raises(SteadError):
        FORGED[name](callee, frame)


def test_initiator_rejects_a_greeting_from_another_initiator() -> None:
    with pytest.raises(TrustError):
        make_side(1, is_initiator=True).receive_greeting(
            make_side(2, is_initiator=True).build_greeting()
        )


def test_oversized_message_is_rejected() -> None:
    caller, callee = connect()
    with pytest.raises(LimitError):
        transfer(b"x" * (CONTROL_REPLY_MAX + 2 * FRAME_DATA_MAX), caller, callee)


def test_only_a_valid_greeting_starts_a_conversation() -> None:
    assert is_command_frame(make_side(1, is_initiator=True).build_greeting())
    # Gossip frames and join requests ("SJ") arrive on the same port.
    assert not is_command_frame(KEYS.seal(b"", purpose=TCP, nonce=bytes(24)))
    assert not is_command_frame(b"SJ\x01")
    with pytest.raises(FormatError):
        make_side(1, is_initiator=False).receive_greeting(
            next(make_side(2, is_initiator=True).encrypt_frames(b"short"))
        )
