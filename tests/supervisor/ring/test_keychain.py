"""Tests for `Keychain`, which applies the ring's key document to a running supervisor.

A new key is accepted immediately, but the member only advertises it once it is stored on disk.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from hart.keys.cache import KeyCache
from steadlib.wire import encode
from supervisor.gossip.keys import key_rotation
from supervisor.gossip.keys.key_rotation import DOCUMENT_KEY, IssuedKey, RingKeys
from supervisor.gossip.keys.keyring import Keyring, key_id
from supervisor.gossip.messages import Record
from supervisor.gossip.wire.codec import Codec
from supervisor.ring.keychain import Keychain
from supervisor.ring.keyfiles import load_cached_keys
from tests.support.ring.records import make_record_store, put

OLD, NEW = IssuedKey("20260101000000", b"o" * 32), IssuedKey("20260201000000", b"n" * 32)
BOTH = RingKeys(OLD.id, (NEW, OLD))


class KeychainHarness:
    """A keychain and the messages that it has logged."""

    def __init__(self, cache: Path, keyring: Keyring | None = None) -> None:
        self.messages: list[str] = []
        self.records = make_record_store()
        self.codec = Codec(Keyring("prod", OLD.raw) if keyring is None else keyring, bytes)
        self.keychain = Keychain(
            self.codec, KeyCache(cache), lambda _, message: self.messages.append(message)
        )

    def receive_document(self, document: RingKeys | bytes | None) -> Record:
        body = (
            key_rotation.encode_document(document) if isinstance(document, RingKeys) else document
        )
        record = put(self.records, DOCUMENT_KEY, body)
        self.keychain.apply_document(record, "h2")
        return record

    @property
    def advertised_ids(self) -> tuple[bytes, ...]:
        """Return the IDs of the keys that this member advertises to its peers."""
        return key_rotation.collect_key_usage(
            [(bytes(16), self.keychain.published_fact.get(key_rotation.FACT))]
        )[bytes(16)].held_key_ids


@pytest.mark.asyncio
async def test_new_key_is_accepted_immediately_and_advertised_once_stored(tmp_path: Path) -> None:
    member = KeychainHarness(tmp_path / "keys")
    record = member.receive_document(BOTH)
    assert member.codec.keyring.keys == (OLD.raw, NEW.raw)
    assert member.advertised_ids == (OLD.id,)
    assert await member.keychain.update_cache(record, stored=True)
    assert member.advertised_ids == (OLD.id, NEW.id)
    assert load_cached_keys(member.keychain.cache, "prod") == [NEW, OLD]
    assert not await member.keychain.update_cache(record, stored=True), (
        "the advertised keys are unchanged"
    )
    assert member.messages == [
        f"encrypting with {OLD.id.hex()}, still accepting {NEW.id.hex()}; changed by h2"
    ]


@pytest.mark.asyncio
@pytest.mark.parametrize("stored", [True, False])
async def test_unwritable_cache_is_reported_and_an_unsaved_key_is_not_advertised(
    tmp_path: Path, stored: bool
) -> None:
    """The key counts as saved if either the cache or the stored document has it."""
    (tmp_path / "keys").write_text("no directory")
    member = KeychainHarness(tmp_path / "keys")
    record = member.receive_document(BOTH)
    # `update_cache` returns whether the advertised keys have changed.
    assert await member.keychain.update_cache(record, stored=stored) == stored
    if stored:
        assert member.advertised_ids == (OLD.id, NEW.id)
        assert member.keychain.unsaved_document is None
    else:
        assert member.advertised_ids == (OLD.id,)
        assert member.keychain.unsaved_document == record
    assert "cannot store keys in" in member.messages[-1]
    (tmp_path / "keys").unlink()
    # The cache is writable now. This is a change only if the key was not advertised before.
    assert await member.keychain.update_cache(record, stored=False) != stored
    assert (member.advertised_ids, member.keychain.unsaved_document) == ((OLD.id, NEW.id), None)


@pytest.mark.asyncio
async def test_invalid_document_is_ignored_and_logged_with_its_author(
    tmp_path: Path,
) -> None:
    member = KeychainHarness(tmp_path / "keys")
    before = member.codec.keyring
    for body in (encode(["nonsense"]), None):
        assert not await member.keychain.update_cache(member.receive_document(body), stored=True)
        assert member.codec.keyring is before
    (message,) = member.messages
    assert message.startswith("ignoring the key document from h2: ")


@pytest.mark.asyncio
async def test_unencrypted_ring_ignores_the_key_document(tmp_path: Path) -> None:
    member = KeychainHarness(tmp_path / "keys", Keyring(""))
    assert not await member.keychain.update_cache(member.receive_document(BOTH), stored=True)
    assert (
        member.keychain.published_fact,
        member.codec.keyring.keys,
        load_cached_keys(member.keychain.cache, "prod"),
    ) == ({}, (), [])


def test_unknown_key_is_reported_once_until_the_keys_change(
    tmp_path: Path,
) -> None:
    """The message suggests a command and contains key IDs instead of keys."""
    member = KeychainHarness(tmp_path / "keys")
    # The argument is the running total of packets that used an unknown key.
    for count in (0, 2, 2, 7):
        member.keychain.report_unknown_keys(count)
    (message,) = member.messages
    assert message.startswith("another member encrypts with a key that this host does not have")
    assert "stead ring key import on this host" in message
    assert key_id(OLD.raw).hex() in message
    member.receive_document(BOTH)
    member.keychain.report_unknown_keys(7)
    # The second message is about the key change.
    assert len(member.messages) == 2, "these packets arrived before the keys changed"
    member.keychain.report_unknown_keys(8)
    assert len(member.messages) == 3
