"""Resolve shared libraries by the rules of ld.so(8), without running any program.

All paths are those of the installed package. The loader's order is changed in one way: packaged
files come before those of the build machine, which other hosts lack.
"""

from __future__ import annotations

import posixpath
import re
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple, Protocol

from builder.runtimes.shared_libraries.base_system import BASE_LIBRARIES
from steadlib.linux.elf import Binary

ORIGIN: Final = re.compile(r"\$ORIGIN\b|\$\{ORIGIN\}")
# The C libraries of musl, Android and the BSDs.
FOREIGN_LIBRARY: Final = re.compile(r"ld-musl.*|libc\.musl.*|liblog\.so|ld64.*|libc\.so(?!\.6$).*")


class FileSystem(Protocol):
    """The files that the loader can see."""

    def resolve(self, path: str) -> str:
        """Return a path without symlinks."""

    def read_binary(self, path: str) -> Binary | None:
        """Return a dynamically linked file for the target, or None for any other path."""

    def is_packaged(self, path: str) -> bool:
        """Return whether a path resolves into the package or a runtime dependency."""

    def list_system_paths(self, name: str) -> Sequence[str]:
        """Return the paths at which the build machine's loader looks for a library by default."""


class Link(NamedTuple):
    """A library that the file `dependent` needs. `path` is empty if it was not found."""

    dependent: str
    name: str
    path: str


def is_foreign(binary: Binary) -> bool:
    """Return whether a file needs a C library other than glibc."""
    return any(map(FOREIGN_LIBRARY.fullmatch, binary.needed))


def expand_search_dirs(path: str, binary: Binary) -> list[str]:
    return [_expand_origin(directory, path) for directory in binary.search_dirs]


def _expand_origin(text: str, path: str) -> str:
    return ORIGIN.sub(lambda _: posixpath.dirname(path), text)


def load(start: str, files: FileSystem, library_path: Sequence[str] = ()) -> Iterator[Link]:
    """Yield the libraries outside the base system that a file needs, directly or indirectly.

    `library_path` holds the directories of LD_LIBRARY_PATH.
    """
    loaded: dict[str, str] = {}
    queue = deque([(files.resolve(start), list[str]())])
    while queue:
        path, rpath = queue.popleft()
        if (binary := files.read_binary(path)) is None:
            continue
        loaded.setdefault(binary.soname, path)
        # An RPATH also serves indirect dependencies. A RUNPATH does not, and disables all RPATHs.
        if binary.has_runpath:
            directories = [*library_path, *expand_search_dirs(path, binary)]
        else:
            rpath = list(dict.fromkeys([*expand_search_dirs(path, binary), *rpath]))
            directories = [*rpath, *library_path]
        for name in binary.needed:
            if name in BASE_LIBRARIES:
                continue
            if not loaded.get(name):
                loaded[name] = _search(_expand_origin(name, path), directories, files)
                if loaded[name]:
                    queue.append((loaded[name], rpath))
            yield Link(files.resolve(path), name, loaded[name])


def _search(name: str, directories: Sequence[str], files: FileSystem) -> str:
    candidates = [name] if "/" in name else [f"{directory}/{name}" for directory in directories]
    host_path = ""
    for path in candidates:
        if path.startswith("/") and files.read_binary(path):
            if files.is_packaged(path):
                return f"{files.resolve(posixpath.dirname(path))}/{posixpath.basename(path)}"
            host_path = host_path or path
    if host_path or "/" in name:
        return host_path
    return next(filter(files.read_binary, files.list_system_paths(name)), "")


def find_unpackaged(
    binaries: Mapping[str, Binary], files: FileSystem, library_path: Sequence[str]
) -> dict[str, list[Link]]:
    """Map each program and plugin to the libraries that no package supplies to it.

    A library that another file links to is examined only as a part of that file, because it may
    rely on that file's RPATH.
    """
    needed = {name for binary in binaries.values() for name in binary.needed}

    def is_linked(path: str) -> bool:
        return binaries[path].soname in needed or posixpath.basename(path) in needed

    reached: set[str] = set()
    unpackaged = {}
    for path in sorted(binaries, key=is_linked):
        if path not in reached and not is_foreign(binaries[path]):
            links = list(load(path, files, library_path))
            reached.update(files.resolve(link.path) for link in links if link.path)
            unpackaged[path] = [link for link in links if not files.is_packaged(link.path)]
    return unpackaged
