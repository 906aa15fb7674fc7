"""Provide the pinned Python interpreter, Go compiler and restic that tools.toml lists."""

from __future__ import annotations

import json
import os
import re
import shutil
import struct
import sys
import tomllib
import zipfile
from pathlib import Path
from typing import Final

from builder.conda.core.environment import MACHINES
from builder.conda.download import download_package, extract_package
from builder.runtimes.packaged_python.c_library import iter_binaries
from builder.runtimes.packaged_python.copy_interpreter import select_excluded, write_sitecustomize
from builder.source.scheme import FetchContext
from hart.target import Target
from steadlib.errors import UsageError
from steadlib.files import make_dirs, write_atomic
from steadlib.linux.elf import parse_binary

PINS_FILE: Final = Path(__file__).with_name("tools.toml")
# The versions to choose from if a machine has no pin. The `go` command needs no other package.
UNPINNED_SPECS: Final = {"go": "go >=1.26,<1.28.0a0", "restic": "restic >=0.17.1,<1"}
SHF_ALLOC: Final = 2  # The flag of the ELF sections that are loaded into memory.

# Packages contain the path at which they were built. That path is replaced with one that only root
# can write to on any host, because OpenSSL reads its configuration and its modules from there.
PREFIX: Final = "/usr"
CERTIFICATES_FILE: Final = "/etc/ssl/certs/ca-certificates.crt"
SPECIAL_PATHS: Final = {"/ssl/cert.pem": CERTIFICATES_FILE, "/ssl/certs": "/etc/ssl/certs"}


def read_pins(tool: str, target: Target) -> dict[str, str]:
    """Return the checksums of a tool's packages by name, or {} if the target has none."""
    return dict(tomllib.loads(PINS_FILE.read_text("utf-8"))[tool].get(target, {}))


def find_machine() -> Target:
    """Return the platform whose programs this process can run, or raise UsageError."""
    import rattler  # It is slow to import.

    subdir = str(rattler.Subdir.current())
    lacks_glibc = sys.platform == "linux" and "CS_GNU_LIBC_VERSION" not in os.confstr_names
    for machine, name in MACHINES.items():
        if name == subdir and not lacks_glibc:
            return machine
    raise UsageError(
        "the host bundle",
        "can be built only on macOS or on Linux with the GNU C library, on x86-64 or arm64",
        next="run `make release` on such a machine, and install the result with its install.sh",
    )


def choose_packages(tool: str, target: Target, download_dir: Path) -> dict[str, str]:
    """Return a tool's pins. If it has none, lock its newest package in `download_dir`."""
    if pins := read_pins(tool, target):
        return pins
    lock_file = download_dir / f"{tool}-{target}.json"
    if not lock_file.exists():
        from builder.conda.solve import find_newest  # py-rattler is slow to import.

        make_dirs(download_dir)
        context = FetchContext(plan_dir=download_dir, cache=download_dir, environ=os.environ)
        package = find_newest(UNPINNED_SPECS[tool], MACHINES[target], context)
        write_atomic(lock_file, json.dumps({package.file: package.sha256}).encode())
    return dict(json.loads(lock_file.read_bytes()))


def provide_tool(tool: str, target: Target, parent_dir: Path, download_dir: Path) -> Path:
    """Return the directory that contains a tool, downloading the tool if necessary."""
    directory = parent_dir / f"{tool}-{target}"
    if not directory.is_dir():
        partial_dir = directory.with_suffix(".partial")
        shutil.rmtree(partial_dir, ignore_errors=True)
        partial_dir.mkdir(parents=True)
        for name, sha256 in choose_packages(tool, target, download_dir).items():
            package = download_package(name, sha256, download_dir, os.environ)
            unpack_conda_package(package, name, partial_dir)
        if tool == "python":
            _complete_python(partial_dir)
        os.sync()  # After a power cut, the final name must not refer to incomplete files.
        partial_dir.rename(directory)
    return directory


def find_standard_library(python_dir: Path) -> Path:
    return python_dir / "lib" / (python_dir / "bin/python3").resolve().name


def _complete_python(python_dir: Path) -> None:
    """Install the interpreter's own pip, and let it find CA certificates and time zones."""
    stdlib_dir = find_standard_library(python_dir)
    (wheel,) = stdlib_dir.glob("ensurepip/_bundled/pip-*.whl")
    with zipfile.ZipFile(wheel) as archive:
        archive.extractall(stdlib_dir / "site-packages")
    (python_dir / "bin/pip3").write_text('#!/bin/sh\nexec "${0%/*}/python3" -I -m pip "$@"\n')
    (python_dir / "bin/pip3").chmod(0o755)
    write_sitecustomize(stdlib_dir, (CERTIFICATES_FILE,), ["/usr/share/zoneinfo"])


def copy_runtime(python_dir: Path, destination: Path) -> None:
    """Copy the parts of an interpreter that hosts need, without running it."""
    stdlib_dir = find_standard_library(python_dir)
    shutil.copytree(stdlib_dir, destination / "lib" / stdlib_dir.name, ignore=select_excluded)
    shutil.rmtree(destination / "lib" / stdlib_dir.name / "profiling/sampling")  # It has 1 MiB.
    for name in ("share/licenses", "share/zoneinfo"):
        shutil.copytree(python_dir / name, destination / name)
    (destination / "bin").mkdir()
    shutil.copy(python_dir / "bin" / stdlib_dir.name, destination / "bin")
    (destination / "bin/python3").symlink_to(stdlib_dir.name)
    # Libraries are appended to the list during iteration, because they can need other libraries.
    binaries = [path for path, _ in iter_binaries(destination)]
    for path in binaries:
        data = path.read_bytes()
        path.write_bytes(strip_binary(data))
        binary = parse_binary(data)
        for name in binary.needed if binary else ():
            library = destination / "lib" / name
            if (python_dir / "lib" / name).exists() and not library.exists():
                shutil.copy(python_dir / "lib" / name, library)
                binaries.append(library)


def strip_binary(data: bytes) -> bytes:
    """Remove the debug information from a 64-bit ELF file of any architecture.

    The result has the file's segments, the names of the sections and the section headers. The
    headers of the removed sections become null entries, so that all section numbers stay valid.
    """
    segments_at, sections_at = struct.unpack_from("<QQ", data, 32)
    segment_size, segment_count, section_size, section_count, names_index = struct.unpack_from(
        "<5H", data, 54
    )
    segment_ends = (
        sum(struct.unpack_from("<8xQ16xQ", data, segments_at + index * segment_size))
        for index in range(segment_count)
    )
    stripped = bytearray(data[: max(segment_ends)])
    headers = bytearray()
    for index in range(section_count):
        start = sections_at + index * section_size
        header = bytearray(data[start : start + section_size])
        flags, offset, size = struct.unpack_from("<8xQ8xQQ", header)
        if index == names_index:
            struct.pack_into("<Q", header, 24, len(stripped))
            stripped += data[offset : offset + size]
        elif not flags & SHF_ALLOC:
            header = bytearray(section_size)
        headers += header
    stripped += bytes(-len(stripped) % 8)
    struct.pack_into("<Q", stripped, 40, len(stripped))
    return bytes(stripped + headers)


def unpack_conda_package(package: Path, name: str, destination: Path) -> None:
    """Add a package's files to a directory, with its licenses in share/licenses."""
    extract_package(package, name, destination)
    for record in json.loads((destination / "info/paths.json").read_bytes())["paths"]:
        if placeholder := record.get("prefix_placeholder"):
            path = destination / record["_path"]
            is_binary = record["file_mode"] == "binary"
            if is_binary and name.startswith("osx-"):
                continue  # macOS kills a program that has changed since it was signed.
            path.write_bytes(replace_prefix(path.read_bytes(), placeholder, is_binary=is_binary))
    if (licenses := destination / "info/licenses").is_dir():
        os.renames(licenses, destination / "share/licenses" / Path(name).name.rsplit("-", 2)[0])


def replace_prefix(data: bytes, placeholder: str, *, is_binary: bool) -> bytes:
    """Replace a package's build path. In a binary, each C string keeps its place and its size."""

    def replace(text: bytes) -> bytes:
        for suffix, path in (*SPECIAL_PATHS.items(), ("", PREFIX)):
            text = text.replace(f"{placeholder}{suffix}".encode(), path.encode())
        return text

    if not is_binary:
        return replace(data)
    c_string = re.escape(placeholder.encode()) + rb"[^\0]*"
    return re.sub(c_string, lambda match: replace(match[0]).ljust(len(match[0]), b"\0"), data)
