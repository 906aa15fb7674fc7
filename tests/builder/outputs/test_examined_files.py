"""Tests for scanning packaged files for checksums, build paths and required glibc versions.

Files are scanned while they are packed into blocks. The results must not depend on the block size.
"""

from __future__ import annotations

import io
import os
import struct
from pathlib import Path

import pytest

from builder.outputs.examined_files import FileScanner, Findings
from hart.archive import block_writer
from hart.archive.pack import pack_blocks
from hart.file_list import hash_file, regular_files
from steadlib.linux.elf import ELF64_PREFIX, SHT_GNU_VERNEED
from tests.support.packages.building import ident

BUILD_PATH = b"/r/pkgs/"
# Values of the ELF header's `e_machine` field.
EM_X86_64 = 62
EM_AARCH64 = 183
SHT_STRTAB = 3


def make_elf(version: bytes, machine: int = EM_X86_64) -> bytes:
    """Return an ELF file that requires one symbol version and ends with its section table."""
    # The header is followed by the version requirement at offset 64, the string table at 96, and
    # two 64-byte section headers at 128.
    head = ELF64_PREFIX.ljust(18, b"\0") + struct.pack("<H20xQ10xHH2x", machine, 128, 64, 2)
    needs = struct.pack("<HHIII", 1, 1, 0, 16, 0) + struct.pack("<IHHII", 0, 0, 2, 0, 0)
    sections = (
        struct.pack("<IIQQQQII16x", 0, kind, 0, 0, offset, 32, 1, 0)
        for kind, offset in ((SHT_GNU_VERNEED, 64), (SHT_STRTAB, 96))
    )
    return head + needs + version.ljust(32, b"\0") + b"".join(sections)


@pytest.fixture
def tree(tmp_path: Path) -> Path:
    """Return a package directory. Its GLIBC_2.3x versions must be found, and GLIBC_2.9x ignored."""
    files = {
        # The top-level PATH is a metadata file, whereas bin/PATH is ordinary content.
        "PATH": BUILD_PATH,
        "bin/PATH": BUILD_PATH,
        "bin/tool": make_elf(b"GLIBC_2.30") + BUILD_PATH,
        "bin-clean": BUILD_PATH[:-1],
        "empty": b"",
        "lib/a.so": make_elf(b"GLIBC_2.31"),
        "lib/damaged.so": make_elf(b"GLIBC_2.90")[:150],
        "lib/data": make_elf(b"GLIBC_2.91"),
        # This file counts because of its hard link, lib/second.so.
        "lib/first": make_elf(b"GLIBC_2.32"),
        "lib/foreign.so": make_elf(b"GLIBC_2.92", machine=EM_AARCH64),
    }
    for name, data in files.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_bytes(data)
    (tmp_path / "bin/tool").chmod(0o755)
    os.link(tmp_path / "bin/tool", tmp_path / "bin/twin")
    os.link(tmp_path / "lib/first", tmp_path / "lib/second.so")
    (tmp_path / "link").symlink_to("/r/pkgs/me/x/1/2")
    (tmp_path / "log").symlink_to(f"/r/svc/{ident().name}/var")
    return tmp_path


def scan_tree(
    tree: Path, *, packed: bool, before_finish=lambda: None
) -> tuple[Findings, dict[str, str]]:
    """Return the findings and file digests. With `packed`, scan while packing the tree."""
    files, findings = FileScanner(tree, ident(), [BUILD_PATH, b"/r/svc/"], EM_X86_64), []

    def complete() -> None:
        before_finish()
        findings.append(files.finish(skip={"PATH"}, service=f"/r/svc/{ident().name}"))

    if packed:
        pack_blocks(
            tree,
            ident(),
            io.BytesIO(),
            mtime=0,
            root="/r",
            examine=files.examine,
            examine_part=files.examine_part,
            complete=complete,
        )
    else:
        complete()
    return findings[0], files.digests


@pytest.mark.parametrize("block_size", [0, 5, 100, 300, 4096])
def test_checksums_paths_and_c_libraries_are_found(
    tree: Path, monkeypatch: pytest.MonkeyPatch, block_size: int
) -> None:
    """Only top-level metadata files are skipped.

    A binary counts if it is executable or named like a library, and has the right architecture.
    """
    monkeypatch.setattr(block_writer, "BLOCK", block_size)
    findings, digests = scan_tree(tree, packed=block_size > 0)
    # There is one list for /r/pkgs/ and one for /r/svc/. The second is empty because a symlink into
    # the package's own service directory is allowed.
    assert findings.files_by_build_path == [["bin/PATH", "bin/tool", "bin/twin", "link"], []]
    assert findings.libc_versions == {"GLIBC_2.30", "GLIBC_2.31", "GLIBC_2.32"}
    assert digests == {
        name: hash_file(tree / name) for name in regular_files(tree) if name != "PATH"
    }


@pytest.mark.parametrize("block_size", [5, 300, 4096])
def test_packed_files_are_not_read_twice(
    tree: Path, monkeypatch: pytest.MonkeyPatch, block_size: int
) -> None:
    """The files are overwritten after packing, so a second read would change their digests."""
    monkeypatch.setattr(block_writer, "BLOCK", block_size)
    expected = {name: hash_file(tree / name) for name in regular_files(tree) if name != "PATH"}

    def overwrite() -> None:
        for name in expected:
            (tree / name).write_bytes(b"other")

    assert scan_tree(tree, packed=True, before_finish=overwrite)[1] == expected
