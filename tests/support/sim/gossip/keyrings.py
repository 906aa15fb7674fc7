"""Apply the three steps of a ring key rotation to one member's keyring.

In production, key_rotation.py derives these steps from a replicated document.
"""

from __future__ import annotations

from supervisor.gossip.keys.keyring import Keyring


def with_key(keyring: Keyring, raw: bytes) -> Keyring:
    """Return a keyring that can also decrypt with the key `raw`."""
    return Keyring(keyring.ring, keyring.primary, (*keyring.keys, raw))


def with_primary_key(keyring: Keyring, raw: bytes) -> Keyring:
    """Return a keyring that encrypts with the key `raw`."""
    return Keyring(keyring.ring, raw, keyring.keys)


def without_key(keyring: Keyring, raw: bytes) -> Keyring:
    """Return a keyring that no longer accepts the key `raw`."""
    assert raw != keyring.primary
    return Keyring(keyring.ring, keyring.primary, tuple(key for key in keyring.keys if key != raw))
