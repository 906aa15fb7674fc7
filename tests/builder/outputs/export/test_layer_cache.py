"""Tests for the cache that reuses container image layers between exports."""

from __future__ import annotations

from hashlib import sha256
from pathlib import Path

import pytest

from builder.outputs.export.entries import Entry
from builder.outputs.export.image import Layer
from builder.outputs.export.layer_cache import RETENTION_S, LayerCache
from builder.outputs.export.layout import LayerContent, write_layers


def test_layer_is_found_by_its_key_until_it_is_pruned(tmp_path: Path) -> None:
    """A key is a list of strings. `first` and `second` are the blob directories of two exports."""
    first, second = tmp_path / "first", tmp_path / "second"
    first.mkdir()
    second.mkdir()
    layer = Layer(digest=sha256(b"abc").hexdigest(), size=3, diff_id="b" * 64, made_by="acme/web")
    (first / layer.digest).write_bytes(b"abc")
    cache = LayerCache(tmp_path / "cache", now_s=1e9)
    assert cache.find(["/hab", "acme/web"], second) is None
    cache.store(["/hab", "acme/web"], layer, first)
    assert cache.find(["/opt", "acme/web"], second) is None
    assert cache.find(["/hab", "acme/web"], second) == layer
    assert (second / layer.digest).read_bytes() == b"abc"
    LayerCache(tmp_path / "cache", now_s=1e9 + RETENTION_S + 1).prune()
    assert [*(tmp_path / "cache").iterdir()] == []


@pytest.mark.parametrize("damaged", [b"ab", b"abd"])
def test_corrupt_layer_is_a_cache_miss(tmp_path: Path, damaged: bytes) -> None:
    layer = Layer(digest=sha256(b"abc").hexdigest(), size=3, diff_id="b" * 64, made_by="acme/web")
    (tmp_path / layer.digest).write_bytes(b"abc")
    cache = LayerCache(tmp_path / "cache", now_s=1e9)
    cache.store(["x"], layer, tmp_path)
    (file,) = (tmp_path / "cache").glob("*.gz")
    file.unlink()
    file.write_bytes(damaged)
    assert cache.find(["x"], tmp_path) is None


def test_a_release_that_was_rebuilt_with_other_content_gets_a_new_layer(tmp_path):
    program = tmp_path / "program"
    content = LayerContent(
        created_by="acme/web", list_entries=lambda: [Entry(name="program", source=program)]
    )
    cache = LayerCache(tmp_path / "cache", now_s=1e9)
    digests = []
    for text in ("old", "new", "new"):
        program.write_text(text)
        (layer,) = write_layers([content], tmp_path / "image", cache)
        digests.append(layer.digest)
    assert digests[0] != digests[1]
    assert digests[1] == digests[2]
    assert len(list(cache.directory.glob("*.gz"))) == 2
