"""Merge the layers of an image into one tar file. No member is ever extracted."""

from __future__ import annotations

import os
import tarfile
from collections.abc import Iterable, Iterator
from typing import IO, Final

from msgspec.structs import replace

from builder.image.core.tree import Inode, Tree
from hart.archive.entry_reader import BoundedInfo
from hart.image.settings import ID_COUNT
from steadlib.errors import FormatError
from steadlib.limits import MIB

NOBODY: Final = 65534
TEXT_MAX: Final = 16 * MIB  # The largest text is the list of system packages.
DEVICES: Final = (tarfile.CHRTYPE, tarfile.BLKTYPE)


class FlatImage:
    """The merged files of uncompressed layers, which must stay open."""

    def __init__(self, layers: Iterable[IO[bytes]]) -> None:
        self.tree = Tree()
        self.reowned_count = 0  # The number of written members whose owner became NOBODY.
        self._layers: list[IO[bytes]] = []
        for layer in layers:
            self.add_layer(layer, read_members(layer))

    def add_layer(self, layer: IO[bytes], members: Iterable[tarfile.TarInfo]) -> None:
        for member in members:
            self.tree.apply(member, len(self._layers))
        self._layers.append(layer)

    def read(self, inode: Inode) -> Iterator[bytes]:
        layer = self._layers[inode.layer]
        layer.seek(inode.offset)
        for start in range(0, inode.size, MIB):
            yield layer.read(min(MIB, inode.size - start))

    def read_text(self, path: str) -> str:
        """Return the text of a file, or "" if it is missing."""
        node = self.tree.find(path)
        if node is None or not 0 < node.inode.size <= TEXT_MAX:
            return ""
        return b"".join(self.read(node.inode)).decode(errors="replace")

    def write(self, sink: IO[bytes]) -> None:
        sink.writelines(self._encode())

    def _list_members(self) -> Iterator[tuple[str, Inode]]:
        """Yield the members by layer, so that a changed layer alters nothing before it.

        If a higher layer touches a directory, a second entry in that layer sets its time.
        """
        members = [entry for entry in self.tree.walk() if entry[1].type not in DEVICES]
        unwritten = {path: inode for path, inode in members if inode.type == tarfile.DIRTYPE}

        def list_parents(path: str) -> Iterator[tuple[str, Inode]]:
            parent = path.rpartition("/")[0]
            if inode := unwritten.pop(parent, None):
                yield from list_parents(parent)
                yield parent, replace(inode, mtime=0)

        members.sort(key=lambda entry: entry[1].layer)
        for path, inode in members:
            yield from list_parents(path)
            unwritten.pop(path, None)
            yield path, inode

    def _encode(self) -> Iterator[bytes]:
        first_names: dict[Inode, str] = {}
        for path, inode in self._list_members():
            header = tarfile.TarInfo(path)
            header.mode, header.mtime = inode.mode, inode.mtime
            header.uid = inode.uid if 0 <= inode.uid < ID_COUNT else NOBODY
            header.gid = inode.gid if 0 <= inode.gid < ID_COUNT else NOBODY
            if (header.uid, header.gid) != (inode.uid, inode.gid):
                self.reowned_count += 1
            if inode.type == tarfile.REGTYPE and first_names.setdefault(inode, path) != path:
                header.type, header.linkname = tarfile.LNKTYPE, first_names[inode]
            else:
                header.type, header.linkname, header.size = inode.type, inode.link, inode.size
            yield encode_header(header)
            if header.size:
                yield from self.read(inode)
                yield bytes(-header.size % tarfile.BLOCKSIZE)
        yield bytes(2 * tarfile.BLOCKSIZE)


def encode_header(member: tarfile.TarInfo) -> bytes:
    """Return a GNU tar header without owner names, several times faster than tarfile does."""
    name = member.name.encode(errors="surrogateescape") + (b"/" if member.isdir() else b"")
    if len(name) > 100 or member.linkname or max(member.size, member.mtime) >= 8**11:
        return member.tobuf(tarfile.GNU_FORMAT, "utf-8")
    numbers = (member.mode, member.uid, member.gid, member.size, int(member.mtime))
    start = name.ljust(100, b"\0") + b"%07o\0%07o\0%07o\0%011o\0%011o\0" % numbers
    end = member.type + bytes(100) + tarfile.GNU_MAGIC
    checksum = sum(start + b" " * 8 + end)
    return (start + b"%06o\0 " % checksum + end).ljust(tarfile.BLOCKSIZE, b"\0")


def read_members(layer: IO[bytes]) -> Iterator[tarfile.TarInfo]:
    """Yield the members of a layer. Like Go's reader, accept one without its final padding."""
    size = layer.seek(0, os.SEEK_END)
    layer.seek(0)
    if not size:
        return
    with tarfile.open(fileobj=layer, mode="r:", encoding="utf-8", tarinfo=BoundedInfo) as archive:
        while member := archive.next():
            archive.members.clear()  # type: ignore[attr-defined]  # The list would fill the memory.
            yield member
            if member.isreg() and member.offset_data + member.size > size:
                raise FormatError(f"{member.name!r} in the image", "is truncated")
            if archive.offset >= size:
                return
        layer.seek(archive.offset)  # tarfile takes an invalid header for the end of the archive.
        if any(layer.read(tarfile.BLOCKSIZE)):
            raise FormatError("a layer of the image", "has an invalid tar header")
