"""Tests for keeping the on-disk key cache in sync with the ring's replicated key document."""

from __future__ import annotations

from pathlib import Path

import pytest

from hart.keys.cache import KeyCache, KeyName, RingKey
from steadlib.wire import encode
from supervisor.gossip.keys.key_rotation import DOCUMENT_KEY, IssuedKey, RingKeys, encode_document
from supervisor.gossip.keys.keyring import key_id
from supervisor.ring.keyfiles import (
    get_key_document,
    load_cached_keys,
    load_initial_keyring,
    update_key_cache,
)
from tests.support.ring.records import make_record_store, put

OLD, NEW = IssuedKey("20260101000000", b"o" * 32), IssuedKey("20260201000000", b"n" * 32)
BOTH = RingKeys(primary=OLD.id, keys=(NEW, OLD))
ROTATED = RingKeys(primary=NEW.id, keys=(NEW,), removed=(OLD.id,))


@pytest.fixture
def cache(tmp_path: Path) -> KeyCache:
    key_cache = KeyCache(tmp_path / "keys")
    key_cache.store(RingKey(KeyName("prod", OLD.revision), OLD.raw))
    key_cache.store(RingKey(KeyName("test", NEW.revision), b"t" * 32))
    return key_cache


def test_only_readable_keys_of_this_ring_are_loaded(cache: KeyCache) -> None:
    (cache.path / "prod-20260301000000.sym.key").write_text("nonsense")
    assert load_cached_keys(cache, "prod") == [OLD]


def test_new_key_is_stored_and_removed_key_is_renamed(
    cache: KeyCache,
) -> None:
    """Key files have mode 0400. A removed key is kept for the operator but is never loaded."""
    # The function returns a list of errors.
    assert update_key_cache(cache, "prod", BOTH) == []
    assert load_cached_keys(cache, "prod") == [NEW, OLD]
    assert (cache.path / f"prod-{NEW.revision}.sym.key").stat().st_mode & 0o777 == 0o400
    assert update_key_cache(cache, "prod", ROTATED) == []
    assert load_cached_keys(cache, "prod") == [NEW]
    assert (cache.path / f"prod-{OLD.revision}.sym.key.removed").stat().st_mode & 0o777 == 0o400
    assert update_key_cache(cache, "prod", ROTATED) == []


def test_key_cached_under_another_revision_is_not_stored_twice(cache: KeyCache) -> None:
    renamed = RingKeys(OLD.id, (IssuedKey("00000000000000", OLD.raw),))
    assert update_key_cache(cache, "prod", renamed) == []
    assert load_cached_keys(cache, "prod") == [OLD]


def test_conflicting_key_file_is_reported(
    cache: KeyCache,
) -> None:
    cache.store(RingKey(KeyName("prod", NEW.revision), b"x" * 32))
    (error,) = update_key_cache(cache, "prod", BOTH)
    assert NEW.id.hex() in error
    assert "already exists" in error
    assert repr(NEW.raw) not in error


def test_initial_keyring_follows_the_stored_document(cache: KeyCache) -> None:
    """This holds even if the cache is outdated: a removed key is ignored although its file
    exists.
    """
    records = make_record_store()
    assert load_initial_keyring(cache, "prod", records)[0].keys == (OLD.raw,)
    put(records, DOCUMENT_KEY, encode_document(ROTATED))
    assert get_key_document(records) == ROTATED
    keyring, warning = load_initial_keyring(cache, "prod", records)
    assert (keyring.keys, warning) == ((NEW.raw,), "")
    assert keyring.key_ids == (key_id(NEW.raw),)


def test_unreadable_document_is_reported_and_cached_keys_are_used(cache: KeyCache) -> None:
    records = make_record_store()
    put(records, DOCUMENT_KEY, encode(["nonsense"]))
    keyring, warning = load_initial_keyring(cache, "prod", records)
    assert keyring.keys == (OLD.raw,)
    assert "ignoring the ring keys" in warning


def test_unnamed_ring_ignores_stored_keys(cache: KeyCache) -> None:
    records = make_record_store()
    put(records, DOCUMENT_KEY, encode_document(BOTH))
    assert load_initial_keyring(cache, "", records)[0].primary is None


def test_a_key_that_is_removed_during_the_reading_is_skipped(cache: KeyCache, monkeypatch) -> None:
    update_key_cache(cache, "prod", BOTH)
    entries = list(cache.list())
    update_key_cache(cache, "prod", ROTATED)
    monkeypatch.setattr(KeyCache, "list", lambda _: entries)
    assert load_cached_keys(cache, "prod") == [NEW]
