"""The three steps of a key's rotation, each for one member: key_rotation.py takes them from the
document of the ring.
"""

from __future__ import annotations

from supervisor.gossip.keys.keyring import Keyring


def with_key(keyring: Keyring, raw: bytes) -> Keyring:
    """One more key that decrypts."""
    return Keyring(keyring.ring, keyring.primary, (*keyring.keys, raw))


def using(keyring: Keyring, raw: bytes) -> Keyring:
    """Another key encrypts."""
    return Keyring(keyring.ring, raw, keyring.keys)


def without(keyring: Keyring, raw: bytes) -> Keyring:
    """One key fewer that decrypts."""
    assert raw != keyring.primary
    return Keyring(
        keyring.ring, keyring.primary, tuple(each for each in keyring.keys if each != raw)
    )
