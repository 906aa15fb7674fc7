"""Hashing of uploaded streams."""

import hashlib
import io

import pytest

from depot.server.verify import copy_hashing
from steadlib.errors import LimitError


def test_copy_returns_the_size_and_both_digests() -> None:
    data, sink = bytes(range(256)) * 4096, io.BytesIO()
    # `thing` names the input in error messages.
    digested = copy_hashing(io.BytesIO(data), sink, limit=len(data), thing="stream")
    assert sink.getvalue() == data
    assert digested.size == len(data)
    assert digested.blake2b == hashlib.blake2b(data, digest_size=32).hexdigest()
    assert digested.sha256 == hashlib.sha256(data).hexdigest()
    assert copy_hashing(io.BytesIO(data), sink=None, limit=len(data), thing="stream") == digested


def test_block_that_exceeds_the_limit_is_not_written() -> None:
    sink = io.BytesIO()
    with pytest.raises(LimitError):
        copy_hashing(io.BytesIO(b"x" * 101), sink, limit=100, thing="stream")
    assert sink.getvalue() == b""
