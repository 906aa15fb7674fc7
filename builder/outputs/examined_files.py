"""Examine the files of a package during packing, so that each is read only once.

For each file, this module computes the checksum, searches for embedded build paths and determines
the required C library versions. Files that the packer did not pass in are read afterwards, also
only once.

If an executable spans several blocks, the few pages with its ELF tables are read a second time,
because their location is recorded only at the end of the file.
"""

from __future__ import annotations

import ctypes
import mmap
import os
from collections.abc import Collection, Iterator, Sequence
from functools import partial
from hashlib import blake2b
from itertools import takewhile
from pathlib import Path
from typing import Final

from msgspec import Struct

from builder.runtimes.shared_libraries.needed_c_library import read_symbol_versions
from builder.runtimes.shared_libraries.programs import may_be_elf_file
from hart.archive.block_writer import FileInBlock
from hart.archive.members import moved, release_prefix
from hart.archive.workers import for_each, workers
from hart.ident import Ident
from steadlib.files import translate_os_errors, walk
from steadlib.limits import COPY_CHUNK_SIZE, MIB
from steadlib.linux.elf import ELF64_PREFIX
from steadlib.linux.system_calls import LIBC

MAX_REPORTED_FILES: Final = 20  # The maximum number of files reported for each build path.
# The number of bytes that one job reads, unless a single file is larger.
JOB_BYTES: Final = 4 * MIB
_memmem = LIBC.memmem
_memmem.argtypes = (ctypes.c_void_p, ctypes.c_size_t, ctypes.c_char_p, ctypes.c_size_t)
_memmem.restype = ctypes.c_void_p


class Findings(Struct, frozen=True, kw_only=True):
    """The results of examining the files of a package.

    For each build path, `files_by_build_path` lists the first files and symlinks that contain the
    path. `libc_versions` holds the symbol versions of glibc and libstdc++ that programs need.
    """

    files_by_build_path: list[list[str]]
    libc_versions: set[str]


class ChunkedFile:
    """The accumulated state of a file that is examined in chunks."""

    def __init__(self, paths: BuildPaths) -> None:
        self.digest = blake2b(digest_size=32)
        self.path_search = PathSearch(paths)
        self.head = b""  # The first bytes, which show whether this is an ELF file.

    def add(self, data: bytes | bytearray, start: int, end: int) -> None:
        self.digest.update(memoryview(data)[start:end])
        self.path_search.add(data, start, end)
        self.head += data[start : min(end, start + len(ELF64_PREFIX) - len(self.head))]


class FileScanner:
    """A collector of results for the files in a package tree, keyed by relative path.

    `machine` is the ELF machine number of the package's target.
    """

    def __init__(self, tree: Path, ident: Ident, paths: Sequence[bytes], machine: int) -> None:
        self.digests: dict[str, str] = {}
        self._tree = tree
        self._build_paths = BuildPaths(paths)
        self._machine = machine
        # Archive members start with the release's directory, which is cut off to get the path.
        self._prefix_length = len("/".join(release_prefix(ident))) + 1
        self._path_matches: dict[str, set[int]] = {}
        self._libc_versions: dict[str, set[str]] = {}
        self._partial_file = ChunkedFile(self._build_paths)

    def examine(self, block: bytearray, files: Sequence[FileInBlock]) -> None:
        """Examine the files that are entirely contained in a block.

        Several threads call this method concurrently, each with a different block.
        """
        content = memoryview(block)
        may_contain_paths = self._build_paths.may_occur_in(block, files[0].start, files[-1].end)
        for member, start, end in files:
            name = member[self._prefix_length :]
            self.digests[name] = blake2b(content[start:end], digest_size=32).hexdigest()
            if may_contain_paths and (path_indexes := self._build_paths.find_in(block, start, end)):
                self._path_matches[name] = path_indexes
            if block.startswith(ELF64_PREFIX, start, end):
                self._libc_versions[name] = read_symbol_versions(content[start:end], self._machine)

    def examine_part(self, block: bytearray, part: FileInBlock, is_last: bool) -> bytes:
        """Examine the next part of a file that spans blocks, and return its digest so far."""
        self._partial_file.add(block, part.start, part.end)
        digest = self._partial_file.digest.digest()
        if is_last:
            self._record_file(part.name[self._prefix_length :], self._partial_file)
            self._partial_file = ChunkedFile(self._build_paths)
        return digest

    def finish(self, *, skip: Collection[str], service: str) -> Findings:
        """Examine the remaining files and the symlinks, and return the findings.

        `skip` lists top-level names to ignore. Symlinks into `service`, the package's service
        directory, are ignored because they are adjusted during installation.
        """
        with translate_os_errors(self._tree):
            unread_files, hard_links = self._walk_tree(skip, service)
            jobs = [partial(self._read_files, names) for names in _batch_files(unread_files)]
            thread_count = min(
                workers(COPY_CHUNK_SIZE), len(jobs)
            )  # Each thread buffers CHUNK bytes.
            for_each(jobs, thread_count)
            for name, first in hard_links.items():
                self._copy_results(name, first)
            programs = [
                name
                for name, versions in self._libc_versions.items()
                if versions and may_be_elf_file(name, self._tree / name)
            ]
        names = sorted(self._path_matches, key=lambda name: name.split("/"))
        return Findings(
            files_by_build_path=[
                [name for name in names if index in self._path_matches[name]][:MAX_REPORTED_FILES]
                for index in range(len(self._build_paths.paths))
            ],
            libc_versions={version for name in programs for version in self._libc_versions[name]},
        )

    def _walk_tree(
        self, skip: Collection[str], service_dir: str
    ) -> tuple[list[tuple[str, int]], dict[str, str]]:
        """Examine the symlinks, and find the files that have not been examined yet.

        Return the name and size of each file to read, and a mapping from each additional hard link
        to the first name of its file.
        """
        unread_files: list[tuple[str, int]] = []
        first_names: dict[int, str] = {}  # The first name seen for each inode.
        hard_links: dict[str, str] = {}
        for name, entry in walk(self._tree):
            if name in skip:
                continue
            if entry.is_symlink():
                target = os.readlink(entry.path)  # noqa: PTH115
                # Strip the service directory from the start of the target.
                target = moved(target, before=service_dir, after="")
                if path_indexes := self._build_paths.find_in(os.fsencode(target)):
                    self._path_matches[name] = path_indexes
            elif entry.is_file(follow_symlinks=False):
                first = first_names.setdefault(entry.inode(), name)
                if first != name and (self._tree / first).samefile(entry.path):
                    hard_links[name] = first
                elif name not in self.digests:
                    unread_files.append((name, entry.stat().st_size))
        return unread_files, hard_links

    def _read_files(self, names: Sequence[str]) -> None:
        for name in names:
            file = ChunkedFile(self._build_paths)
            with open(f"{self._tree}/{name}", "rb", buffering=0) as stream:
                while data := stream.read(COPY_CHUNK_SIZE):
                    file.add(data, 0, len(data))
            self._record_file(name, file)

    def _record_file(self, name: str, file: ChunkedFile) -> None:
        self.digests[name] = file.digest.hexdigest()
        if file.path_search.matches:
            self._path_matches[name] = file.path_search.matches
        if file.head == ELF64_PREFIX:
            with (
                (self._tree / name).open("rb", buffering=0) as stream,
                mmap.mmap(stream.fileno(), 0, access=mmap.ACCESS_READ) as data,
            ):
                self._libc_versions[name] = read_symbol_versions(data, self._machine)

    def _copy_results(self, name: str, first: str) -> None:
        self.digests[name] = self.digests[first]
        if first in self._path_matches:
            self._path_matches[name] = self._path_matches[first]
        if first in self._libc_versions:
            self._libc_versions[name] = self._libc_versions[first]


def _batch_files(files: Sequence[tuple[str, int]]) -> Iterator[list[str]]:
    """Group (name, size) pairs into batches, and yield the names for each job."""
    names: list[str] = []
    total = 0
    for name, size in files:
        names.append(name)
        total += size
        if total >= JOB_BYTES:
            yield names
            names, total = [], 0
    if names:
        yield names


# The code below searches the contents of a package for build paths. A package that contains none is
# relocatable. Compressed files are not decompressed for the search.


def contains(data: bytes | bytearray, text: bytes, start: int = 0, end: int | None = None) -> bool:
    """Return `data.find(text, start, end) >= 0`, using memmem(3) for a bytearray.

    memmem searches a block in half the time, and other threads can run during the call.
    """
    if isinstance(data, bytes):
        return data.find(text, start, end) >= 0
    part = memoryview(data)[start:end]
    # The zero-length array only supplies the address of the data, without copying it.
    return _memmem((ctypes.c_char * 0).from_buffer(part), len(part), text, len(text)) is not None


class BuildPaths:
    """The build paths to search for. Matches are reported as indexes into `paths`."""

    def __init__(self, paths: Sequence[bytes]) -> None:
        self.paths = paths
        # Almost no file contains the common prefix, so one search usually rules out all paths.
        columns = takewhile(lambda column: len(set(column)) == 1, zip(*paths, strict=False))
        self._common_prefix = bytes(column[0] for column in columns)

    def may_occur_in(self, data: bytes | bytearray, start: int = 0, end: int | None = None) -> bool:
        return contains(data, self._common_prefix, start, end)

    def find_in(self, data: bytes | bytearray, start: int = 0, end: int | None = None) -> set[int]:
        if not self.may_occur_in(data, start, end):
            return set()
        return {index for index, path in enumerate(self.paths) if contains(data, path, start, end)}


class PathSearch:
    """A search for build paths in a file that arrives in chunks. It uses constant memory."""

    def __init__(self, paths: BuildPaths) -> None:
        self.matches: set[int] = set()
        self._paths = paths
        self._longest = max(map(len, paths.paths))
        self._previous_tail = b""  # The end of the previous chunk, in which a match may start.

    def add(self, data: bytes | bytearray, start: int, end: int) -> None:
        # A path may straddle two chunks, so the bytes around the border are searched as well.
        border = self._previous_tail + data[start : min(end, start + self._longest)]
        self.matches |= self._paths.find_in(border) | self._paths.find_in(data, start, end)
        tail = self._previous_tail + data[max(start, end - self._longest) : end]
        self._previous_tail = tail[-self._longest :]
