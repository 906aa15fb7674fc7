"""Create a patch between two package files, and restore the newer file from it."""

from __future__ import annotations

from collections.abc import Iterator
from typing import BinaryIO, Final

from hart.archive.archive_index import ArchiveIndex, decode
from hart.archive.block_reader import check, stored_index
from hart.archive.members import DEFAULT
from hart.archive.patch_reader import PatchBase, patched
from hart.archive.patch_writer import UnpackedContent, patches
from hart.archive.zstd import Compressor
from hart.artifact import read_header
from steadlib.errors import FormatError
from steadlib.limits import GIB

# The largest unpacked release to generate a patch for, which takes a few seconds.
MAX_PATCHED_BYTES: Final = 2 * GIB
DEFAULT_LEVEL: Final = 3  # The zstd level of a build without --compression.


def generate_patch(old: BinaryIO, new: BinaryIO) -> Iterator[bytes]:
    """Yield the patch between two Stead-format packages, or nothing if it is impossible."""
    old_index, new_index = _read_index(old), _read_index(new)
    if not new_index.first or new_index.content > MAX_PATCHED_BYTES:
        return
    old_content = UnpackedContent(old, old_index, thing=old_index.release)
    new_content = UnpackedContent(new, new_index, thing=new_index.release)
    yield _read_beginning(new, new_index)
    yield from patches(old_content, new_content)


def restore_package(patch: BinaryIO, previous: PatchBase) -> Iterator[bytes]:
    """Yield the exact bytes of a package, given its patch against the release in `previous`.

    Raise FormatError or TrustError if that release was modified, or if this machine's zstd
    compresses differently from the builder's. The caller must still verify the signature.
    """
    index = _read_index(patch)
    yield _read_beginning(patch, index)
    pieces = patched(patch, index, previous, thing=index.release)
    compressor = Compressor(DEFAULT_LEVEL)
    for number, (block, size) in enumerate(zip(index.blocks, index.sizes(), strict=True)):
        content = bytearray()
        while len(content) < size:
            content += next(pieces)
        if number:
            packed = compressor.compress(memoryview(content))
            check(packed, block, index.release)
            yield packed


def _read_index(package: BinaryIO) -> ArchiveIndex:
    subject = str(read_header(package).key)
    stored = stored_index(package, thing=subject)
    if stored is None:
        raise FormatError(f"the package of {subject}", "is not in Stead's format")
    return decode(stored, DEFAULT, thing=subject)


def _read_beginning(package: BinaryIO, index: ArchiveIndex) -> bytes:
    """Return the part that a package and its patch share, and stay at the first block."""
    position = package.tell()
    package.seek(0)
    beginning = package.read(position + index.blocks[0].length)
    package.seek(position)
    return beginning
