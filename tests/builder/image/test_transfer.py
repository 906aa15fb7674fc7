"""Sending the layers of an image to a machine that has the previous image."""

import hashlib
import io
import random

import pytest

from builder.image import transfer
from builder.image.core.documents import ImageConfig, RootFs
from builder.image.engine import Engine
from builder.image.layer_cache import LayerCache
from builder.image.registry import qualify_name
from stead.hosts.protocol import CHUNK_SIZE
from steadlib.errors import TrustError
from tests.support.packages.oci_archive import file, make_layer

LARGE = random.Random(1).randbytes(1_000_000)


def add_image(cache: LayerCache, code: bytes) -> transfer.ReceivedImage:
    layer = make_layer(file("code", code), file("large", LARGE, mtime=len(code)))
    diff_id = f"sha256:{hashlib.sha256(layer).hexdigest()}"
    cache.add(diff_id, lambda sink: sink.write(layer))
    return transfer.ReceivedImage("", "", ImageConfig("linux", "amd64", RootFs((diff_id,))))


@pytest.mark.parametrize("is_damaged", [False, True])
def test_unchanged_files_are_sent_only_if_their_copy_is_damaged(tmp_path, is_damaged) -> None:
    (directory := tmp_path / "layers").mkdir()
    cache = LayerCache(directory)
    transfer.save_received(cache, old := add_image(cache, b"a"))
    if is_damaged:
        cache.get_path(old.diff_ids[0]).write_bytes(b"damaged")
    (diff_id,) = (new := add_image(cache, b"b" * 1000)).diff_ids
    pieces = transfer.index_replaced_layers(LayerCache(directory), new)
    batches = list(transfer.encode_layer(cache, diff_id, transfer.split_hashes(b"".join(pieces))))
    assert (sum(map(len, batches)) > len(LARGE) / 100) == is_damaged
    assert max(map(len, batches)) <= CHUNK_SIZE
    transfer.decode_layer(batches, diff_id, pieces, sink := io.BytesIO())
    assert sink.getvalue() == cache.get_path(diff_id).read_bytes()
    with pytest.raises(TrustError):
        transfer.decode_layer(batches[1:], diff_id, pieces, io.BytesIO())


@pytest.mark.parametrize(
    ("reference", "name"),
    [
        ("redis:7", "docker.io/library/redis"),
        ("docker.io/redis", "docker.io/library/redis"),
        (f"acme/web@sha256:{'0' * 64}", "docker.io/acme/web"),
        ("localhost:5000/web:1", "localhost:5000/web"),
    ],
)
def test_an_engine_gets_the_full_name_of_a_repository(reference, name) -> None:
    assert qualify_name(reference) == name


@pytest.mark.parametrize("option", ["--platform", "--output"])
def test_docker_saves_the_hosts_platform_if_it_has_the_option(tmp_path, option) -> None:
    (docker := tmp_path / "docker").write_text(f"#!/bin/sh\necho {option}")
    docker.chmod(0o755)
    options = Engine("docker", str(docker)).select_platform("linux/arm64", {})
    assert options == (["--platform=linux/arm64"] if option == "--platform" else [])
