"""Pack and sign packages, and convert them between the Stead and Habitat formats."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from builder.execution.options import COMPRESSION
from builder.outputs.bytecode import find_timestamped_bytecode
from hart.archive.archive_index import decode
from hart.archive.block_reader import stored_index
from hart.archive.block_writer import Examine, ExaminePart
from hart.archive.compressed_parts import CompressedParts
from hart.archive.extract import read_metafiles
from hart.archive.members import DEFAULT
from hart.archive.pack import pack, pack_blocks
from hart.archive.package_format import PackageFormat
from hart.artifact import BLOCK_FORMAT, authorise_key, read_header, sign_in_place, verify
from hart.ident import Ident
from hart.installed.payload import unpack
from hart.keys.cache import KeyCache, SecretSigningKey
from hart.metafiles import parse
from hart.root import DEFAULT_ROOT, Root
from steadlib.errors import NotFoundError, UsageError
from steadlib.files import open_atomic, open_regular, translate_os_errors, walk


def write_package(
    tree: Path,
    ident: Ident,
    out: Path,
    key: SecretSigningKey,
    format_: PackageFormat,
    *,
    mtime: int,
    level: int | None,
    root: str,
    examine: Examine | None = None,
    examine_part: ExaminePart | None = None,
    write_metafiles: Callable[[], None] = lambda: None,
    previous_parts: CompressedParts | None = None,
    packed: Callable[[], object] = lambda: None,
    on_chunk: Callable[[bytes], None] = lambda _: None,
) -> str:
    """Pack a directory tree into a signed package, and write the package atomically.

    Return a message about file modes that were changed, or an empty string if there were none. The
    callbacks run in this order:

    - `examine` and `examine_part` inspect the files other than the metafiles (Stead format only).
    - `write_metafiles` writes the metafiles, which are metadata files such as IDENT and DEPS.
    - `packed` signals that the tree is no longer being read.
    - `on_chunk` receives the entire package file in chunks.

    `previous_parts` supplies data that was already compressed for the previous release.
    """
    pack_options: dict[str, Any] = {
        "mtime": mtime,
        "level": COMPRESSION[format_] if level is None else level,
        "root": root,
    }
    with open_atomic(out) as sink:
        if format_ is PackageFormat.STEAD:
            payload_start, mode_message = pack_blocks(
                tree,
                ident,
                sink,
                examine=examine,
                examine_part=examine_part,
                complete=write_metafiles,
                parts=previous_parts,
                **pack_options,
            )
        else:
            write_metafiles()
            payload_start = b""
            mode_message = pack(tree, ident, sink, parts=previous_parts, **pack_options)
        packed()
        # In the Stead format, the index and the first block are complete only after packing, so
        # they are prepended together with the signature.
        sign_in_place(sink, key, beginning=payload_start, thing=str(out), written=on_chunk)
    return mode_message


def find_parts_offset(artifact: Path) -> int:
    """Return the size of what `write_package` has put before the compressed parts."""
    with open_regular(artifact) as stream:
        header = read_header(stream)
        if header.format != BLOCK_FORMAT:
            return header.payload_offset
        stored = stored_index(stream, thing=str(artifact))
        assert stored is not None
        return stream.tell() + decode(stored, DEFAULT, thing=str(artifact)).blocks[0].length


def convert(
    artifact: Path, out: Path, format_: PackageFormat, keys: KeyCache, *, level: int | None = None
) -> Ident:
    """Convert a package to another format, and sign it with its origin's latest key.

    Raise the same errors as `verify`. Also raise UsageError if the package already has this format,
    or if the conversion would invalidate its Python bytecode.
    """
    if not out.parent.is_dir():
        raise NotFoundError(str(out.parent), "is not a directory", next=f"mkdir -p {out.parent}")
    with open_regular(artifact) as stream:
        verified = verify(stream, keys.public, thing=str(artifact))
        is_stead_format = verified.header.format == BLOCK_FORMAT
        if is_stead_format == (format_ is PackageFormat.STEAD):
            raise UsageError(
                str(artifact), f"is already in the {format_} format", reason="same_format"
            )
        metadata = parse(read_metafiles(stream, thing=str(artifact), index=verified.index))
        # Without this check, a package signed by another origin could be passed off as ours and
        # receive our signature.
        authorise_key(verified.header.key, metadata.ident)
        key = keys.latest_secret(metadata.ident.origin)
        with TemporaryDirectory(dir=out.parent, prefix=".convert-") as work_dir:
            tree = Path(work_dir, "tree")
            root = metadata.build_root or str(DEFAULT_ROOT)
            tree.mkdir()
            stream.seek(verified.header.payload_offset)
            unpack(stream, verified, tree, metadata.ident, root=Root(Path(root)))
            mtime = int((tree / "IDENT").stat().st_mtime)
            _check_bytecode(tree, mtime, str(artifact))
            write_package(
                tree, metadata.ident, out, key, format_, mtime=mtime, level=level, root=root
            )
    return metadata.ident


def _check_bytecode(tree: Path, mtime: int, subject: str) -> None:
    """Raise UsageError if the new modification time would invalidate Python bytecode.

    Python would then recompile the sources on every start, or overwrite the bytecode files.
    """
    with translate_os_errors(tree):
        entries = (entry for _, entry in walk(tree))
        # A bytecode file stores only the low 32 bits of its source's modification time.
        outdated = [
            path
            for path, time in find_timestamped_bytecode(entries)
            if path.parent.name == "__pycache__" and time != mtime & 0xFFFFFFFF
        ]
    if outdated:
        cause = (
            "contains Python bytecode that depends on file modification times, which the "
            f"conversion does not preserve: {outdated[0].relative_to(tree)}"
        )
        raise UsageError(
            subject,
            cause,
            next=(
                "keep this format, or rebuild the package: stead pkg build removes timestamp-based "
                "bytecode"
            ),
        )
