"""Compress and decompress zstd frames with size limits.

Import this module only when it is needed, because simple commands do not use it.
"""

from __future__ import annotations

from collections.abc import Iterator
from compression import zstd
from typing import Any, Final

from steadlib.errors import FormatError, LimitError
from steadlib.limits import KIB

ZstdError = zstd.ZstdError
ZstdFile = zstd.ZstdFile
LIBRARY_VERSION: Final = zstd.zstd_version

WINDOW: Final = 24  # Base-2 logarithm of the maximum window size, which is larger than any block.
# Output chunk size, equal to the decompressor's first two buffers. Larger chunks need new pages
# from the kernel, and smaller chunks need more calls.
PIECE: Final = 96 * KIB
# Input chunk size. It is limited because the decompressor copies unconsumed input.
FEED: Final = 256 * KIB
FRAME_BLOCK: Final = 128 * KIB  # The most content that one block of a frame can hold.
PREFIX_MIN: Final = 8  # The shortest prefix that the library accepts, in bytes.
# Table sizes by compression level. These smaller tables fit in the CPU cache, which saves 15% of
# the time and increases the output by 0.7% to 2.4%.
TABLES: Final[dict[int, dict[int, int]]] = {
    3: {zstd.CompressionParameter.hash_log: 16, zstd.CompressionParameter.chain_log: 14}
}


def compress(data: bytes, level: int) -> bytes:
    """Compress data into a single frame that records its size but has no checksum."""
    packed: bytes = zstd.compress(data, level)
    return packed


class Compressor:
    """A reusable version of `compress` that keeps its memory between blocks."""

    def __init__(self, level: int) -> None:
        self._zstd = zstd.ZstdCompressor(
            options={zstd.CompressionParameter.compression_level: level, **TABLES.get(level, {})}
        )

    def compress(self, data: memoryview) -> bytes:
        packed: bytes = self._zstd.compress(data, zstd.ZstdCompressor.FLUSH_FRAME)
        return packed


def compress_patch(data: bytes, old: bytes, level: int) -> bytes:
    """Compress `data` into a single frame that references matching bytes in `old`.

    The combined size of `data` and `old` must not exceed 16 MiB.
    """
    options: dict[int, int] = {
        zstd.CompressionParameter.compression_level: level,
        zstd.CompressionParameter.window_log: WINDOW,
        zstd.CompressionParameter.enable_long_distance_matching: 1,
    }
    packed: bytes = zstd.compress(data, options=options, zstd_dict=_build_prefix(old))
    return packed


def encode_copy(size: int) -> bytes:
    """Return a patch frame that repeats any `size` old bytes, a multiple of FRAME_BLOCK.

    Each block of the frame has no literals and one match at the distance `size`.
    """
    offset = size + 3  # Lower values refer to earlier offsets.
    length_code, length_base, length_bits = 52, 65539, 16
    # The offset's leading bit, which its code implies, doubles as the bit stream's end marker.
    bits = offset << length_bits | FRAME_BLOCK - length_base
    # No literals, one sequence, and a single code each for literal length, offset and match length.
    body = bytes([0, 1, 0b01010100, 0, offset.bit_length() - 1, length_code])
    body += bits.to_bytes((bits.bit_length() + 7) // 8, "little")
    header = len(body) << 3 | 0b100  # A compressed block. The lowest bit marks the last one.
    block, last_block = (value.to_bytes(3, "little") + body for value in (header, header | 1))
    frame_header = b"\x28\xb5\x2f\xfd\xa0" + size.to_bytes(4, "little")
    return frame_header + block * (size // FRAME_BLOCK - 1) + last_block


def _build_prefix(old: bytes) -> Any:
    return zstd.ZstdDict(old, is_raw=True).as_prefix if len(old) >= PREFIX_MIN else None


def decompress(data: bytes, *, limit: int, thing: str) -> bytes:
    """Decompress exactly one frame.

    Raise FormatError if the data is corrupt, and LimitError if the output exceeds `limit` bytes.
    `thing` names the data in these errors.
    """
    return b"".join(decompress_pieces(data, limit=limit, thing=thing))


def decompress_pieces(data: bytes, *, limit: int, thing: str, old: bytes = b"") -> list[bytes]:
    """Decompress one frame, which may reference `old`, into a list of small chunks.

    This takes two thirds of the time of `decompress`, and raises the same errors.
    """
    return list(stream_pieces(data, limit=limit, thing=thing, old=old))


def stream_pieces(data: bytes, *, limit: int, thing: str, old: bytes = b"") -> Iterator[bytes]:
    """Yield the chunks of `decompress_pieces` lazily.

    The end of the frame is validated after the last chunk.
    """
    decoder = zstd.ZstdDecompressor(
        options={zstd.DecompressionParameter.window_log_max: WINDOW}, zstd_dict=_build_prefix(old)
    )
    size = 0
    remaining = memoryview(data)
    while not decoder.eof and (remaining or not decoder.needs_input):
        # Pass no input while the decoder still has buffered output.
        input_size = FEED if decoder.needs_input else 0
        input_chunk, remaining = remaining[:input_size], remaining[input_size:]
        try:
            piece: bytes = decoder.decompress(input_chunk, PIECE)
        except zstd.ZstdError as error:
            raise FormatError(thing, f"the compressed data is damaged: {error}") from None
        size += len(piece)
        if size > limit:
            raise LimitError(thing, f"unpacks to more than {limit} bytes")
        if piece:
            yield piece
    if not decoder.eof or decoder.unused_data or remaining:
        raise FormatError(thing, "the compressed data is damaged")
