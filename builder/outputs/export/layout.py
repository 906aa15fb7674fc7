"""Write a container image as an OCI layout, either to a directory or to a tar archive.

Each blob is named after its SHA-256 digest. Layers are compressed in parallel, and the output is
reproducible.
"""

from __future__ import annotations

import hashlib
import zlib
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import BinaryIO, Final

from msgspec import Struct

from builder.outputs.export.entries import Entry, write_tar
from builder.outputs.export.image import Layer
from builder.outputs.export.layer_cache import LayerCache
from builder.source.cache import sha256_of
from steadlib.files import make_dirs, open_atomic, translate_os_errors
from steadlib.linux.cpus import count_cpus

BLOBS: Final = "blobs/sha256"
COMPRESSION_LEVEL: Final = 6
# The zlib `wbits` value that produces a gzip header without a file name or timestamp.
GZIP_WBITS: Final = 31


class LayerContent(Struct, frozen=True, kw_only=True):
    """The contents of a layer that has not been written yet.

    `created_by` describes the layer in the image's history.
    """

    created_by: str
    list_entries: Callable[[], Iterable[Entry]]


class LayerWriter:
    """A writer that compresses and hashes an archive as it is written."""

    def __init__(self, stream: BinaryIO, level: int = COMPRESSION_LEVEL) -> None:
        self._stream = stream
        self._compress = zlib.compressobj(level, zlib.DEFLATED, GZIP_WBITS)
        self._content_hash, self._file_hash = hashlib.sha256(), hashlib.sha256()

    def write(self, data: bytes) -> None:
        self._content_hash.update(data)
        self._write_compressed(self._compress.compress(data))

    def finish(self, created_by: str) -> Layer:
        self._write_compressed(self._compress.flush())
        return Layer(
            digest=self._file_hash.hexdigest(),
            size=self._stream.tell(),
            diff_id=self._content_hash.hexdigest(),
            made_by=created_by,
        )

    def _write_compressed(self, data: bytes) -> None:
        self._file_hash.update(data)
        self._stream.write(data)


def write_layers(layers: Sequence[LayerContent], layout: Path, cache: LayerCache) -> list[Layer]:
    """Write all layers to the blob directory of an OCI layout."""
    blobs = layout / BLOBS
    make_dirs(blobs)

    def write(numbered: tuple[int, LayerContent]) -> Layer:
        number, content = numbered
        entries = list(content.list_entries())
        cache_key = (content.created_by, *map(describe_entry, entries))
        if cached := cache.find(cache_key, blobs):
            return cached
        with translate_os_errors(blobs):
            partial_path = blobs / f".layer-{number}"
            with partial_path.open("wb") as stream:
                file = LayerWriter(stream)
                write_tar(entries, file)
                layer = file.finish(content.created_by)
            partial_path.rename(blobs / layer.digest)
        cache.store(cache_key, layer, blobs)
        return layer

    with ThreadPoolExecutor(count_cpus()) as threads:
        return list(threads.map(write, enumerate(layers)))


def describe_entry(entry: Entry) -> str:
    """Return a text that changes whenever the entry's metadata or content changes."""
    return f"{entry!r} {sha256_of(entry.source) if entry.source else ''}"


def write_blob(data: bytes, layout: Path) -> str:
    """Write a document as a blob and return its SHA-256 digest."""
    digest = hashlib.sha256(data).hexdigest()
    with translate_os_errors(layout):
        (layout / BLOBS / digest).write_bytes(data)
    return digest


def write_documents(documents: Mapping[str, bytes], layout: Path) -> None:
    with translate_os_errors(layout):
        for name, data in documents.items():
            (layout / name).write_bytes(data)


def write_archive(layout: Path, destination: Path) -> None:
    """Atomically write a layout directory to a tar archive."""
    files = sorted(path for path in layout.rglob("*") if path.is_file())
    entries = [Entry(name=str(path.relative_to(layout)), mode=0o644, source=path) for path in files]
    with open_atomic(destination) as stream:
        write_tar(entries, stream)
