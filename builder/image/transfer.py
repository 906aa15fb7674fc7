"""Send an image to the machine that packages it, without the data that this machine already has.

The receiver keeps the layers of the previous image, and only new layers are sent. File contents
that a replaced layer also has are sent as hashes. The layer's digest verifies the result.
"""

from __future__ import annotations

import hashlib
import io
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import IO, Final, NamedTuple

import msgspec

from builder.image.core.documents import ImageConfig, SavedImage
from builder.image.layer_cache import LayerCache
from builder.image.layout import StoredImage
from hart.archive import zstd
from steadlib.errors import TrustError
from steadlib.files import write_atomic
from steadlib.limits import KIB

PIECE_MAX: Final = 64 * KIB
FILE_MIN: Final = 256  # A smaller file compresses to little more than its hash.
HASH_SIZE: Final = 12
PIECES_MAX: Final = 250_000  # This keeps the receiver's index below 100 MB of memory.
BATCH_SIZE: Final = 128 * KIB  # With one more piece, a batch still fits in a frame of the agent.
COMPRESSION: Final = 6


class Piece(NamedTuple):
    """A byte range of a cached layer."""

    path: Path
    offset: int
    size: int


class ReceivedImage(msgspec.Struct, frozen=True):
    """An image whose layers are in a cache. `inputs` is the hash of what it was made from."""

    inputs: str
    digest: str
    config: ImageConfig

    @property
    def diff_ids(self) -> tuple[str, ...]:
        return self.config.rootfs.diff_ids or ()

    def open(self, platform: str, subject: str) -> StoredImage:
        files = {"manifest.json": [SavedImage("config", self.diff_ids)], "config": self.config}

        def open_file(name: str) -> IO[bytes] | None:
            return io.BytesIO(msgspec.json.encode(files[name])) if name in files else None

        stored = StoredImage(open_file, platform, subject)
        stored.digest = self.digest
        return stored


def read_received(cache: LayerCache) -> ReceivedImage | None:
    with suppress(OSError, msgspec.DecodeError):
        return msgspec.json.decode(cache.record_path.read_bytes(), type=ReceivedImage)
    return None


def save_received(cache: LayerCache, image: ReceivedImage) -> None:
    write_atomic(cache.record_path, msgspec.json.encode(image), durable=False)
    cache.keep_only(image.diff_ids)


def _split_layer(cache: LayerCache, diff_id: str) -> Iterator[tuple[bytes, bytes]]:
    """Yield all pieces of a layer with their hashes. Headers and small files have no hash."""
    path = cache.get_path(diff_id)
    with path.open("rb") as layer:

        def read_until(end: int) -> Iterator[bytes]:
            while data := layer.read(max(0, min(PIECE_MAX, end - layer.tell()))):
                yield data

        for member in cache.list_members(diff_id):
            if member.isreg() and member.size >= FILE_MIN:
                yield from ((data, b"") for data in read_until(member.offset_data))
                for data in read_until(member.offset_data + member.size):
                    yield data, hashlib.sha256(data).digest()[:HASH_SIZE]
        yield from ((data, b"") for data in read_until(path.stat().st_size))


def index_replaced_layers(cache: LayerCache, image: ReceivedImage) -> dict[bytes, Piece]:
    """Return the pieces of the previous image's layers that `image` lacks, by their hashes."""
    previous = read_received(cache)
    replaced = set(previous.diff_ids if previous else ()) - set(image.diff_ids)
    pieces: dict[bytes, Piece] = {}
    for diff_id in filter(cache.has, sorted(replaced)):
        path, offset = cache.get_path(diff_id), 0
        for data, key in _split_layer(cache, diff_id):
            if key and len(pieces) < PIECES_MAX:
                pieces[key] = Piece(path, offset, len(data))
            offset += len(data)
    return pieces


def split_hashes(data: bytes) -> set[bytes]:
    return {data[start : start + HASH_SIZE] for start in range(0, len(data), HASH_SIZE)}


def encode_layer(cache: LayerCache, diff_id: str, known: Collection[bytes]) -> Iterator[bytes]:
    """Yield compressed batches of pairs: whether the piece is known, and its hash or its data.

    A batch without pairs ends the layer.
    """

    def pack(pairs: list[tuple[bool, bytes]]) -> bytes:
        return zstd.compress(msgspec.msgpack.encode(pairs), COMPRESSION)

    batch, size = [], 0
    for data, key in _split_layer(cache, diff_id):
        batch.append((True, key) if key in known else (False, data))
        size += len(batch[-1][1])
        if size >= BATCH_SIZE:
            yield pack(batch)
            batch, size = [], 0
    if batch:
        yield pack(batch)
    yield pack([])


def decode_layer(
    batches: Iterable[bytes], diff_id: str, pieces: Mapping[bytes, Piece], sink: IO[bytes]
) -> None:
    """Write the next layer of a stream, and raise TrustError unless it has the digest `diff_id`."""
    subject = f"layer {diff_id}"
    hasher = hashlib.new(diff_id.partition(":")[0])
    for batch in batches:
        content = zstd.decompress(batch, limit=4 * BATCH_SIZE, thing=subject)
        pairs = msgspec.msgpack.decode(content, type=list[tuple[bool, bytes]])
        if not pairs:
            break
        for is_known, value in pairs:
            data = _read_piece(pieces[value]) if is_known and value in pieces else value
            hasher.update(data)
            sink.write(data)
    if f"{hasher.name}:{hasher.hexdigest()}" != diff_id:
        raise TrustError(subject, "was damaged in the transfer", next="repeat the command")


def _read_piece(piece: Piece) -> bytes:
    with piece.path.open("rb", buffering=0) as layer:
        layer.seek(piece.offset)
        return layer.read(piece.size)
