"""Cache the compressed layers of container images for later exports.

Each layer is keyed by the metadata and the checksums of its files. A layer is removed if no export
has used it for RETENTION_S seconds.
"""

from __future__ import annotations

import hashlib
import json
import os
import zlib
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path
from typing import Final

from builder.outputs.export.image import Layer
from builder.source.cache import sha256_of
from builder.source.file_copy import copy_file
from steadlib.errors import SteadError, StorageError
from steadlib.files import make_dirs, write_atomic

# Increment this version whenever the same package would produce a different layer.
FORMAT: Final = "1"
RETENTION_S: Final = 30 * 86_400


class LayerCache:
    """A directory of cached layers, each with a JSON metadata file."""

    def __init__(self, directory: Path, now_s: float) -> None:
        self.directory = directory
        self.now_s = now_s

    def find(self, key_parts: Sequence[str], blobs: Path) -> Layer | None:
        """Link a cached layer into `blobs` and return it. Return None on a cache miss."""
        file = self._path_for(key_parts)
        try:
            layer = Layer(**json.loads(file.with_suffix(".json").read_text()))
            if sha256_of(file) != layer.digest:
                return None
            link_or_copy(file, blobs / layer.digest)
            os.utime(file, (self.now_s, self.now_s))
        except OSError, SteadError, ValueError, TypeError:
            return None
        return layer

    def store(self, key_parts: Sequence[str], layer: Layer, blobs: Path) -> None:
        """Add a layer to the cache. Errors are ignored because exports work without a cache."""
        file = self._path_for(key_parts)
        with suppress(OSError, StorageError):  # Stead's root directory may belong to another user.
            make_dirs(self.directory)
            link_or_copy(blobs / layer.digest, file)
            os.utime(file, (self.now_s, self.now_s))
            write_atomic(file.with_suffix(".json"), json.dumps(asdict(layer)).encode())

    def prune(self) -> None:
        """Remove the layers that have not been used for RETENTION_S seconds."""
        for file in self.directory.glob("*.gz"):
            with suppress(OSError):
                if file.stat().st_mtime < self.now_s - RETENTION_S:
                    file.with_suffix(".json").unlink(missing_ok=True)
                    file.unlink()

    def _path_for(self, key_parts: Sequence[str]) -> Path:
        key = hashlib.blake2b(
            "\0".join((FORMAT, zlib.ZLIB_RUNTIME_VERSION, *key_parts)).encode(), digest_size=32
        )
        return self.directory / f"{key.hexdigest()}.gz"


def link_or_copy(source: Path, destination: Path) -> None:
    """Create a hard link to a file, or copy the file if it is on another file system."""
    destination.unlink(missing_ok=True)
    try:
        destination.hardlink_to(source)
    except OSError:
        copy_file(source, destination)
