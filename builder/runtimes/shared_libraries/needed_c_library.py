"""Determine the glibc and libstdc++ versions that a package's programs require."""

from __future__ import annotations

import struct
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

from hart.installed.c_library import CXX_LIBRARY, OLDEST_GLIBC, parse_required_glibc, parse_version
from steadlib.linux.elf import Content, read_version_needs

SYMBOL_VERSION_PREFIXES: Final = (b"GLIBC_2.", b"GLIBCXX_3.4.")
ELF_MACHINE_OFFSET: Final = 18  # The position of `e_machine` in the ELF header.


def find_minimum_glibc(symbol_versions: Iterable[str], manifests: Iterable[str]) -> str:
    """Return the highest required glibc version, or an empty string if none is required.

    `symbol_versions` lists the versions that the package's own programs need, such as GLIBC_2.34.
    `manifests` holds the MANIFEST texts of its dependencies.
    """
    own_versions = _select_versions(symbol_versions, "GLIBC_")
    return max(
        [*own_versions, *filter(None, map(parse_required_glibc, manifests))],
        key=parse_version,
        default="",
    )


def find_minimum_glibcxx(symbol_versions: Iterable[str], package_dirs: Iterable[Path]) -> str:
    """Return the highest GLIBCXX version that the host's libstdc++ must have, or "".

    `package_dirs` holds the package's tree and its dependencies, which may bring their own library.
    Dependencies can be huge, so only their top-level library directories are searched.
    """
    version = max(_select_versions(symbol_versions, "GLIBCXX_"), key=parse_version, default="")
    tree, *dependencies = package_dirs
    searches = [path.glob(f"lib*/{CXX_LIBRARY}*") for path in dependencies]
    if version and any(map(any, [*searches, tree.rglob(f"{CXX_LIBRARY}*")])):
        return ""
    return version


def select_solved_versions(symbol_versions: Iterable[str]) -> set[str]:
    """Return the versions that a conda-forge environment can need from a host.

    Its solve rules out any others, which belong to files that never run, such as Go's test data.
    """
    return {
        f"GLIBC_{version}"
        for version in _select_versions(symbol_versions, "GLIBC_")
        if parse_version(version) <= parse_version(OLDEST_GLIBC)
    }


def _select_versions(symbol_versions: Iterable[str], prefix: str) -> list[str]:
    return sorted(name.removeprefix(prefix) for name in symbol_versions if name.startswith(prefix))


def read_symbol_versions(program: Content, machine: int) -> set[str]:
    """Return the glibc and libstdc++ versions that an executable or shared library requires.

    Return an empty set if the file is for another architecture.
    """
    versions = set()
    # The file is corrupt or only starts like an ELF file.
    with suppress(struct.error, ValueError, IndexError, OverflowError):
        if struct.unpack_from("<H", program, ELF_MACHINE_OFFSET)[0] == machine:
            for requirement in read_version_needs(program):
                if requirement.name.startswith(SYMBOL_VERSION_PREFIXES):
                    versions.add(requirement.name.decode())
    return versions
