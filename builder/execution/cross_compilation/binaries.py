"""Find binaries in a package that were built for the wrong architecture.

These appear when a tool ignores the build target while compiling or downloading files.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

from hart.target import Target
from steadlib.files import translate_os_errors, walk
from steadlib.linux.elf import MACHINE_END, MAGIC, read_machine
from steadlib.listing import summarize_names

ELF_MACHINES: Final = {3: "x86", 40: "arm", 62: "x86_64", 183: "aarch64", 243: "riscv"}
ARCHITECTURE_NAME: Final = re.compile(r"x86[_-]64|x64|amd64|aarch64|arm64")
LISTED_FILES_MAX: Final = 5


def read_architecture(header: bytes) -> str | None:
    """Return the architecture in an ELF header, or None if the file is not ELF."""
    if len(header) < MACHINE_END or not header.startswith(MAGIC):
        return None
    number = read_machine(header)
    return ELF_MACHINES.get(number, f"machine {number}")


def find_foreign_paths(architectures: dict[str, str], target: Target) -> list[str]:
    """Return the paths of the binaries that do not match the target architecture.

    Some packages ship one binary per architecture, with the architecture's name in the path. These
    variants are not reported if one of them matches the target.
    """
    target_arch = target.partition("-")[0]
    native_patterns = {
        ARCHITECTURE_NAME.sub("*", path)
        for path, machine in architectures.items()
        if machine == target_arch
    }
    return sorted(
        path
        for path, machine in architectures.items()
        if machine != target_arch and ARCHITECTURE_NAME.sub("*", path) not in native_patterns
    )


def describe_foreign_binaries(tree: Path, target: Target) -> str:
    """Return a message listing wrong-architecture binaries, or "" if there are none."""
    architectures: dict[str, str] = {}
    with translate_os_errors(tree):
        for path, entry in walk(tree):
            if entry.is_file(follow_symlinks=False):
                with Path(entry.path).open("rb") as stream:
                    if machine := read_architecture(stream.read(MACHINE_END)):
                        architectures[str(path)] = machine
    foreign_paths = find_foreign_paths(architectures, target)
    if not foreign_paths:
        return ""
    listing = summarize_names(
        [f"{path} ({architectures[path]})" for path in foreign_paths], limit=LISTED_FILES_MAX
    )
    return (
        f"the package targets {target}, but these files were built for another architecture: "
        f"{listing}; build it on a {target} host, or fix the build step"
    )
