"""Find the ELF executables and shared libraries in a directory tree."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from mmap import ACCESS_READ, mmap
from pathlib import Path
from typing import Final

from hart.target import Target
from steadlib.files import translate_os_errors, walk
from steadlib.linux.elf import ELF64_PREFIX

# The ELF machine number of each target.
MACHINES: Final = {Target.X86_64_LINUX: 62, Target.AARCH64_LINUX: 183}


def iter_elf_files(tree: Path) -> Iterator[tuple[str, bytes]]:
    """Yield the relative path and the contents of each ELF file in a tree."""
    with translate_os_errors(tree):
        for path, entry in walk(tree):
            if (
                entry.is_file(follow_symlinks=False)
                and may_be_elf_file(path, entry)
                and (data := read_elf_file(entry.path))
            ):
                yield path, data


def may_be_elf_file(path: str, entry: os.DirEntry[str] | Path) -> bool:
    """Return whether a file's name or mode suggests an executable or a shared library.

    Most files are neither, and this check is faster than opening them.
    """
    return ".so" in path or path.endswith(".node") or entry.stat().st_mode & 0o111 != 0


@contextmanager
def map_elf_file(path: str) -> Iterator[bytes | mmap]:
    """Map an ELF file into memory. Yield empty bytes for any other or unreadable path."""
    data: bytes | mmap = b""
    with ExitStack() as stack:
        if os.path.isfile(path):  # noqa: PTH113  pathlib raises if access is denied
            with suppress(OSError), open(path, "rb", buffering=0) as stream:
                if stream.read(len(ELF64_PREFIX)) == ELF64_PREFIX:
                    data = stack.enter_context(mmap(stream.fileno(), 0, access=ACCESS_READ))
        yield data


def read_elf_file(path: str) -> bytes:
    """Return the contents of an ELF file, or empty bytes for any other file."""
    with open(path, "rb") as stream:
        return (
            ELF64_PREFIX + stream.read() if stream.read(len(ELF64_PREFIX)) == ELF64_PREFIX else b""
        )
