"""Split and assemble the blocks of an xz stream for parallel processing.

A block becomes a complete stream when it is wrapped in a header, an index and a footer. Blocks are
passed to liblzma in that form, so liblzma also verifies them. See sections 2 to 4 of the .xz file
format, version 1.1.
"""

from __future__ import annotations

import io
import zlib
from collections.abc import Sequence
from typing import BinaryIO, Final, NamedTuple

from steadlib.limits import MIB

HEADER: Final = 12  # Size in bytes of the stream header, and also of the footer.
MAGIC: Final = b"\xfd7zXZ\0"
CRC32: Final = b"\0\1"  # Stream flags that select CRC32, which every xz decoder supports.
END: Final = b"YZ"
INDEX_MAX: Final = 16 * MIB


class Block(NamedTuple):
    """A block's entry in the stream index.

    `packed` is the stored size before padding to a multiple of four bytes, and `size` is the
    uncompressed size.
    """

    packed: int
    size: int

    @property
    def length(self) -> int:
        """The stored size including the padding."""
        return _round_up_to_four(self.packed)


def _round_up_to_four(size: int) -> int:
    return (size + 3) // 4 * 4


def ending(blocks: Sequence[Block], flags: bytes) -> bytes:
    """Return the index and the footer of a stream.

    `flags` must be the flags from the stream header, which specify the checksum type.
    """
    index = (
        b"\0"
        + _encode_number(len(blocks))
        + b"".join(_encode_number(block.packed) + _encode_number(block.size) for block in blocks)
    )
    index = _append_crc32(index + bytes(-len(index) % 4))
    # The footer stores the index's size in four-byte units, minus one.
    tail = (len(index) // 4 - 1).to_bytes(4, "little") + flags
    return index + zlib.crc32(tail).to_bytes(4, "little") + tail + END


def beginning(flags: bytes) -> bytes:
    """Return the header of a stream."""
    return MAGIC + _append_crc32(flags)


def around(packed: int, size: int, crc32: int, dictionary: int) -> tuple[bytes, bytes, Block]:
    """Return the header, trailer and index entry that make LZMA2 chunks into a block.

    `packed` is the size of the chunks in bytes. `size` and `crc32` describe their uncompressed
    content. `dictionary` must be a power of two that is at least the dictionary size of every
    chunk.
    """
    packed += 1  # Count the LZMA2 end marker.
    fields = (
        b"\xc0"  # Block flags: both sizes follow, and there is one filter.
        + _encode_number(packed)
        + _encode_number(size)
        + b"\x21\1"  # The LZMA2 filter, with one byte of properties.
        + bytes([2 * (dictionary.bit_length() - 13)])  # The encoded dictionary size.
    )
    # The header includes its own length byte and a four-byte checksum.
    unpadded_length = len(fields) + 5
    length = _round_up_to_four(unpadded_length)
    header = _append_crc32(bytes([length // 4 - 1]) + fields + bytes(length - unpadded_length))
    # The trailer consists of the end marker, padding and the content's checksum.
    trailer = b"\0" + bytes(-packed % 4) + crc32.to_bytes(4, "little")
    return header, trailer, Block(length + packed + 4, size)


def only_block(stream: bytes) -> tuple[bytes, Block]:
    """Return the bytes and the index entry of the block in a single-block stream."""
    tail_length = _index_and_footer_length(stream[-HEADER:])
    (block,), _flags = _parse(stream[:HEADER], stream[-tail_length:])
    return stream[HEADER : HEADER + block.length], block


def read_blocks(stream: BinaryIO) -> list[Block]:
    """Return the blocks of the xz stream between the current position and EOF.

    The file position is preserved. If the data is not a single valid stream, return an empty list
    and leave it to the sequential reader to report the error.
    """
    start = stream.tell()
    try:
        header = stream.read(HEADER)
        stream_size = stream.seek(0, io.SEEK_END) - start
        # The footer, which is as long as the header, gives the length of the index before it.
        stream.seek(max(start, start + stream_size - HEADER))
        tail_length = _index_and_footer_length(stream.read(HEADER))
        if tail_length > min(stream_size - HEADER, INDEX_MAX):
            return []
        stream.seek(-tail_length, io.SEEK_END)
        blocks, flags = _parse(header, stream.read(tail_length))
        is_complete = (
            header == beginning(flags)
            and sum(block.length for block in blocks) == stream_size - HEADER - tail_length
        )
        return blocks if is_complete and all(block.size for block in blocks) else []
    except IndexError, ValueError:
        return []
    finally:
        stream.seek(start)


def _index_and_footer_length(footer: bytes) -> int:
    index_length = (int.from_bytes(footer[4:8], "little") + 1) * 4
    return index_length + HEADER


def _parse(header: bytes, index: bytes) -> tuple[list[Block], bytes]:
    """Parse the index and footer, and return the blocks and the stream flags.

    Raise ValueError unless they are exactly what `ending` would write.
    """
    count, offset = _read_number(index, offset=1)  # Skip the zero byte that starts the index.
    if count > len(index):
        raise ValueError("impossible number of blocks")
    blocks = []
    for _ in range(count):
        packed, offset = _read_number(index, offset)
        size, offset = _read_number(index, offset)
        blocks.append(Block(packed, size))
    flags = header[6:8]  # The two bytes after the magic number.
    if ending(blocks, flags) != index:
        raise ValueError("the index is damaged")
    return blocks, flags


def _append_crc32(data: bytes) -> bytes:
    return data + zlib.crc32(data).to_bytes(4, "little")


def _encode_number(value: int) -> bytes:
    """Encode an integer with seven bits per byte, least significant first.

    The high bit is set in every byte except the last.
    """
    out = bytearray()
    while value > 0x7F:
        out.append(value & 0x7F | 0x80)
        value >>= 7
    out.append(value)
    return bytes(out)


def _read_number(data: bytes, offset: int) -> tuple[int, int]:
    """Decode a number written by `_encode_number`, and return it with the offset after it."""
    value = shift = 0
    while True:
        byte = data[offset]
        value |= (byte & 0x7F) << shift
        offset += 1
        shift += 7
        if byte <= 0x7F:
            return value, offset
        if shift > 56:
            raise ValueError("a number is too long")
