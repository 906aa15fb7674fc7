"""Read the architecture, required libraries and symbol versions of ELF files.

Except for `read_machine`, these functions support only 64-bit little-endian files, which all of
Stead's targets use.

The offsets and `struct` formats follow the structures in elf(5), whose names the comments give.

Import only the standard library here. Stead's own plan runs this module beside libraries that may
be compiled for another architecture.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from dataclasses import dataclass
from mmap import mmap
from struct import iter_unpack, unpack_from
from typing import Final

# The number of bytes read for a name. The C library's names are much shorter.
NAME_MAX: Final = 256
Content = bytes | memoryview | mmap
MAGIC: Final = b"\x7fELF"
ELF64_PREFIX: Final = MAGIC + b"\2\1"  # 64-bit, little-endian.
MACHINE_END: Final = 20  # The offset at which the `e_machine` field ends.
# The section types of the dynamic symbols, the required versions and the symbols' version indexes.
SHT_DYNSYM = 11
SHT_GNU_VERNEED = 0x6FFFFFFE
SHT_GNU_VERSYM = 0x6FFFFFFF
PT_LOAD, PT_DYNAMIC, PT_INTERP = 1, 2, 3  # Segment types.
# Tags in the dynamic section.
DT_NEEDED, DT_STRTAB, DT_SONAME, DT_RPATH, DT_RUNPATH = 1, 5, 14, 15, 29
DYNAMIC_ENTRY_SIZE: Final = 16  # The size of an Elf64_Dyn.
SYMBOL_SIZE: Final = 24  # The size of an Elf64_Sym.
VERSION_INDEX_MASK: Final = 0x7FFF  # The remaining bit marks a symbol as hidden.


@dataclass(frozen=True, slots=True, kw_only=True)
class Binary:
    """The dynamic linking information of an ELF file.

    `machine` is the architecture number, and `needed` lists the required libraries. `search_dirs`
    lists the directories that are searched first, in which `$ORIGIN` stands for the file's own
    directory. They come from the RUNPATH if the file has one, and otherwise from the RPATH.
    `interpreter` is the path of a program's dynamic loader.
    """

    machine: int
    needed: tuple[str, ...]
    search_dirs: tuple[str, ...]
    has_runpath: bool = False
    soname: str = ""
    interpreter: str = ""


def read_machine(data: bytes) -> int:
    """Return the architecture (`e_machine`) from the first MACHINE_END bytes of an ELF file."""
    byte_order: Final = "big" if data[5] == 2 else "little"  # EI_DATA is 2 for big-endian files.
    return int.from_bytes(data[18:MACHINE_END], byte_order)


def parse_binary(data: bytes | mmap) -> Binary | None:
    """Parse an ELF file, or return None if it is corrupt or not dynamically linked."""
    if data[: len(ELF64_PREFIX)] != ELF64_PREFIX:
        return None
    try:
        return read_dynamic(data)
    except struct.error, ValueError, OverflowError:
        return None


def read_dynamic(data: bytes | mmap) -> Binary | None:
    """Parse the dynamic segment, or return None if the file has none."""
    (table_offset,) = unpack_from("<Q", data, 32)  # e_phoff
    entry_size, entry_count = unpack_from("<HH", data, 54)  # e_phentsize, e_phnum
    # Each Elf64_Phdr starts with the type, flags, offset, virtual and physical address, and size.
    segments = [
        unpack_from("<IIQQQQ", data, table_offset + entry_size * index)
        for index in range(entry_count)
    ]
    dynamic = next(
        ((offset, length) for kind, _, offset, _, _, length in segments if kind == PT_DYNAMIC), None
    )
    if dynamic is None:
        return None
    dynamic_offset, dynamic_length = dynamic
    entries = list(read_dynamic_entries(data, dynamic_offset, dynamic_length))
    address = next((value for tag, value in entries if tag == DT_STRTAB), 0)
    # Convert the string table's virtual address to a file offset.
    string_table = 0
    for kind, _, offset, segment_address, _, length in segments:
        if kind == PT_LOAD and segment_address <= address < segment_address + length:
            string_table = offset + address - segment_address
            break

    def read_text(position: int) -> str:
        if (end := data.find(b"\0", position)) < 0:
            raise ValueError("the string has no end")
        return data[position:end].decode("utf-8", "replace")

    def read_strings(wanted_tag: int) -> tuple[str, ...]:
        return tuple(read_text(string_table + value) for tag, value in entries if tag == wanted_tag)

    runpath = read_strings(DT_RUNPATH)
    search_path = ":".join(runpath or read_strings(DT_RPATH))
    interpreters = (
        read_text(offset) for kind, _, offset, _, _, size in segments if kind == PT_INTERP and size
    )
    return Binary(
        machine=read_machine(data[:MACHINE_END]),
        needed=read_strings(DT_NEEDED),
        search_dirs=tuple(filter(None, search_path.split(":"))),
        has_runpath=bool(runpath),
        soname="".join(read_strings(DT_SONAME)),
        interpreter=next(interpreters, ""),
    )


def read_dynamic_entries(data: Content, offset: int, length: int) -> Iterator[tuple[int, int]]:
    """Yield the tag and value of each entry in the dynamic section."""
    for position in range(offset, offset + length, DYNAMIC_ENTRY_SIZE):
        tag, value = unpack_from("<QQ", data, position)
        if tag == 0:  # DT_NULL ends the section.
            return
        yield tag, value


@dataclass(frozen=True, slots=True)
class VersionRequirement:
    """A required symbol version of a library.

    `file_offset` is the file offset of the entry, and `version_index` is the version index by which
    symbols refer to it.
    """

    file_offset: int
    name: bytes
    version_index: int


def read_sections(data: Content) -> dict[int, tuple[int, int, int]]:
    """Return each symbol section's offset, size and string table offset, by type."""
    if data[: len(ELF64_PREFIX)] != ELF64_PREFIX:
        return {}
    (table_offset,) = unpack_from("<Q", data, 40)  # e_shoff
    entry_size, entry_count = unpack_from("<HH", data, 58)  # e_shentsize, e_shnum
    # Each Elf64_Shdr starts with the name, type, flags, address, offset, size, link and info. The
    # link is the index of the section's string table.
    headers = [
        unpack_from("<IIQQQQII", data, table_offset + entry_size * index)
        for index in range(entry_count)
    ]
    offset_field = 4
    return {
        kind: (offset, length, headers[link][offset_field])
        for _, kind, _, _, offset, length, link, _ in headers
        if kind in (SHT_DYNSYM, SHT_GNU_VERNEED, SHT_GNU_VERSYM)
    }


def read_string(data: Content, offset: int) -> bytes:
    return bytes(data[offset : offset + NAME_MAX]).partition(b"\0")[0]


def read_version_needs(data: Content) -> Iterator[VersionRequirement]:
    """Yield the symbol versions that a program or library requires."""
    if SHT_GNU_VERNEED not in (by_type := read_sections(data)):
        return
    library_offset, _, string_table = by_type[SHT_GNU_VERNEED]
    # The section is a linked list of libraries (Elf64_Verneed), each of which has a linked list of
    # versions (Elf64_Vernaux). The links are relative offsets.
    while True:
        _, version_count, _, first_version_link, next_library_link = unpack_from(
            "<HHIII", data, library_offset
        )
        version_offset = library_offset + first_version_link
        for _ in range(version_count):
            _, _, index, name_offset, next_version_link = unpack_from(
                "<IHHII", data, version_offset
            )
            name = read_string(data, string_table + name_offset)
            yield VersionRequirement(version_offset, name, index)
            version_offset += next_version_link
        if not next_library_link:
            return
        library_offset += next_library_link


def find_versioned_symbols(data: bytes, version_index: int) -> set[bytes]:
    """Return the names of the symbols that have the given version index."""
    by_type = read_sections(data)
    symbols, _, string_table = by_type[SHT_DYNSYM]
    versions_offset, size, _ = by_type[SHT_GNU_VERSYM]
    # This table has one version index per symbol.
    versions = iter_unpack("<H", data[versions_offset : versions_offset + size])
    symbol_names: set[bytes] = set()
    for index, (version,) in enumerate(versions):
        if version & VERSION_INDEX_MASK == version_index:
            (name_offset,) = unpack_from("<I", data, symbols + SYMBOL_SIZE * index)  # st_name
            symbol_names.add(read_string(data, string_table + name_offset))
    return symbol_names
