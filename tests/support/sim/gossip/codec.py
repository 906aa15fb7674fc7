"""A pass-through gossip codec for tests that do not need serialization or encryption."""

from __future__ import annotations

from typing import Any

from supervisor.gossip.keys.keyring import Keyring
from supervisor.gossip.messages import Packet


class PlainCodec:
    """A replacement for `Codec` that returns packets and frames unchanged."""

    __slots__ = ("keyring",)

    def __init__(self, keyring: Keyring) -> None:
        self.keyring = keyring

    def encode(self, packet: Packet) -> Any:
        return packet

    def decode(self, data: Any) -> Packet:
        assert isinstance(data, Packet)
        return data

    def encode_frame(self, value: Any) -> Any:
        return value

    def decode_frame(self, data: Any) -> Any:
        return data
