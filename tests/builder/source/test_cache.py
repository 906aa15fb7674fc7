"""Tests for the content-addressed cache of downloaded sources."""

from __future__ import annotations

import hashlib
from pathlib import Path

from builder.source.cache import SourceCache, choose_cache_dir


def test_file_is_stored_read_only_under_its_hash_with_its_original_name(tmp_path: Path) -> None:
    cache = SourceCache(tmp_path / "src")
    (tmp_path / "a").write_bytes(b"data")
    path, sha256 = cache.add(tmp_path / "a", "web-1.0.tgz")
    assert sha256 == hashlib.sha256(b"data").hexdigest()
    assert path == tmp_path / "src/sha256" / sha256[:2] / sha256
    assert path.stat().st_mode & 0o222 == 0
    assert cache.find(sha256) == path
    assert cache.get_original_name(sha256) == "web-1.0.tgz"
    assert cache.find("0" * 64) is None
    assert cache.get_original_name("0" * 64) == ""


def test_corrupted_file_is_evicted(tmp_path: Path) -> None:
    """After bit rot or tampering, the file must be downloaded again."""
    cache = SourceCache(tmp_path / "src")
    (tmp_path / "a").write_bytes(b"data")
    path, sha256 = cache.add(tmp_path / "a", "a")
    path.chmod(0o644)
    path.write_bytes(b"evil")
    assert cache.find(sha256) is None
    assert not path.exists()


def test_a_user_who_cannot_write_to_the_default_root_gets_a_cache_of_their_own(
    tmp_path, monkeypatch
):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.setattr("os.access", lambda path, mode: False)
    assert choose_cache_dir(None, {}) == tmp_path / "stead/src"
    assert str(choose_cache_dir("/opt/hab", {})) == "/opt/hab/cache/src"
