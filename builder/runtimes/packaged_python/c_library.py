"""Find, and where possible lower, the glibc version that a package's binaries require.

    python3 -m builder.runtimes.packaged_python.c_library DIRECTORY [OLDEST]

This command prints the required version, and fails if that version is newer than OLDEST.

The linker binds each glibc function to its newest symbol version on the build host. The new
versions of `hypot` and `fmod` only changed legacy error reporting, so `use_older_functions` rebinds
them to the oldest version, which every glibc still provides.
"""

from __future__ import annotations

import struct
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final

from steadlib.files import translate_os_errors, walk
from steadlib.linux.elf import (
    ELF64_PREFIX,
    SHT_DYNSYM,
    SHT_GNU_VERNEED,
    SYMBOL_SIZE,
    find_versioned_symbols,
    read_machine,
    read_sections,
    read_string,
    read_version_needs,
)

Version = tuple[int, ...]

# The oldest glibc symbol version for each ELF machine number (x86-64 and AArch64).
OLDEST_VERSIONS: Final = {62: b"GLIBC_2.2.5", 183: b"GLIBC_2.17"}
# Maps a symbol version to the functions for which the oldest version is equivalent.
COMPATIBLE_SYMBOLS: Final = {
    b"GLIBC_2.35": {b"hypot", b"hypotf"},
    b"GLIBC_2.38": {b"fmod", b"fmodf"},
}
C23_PREFIX: Final = b"__isoc23_"
C23_PARSERS: Final = {b"sscanf", b"strtol", b"strtoul"}


def use_c17_parsers(data: bytes) -> bytes:
    """Return an ELF file that calls `C23_PARSERS` as they were before glibc 2.38.

    The program must not depend on binary numbers such as 0b11, or on the conversion `%a`.
    """
    patched = bytearray(data)
    start, size, strings_offset = read_sections(data)[SHT_DYNSYM]
    for offset in range(start, start + size, SYMBOL_SIZE):
        (name_offset,) = struct.unpack_from("<I", data, offset)
        name = read_string(data, strings_offset + name_offset)
        if name.startswith(C23_PREFIX) and name.removeprefix(C23_PREFIX) in C23_PARSERS:
            struct.pack_into("<I", patched, offset, name_offset + len(C23_PREFIX))
    return lower_symbol_versions(bytes(patched), {b"GLIBC_2.38": C23_PARSERS})


def lower_symbol_versions(
    data: bytes, symbols: Mapping[bytes, set[bytes]] = COMPATIBLE_SYMBOLS
) -> bytes:
    """Return the ELF file patched to require the oldest version of `symbols`."""
    sections = read_sections(data)
    patched = bytearray(data)
    # Each `need` is a symbol version that the file requires. Symbols refer to it by its
    # `version_index`.
    for need in read_version_needs(data):
        if (
            need.name in symbols
            and find_versioned_symbols(data, need.version_index) <= symbols[need.name]
        ):
            oldest_version = OLDEST_VERSIONS[read_machine(data)]
            # The section refers to a string table, which holds the names of the versions.
            _, _, strings_offset = sections[SHT_GNU_VERNEED]
            name_offset = data.find(b"\0" + oldest_version + b"\0", strings_offset) + 1
            if name_offset:  # The offset is 0 if the file does not contain the version's name.
                # Overwrite two 4-byte fields of the Elf64_Vernaux entry at `need.file_offset`.
                vna_hash = elf_hash(oldest_version).to_bytes(4, "little")
                vna_name = (name_offset - strings_offset).to_bytes(4, "little")
                patched[need.file_offset : need.file_offset + 4] = vna_hash
                patched[need.file_offset + 8 : need.file_offset + 12] = vna_name
    return bytes(patched)


def elf_hash(name: bytes) -> int:
    """Return the System V ELF hash of a version name."""
    value = 0
    for byte in name:
        value = (value << 4) + byte
        high = value & 0xF0000000
        value = (value ^ (high >> 24)) & ~high
    return value


def iter_binaries(tree: Path) -> Iterator[tuple[Path, bytes]]:
    with translate_os_errors(tree):
        for _, entry in walk(tree):
            if entry.is_file(follow_symlinks=False):
                with Path(entry.path).open("rb") as stream:
                    if stream.read(len(ELF64_PREFIX)) == ELF64_PREFIX:
                        yield Path(entry.path), ELF64_PREFIX + stream.read()


def use_older_functions(tree: Path) -> None:
    """Patch every ELF file in a tree in place with `lower_symbol_versions`."""
    for path, data in iter_binaries(tree):
        if (patched := lower_symbol_versions(data)) != data:
            path.write_bytes(patched)


def find_required_glibc(tree: Path) -> tuple[Version, Path]:
    """Return the glibc version that a host must have, and a file that requires it."""
    newest: tuple[Version, Path] = ((2, 0), tree)
    for path, data in iter_binaries(tree):
        for need in read_version_needs(data):
            if need.name.startswith(b"GLIBC_2."):
                version = tuple(map(int, need.name.removeprefix(b"GLIBC_").split(b".")))
                newest = max(newest, (version, path))
    return newest


def main(tree: Path, oldest: str = "") -> None:
    needed, file = find_required_glibc(tree)
    version_text = ".".join(map(str, needed))
    if oldest and needed > tuple(map(int, oldest.split("."))):
        sys.exit(
            f"error: {file}: requires glibc {version_text}, but the oldest supported version is "
            f"{oldest}\n  next: build on an older system, or with another python3 on PATH (see "
            "docs/reference/installation.md)"
        )
    print(version_text)


if __name__ == "__main__":
    main(Path(sys.argv[1]), *sys.argv[2:])
