"""Apply layers to a file tree in memory, following "Applying Changesets" of the OCI image format.

Symbolic links are resolved as they are inside a container, so no path can leave the root.
"""

from __future__ import annotations

import posixpath
import tarfile
from collections.abc import Iterator
from typing import Final

from msgspec import Struct

from steadlib.errors import FormatError, LimitError, TrustError

WHITEOUT: Final = ".wh."
OPAQUE: Final = ".wh..wh..opq"
LINKS_MAX: Final = 40  # Linux follows no more symbolic links in one path.
DEPTH_MAX: Final = 256  # The tree is walked recursively.
MEMBERS_MAX: Final = 2_000_000  # Each takes about 500 bytes of memory.


class Inode(Struct, frozen=True, gc=False):
    """The attributes that hard links share. `offset` locates the content in its layer."""

    type: bytes = tarfile.DIRTYPE
    mode: int = 0o755
    uid: int = 0
    gid: int = 0
    mtime: int = 0
    link: str = ""
    size: int = 0
    layer: int = 0
    offset: int = 0


class Node(Struct):
    """A name in the tree. `layer` is the last layer that wrote to or below it."""

    inode: Inode
    layer: int
    children: dict[str, Node] | None = None


class Tree:
    """The files of an image after the members that have been applied so far."""

    def __init__(self) -> None:
        self._root = Node(Inode(), 0, {})
        self._count = 0

    def apply(self, member: tarfile.TarInfo, layer: int) -> None:
        self._count += 1
        if self._count > MEMBERS_MAX:
            raise LimitError("the image", f"has more than {MEMBERS_MAX} files")
        parent, _, name = _normalize(member.name).rpartition("/")
        if name == ".":
            return
        if name.startswith(WHITEOUT):
            directory = self.find(parent)
            if directory and directory.children:
                names = list(directory.children) if name == OPAQUE else [name[len(WHITEOUT) :]]
                _remove_lower(directory.children, names, layer)
            return
        inode = self._find_link_target(member) if member.islnk() else _make_inode(member, layer)
        siblings = self._make_directory(parent, layer)
        children = None
        if member.isdir():
            children = (siblings[name].children if name in siblings else None) or {}
        siblings[name] = Node(inode, layer, children)

    def resolve(self, path: str) -> str:
        """Return the absolute path without symbolic links. It need not exist."""
        return "/" + "/".join(name for name, _ in self._follow(path))

    def find(self, path: str) -> Node | None:
        trail = self._follow(path)
        return trail[-1][1] if trail else self._root

    def walk(self) -> Iterator[tuple[str, Inode]]:
        """Yield the relative paths in sorted order, with parents before their children."""
        return _walk(self._root, "")

    def _follow(self, path: str) -> list[tuple[str, Node | None]]:
        trail: list[tuple[str, Node | None]] = []
        pending = path.split("/")[::-1]
        links = 0
        while pending:
            name = pending.pop()
            if name == "..":
                del trail[-1:]
            elif name not in ("", "."):
                parent = trail[-1][1] if trail else self._root
                node = parent.children.get(name) if parent and parent.children else None
                if node is None or node.inode.type != tarfile.SYMTYPE:
                    trail.append((name, node))
                    continue
                links += 1
                if links > LINKS_MAX:
                    raise FormatError(f"{path!r} in the image", "is a loop of symbolic links")
                if node.inode.link.startswith("/"):
                    trail.clear()
                pending += node.inode.link.split("/")[::-1]
        if len(trail) > DEPTH_MAX:
            raise LimitError(f"{path[:80]!r} in the image", f"is more than {DEPTH_MAX} levels deep")
        return trail

    def _make_directory(self, path: str, layer: int) -> dict[str, Node]:
        children = self._root.children
        assert children is not None
        for name, existing in self._follow(path):
            node = existing or children.setdefault(name, Node(Inode(layer=layer), layer, {}))
            if node.children is None:
                raise FormatError(f"{path!r} in the image", "has members, but is not a directory")
            node.layer = layer
            children = node.children
        return children

    def _find_link_target(self, member: tarfile.TarInfo) -> Inode:
        parent, _, name = _normalize(member.linkname).rpartition("/")
        directory = self.find(parent)
        target = (directory.children or {}).get(name) if directory else None
        if target is None or target.children is not None:
            raise FormatError(
                f"{member.name!r} in the image",
                f"is a hard link to {member.linkname!r}, which is not a file in the image",
            )
        return target.inode


def _normalize(name: str) -> str:
    path = posixpath.normpath(name.lstrip("/"))
    if path == ".." or path.startswith("../") or "\0" in path:
        raise TrustError(
            f"{name!r} in a layer", "points outside the image's root", next="use another image"
        )
    return path


def _make_inode(member: tarfile.TarInfo, layer: int) -> Inode:
    if member.issparse() or member.size < 0 or member.type not in tarfile.SUPPORTED_TYPES:
        raise FormatError(f"{member.name!r} in the image", "is sparse or has an unknown file type")
    if member.issym() and (not member.linkname or "\0" in member.linkname):
        raise FormatError(f"{member.name!r} in the image", "is a link without a valid target")
    return Inode(
        type=tarfile.REGTYPE if member.isreg() else member.type,
        mode=member.mode & 0o7777,
        uid=member.uid,
        gid=member.gid,
        mtime=max(0, int(member.mtime)),
        link=member.linkname if member.issym() else "",
        size=member.size if member.isreg() else 0,
        layer=layer,
        offset=member.offset_data,
    )


def _remove_lower(children: dict[str, Node], names: list[str], layer: int) -> None:
    """Apply a whiteout, which never hides the files of its own layer."""
    for name in names:
        node = children.get(name)
        if node and node.layer < layer:
            del children[name]
        elif node and node.children:
            _remove_lower(node.children, list(node.children), layer)


def _walk(directory: Node, prefix: str) -> Iterator[tuple[str, Inode]]:
    for name, node in sorted((directory.children or {}).items()):
        yield prefix + name, node.inode
        if node.children:
            yield from _walk(node, f"{prefix}{name}/")
