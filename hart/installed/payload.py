"""Extract a package's payload, checking that it has not changed since verification.

The payload is the archive that follows the signed header of a `.hart` file.
"""

from __future__ import annotations

from collections.abc import Callable
from hashlib import blake2b
from pathlib import Path
from typing import BinaryIO

from hart.archive.archive_index import ArchiveIndex
from hart.archive.block_reader import stored_index
from hart.archive.extract import Extracted, extract
from hart.archive.members import stores_of
from hart.archive.patch_reader import PatchBase
from hart.archive.xz_blocks import read_blocks
from hart.artifact import Verified
from hart.ident import Ident
from hart.root import Root
from steadlib.errors import TrustError


class HashingReader:
    """A stream wrapper that hashes all data read through it."""

    def __init__(self, source: BinaryIO) -> None:
        self.source = source
        self.digest = blake2b(digest_size=32)

    def read(self, size: int = -1, /) -> bytes:
        block = self.source.read(size)
        self.digest.update(block)
        return block


def unpack(
    stream: BinaryIO,
    verified: Verified,
    into: Path,
    ident: Ident,
    *,
    root: Root,
    report: Callable[[str], None] | None = None,
    previous: PatchBase | None = None,
) -> None:
    """Extract the payload that starts at the stream's current position.

    `report` receives warnings about changed modes. If `previous` is given, the payload is a patch
    against the release that is installed in that directory.
    """
    if verified.index:  # Only Stead's format has an index.
        extracted = _extract_blocks(stream, verified.index, into, ident, root, previous)
    else:
        extracted = _extract_tar(stream, verified, into, ident, root)
    stripped_names, mode_summary = extracted.stripped, extracted.modes
    if stripped_names and report is not None:
        report(f"{ident}: removed setuid, setgid and sticky bits from {', '.join(stripped_names)}")
    if mode_summary and report is not None:
        report(f"{ident}: {mode_summary}")


def _extract_blocks(
    stream: BinaryIO,
    index: ArchiveIndex,
    into: Path,
    ident: Ident,
    root: Root,
    previous: PatchBase | None,
) -> Extracted:
    """Extract a Stead archive, checking each block against the verified index."""
    stored_index(stream, thing=f"package {ident}")  # Skip to the first block.
    return extract(
        stream,
        into,
        ident,
        stores=stores_of(str(root.path)),
        root=str(root.path),
        index=index,
        previous=previous,
    )


def _extract_tar(
    stream: BinaryIO, verified: Verified, into: Path, ident: Ident, root: Root
) -> Extracted:
    """Extract a Habitat archive, hashing it again to detect a change since its verification."""
    blocks = read_blocks(stream)  # The list of xz blocks allows parallel decompression.
    payload = HashingReader(stream)
    extracted = extract(
        payload, into, ident, stores=stores_of(str(root.path)), root=str(root.path), blocks=blocks
    )
    if payload.digest.hexdigest() != verified.payload_blake2b:
        raise TrustError(
            f"package {ident}",
            "the package file changed after it was verified",
            next="find the process that writes to it: fuser -v FILE",
            reason="file_changed",
        )
    return extracted
