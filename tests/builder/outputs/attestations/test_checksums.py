"""Tests for computing an artifact's SHA-256 and BLAKE2b checksums."""

from __future__ import annotations

import hashlib
import os
from pathlib import Path

import pytest

from builder.outputs.attestations.checksums import (
    INLINE_HASH_BYTES,
    MAX_QUEUED_CHUNKS,
    compute_checksums,
)
from steadlib.limits import COPY_CHUNK_SIZE


@pytest.mark.parametrize(
    "size",
    [0, INLINE_HASH_BYTES, INLINE_HASH_BYTES + (MAX_QUEUED_CHUNKS + 3) * COPY_CHUNK_SIZE + 1],
)
def test_checksums_are_correct_for_inline_and_threaded_hashing(tmp_path: Path, size: int) -> None:
    """The last size is large enough to start the hashing thread and to fill its queue."""
    (tmp_path / "file").write_bytes(data := os.urandom(size))
    assert compute_checksums(tmp_path / "file") == (
        hashlib.sha256(data).hexdigest(),
        hashlib.blake2b(data, digest_size=32).hexdigest(),
    )
