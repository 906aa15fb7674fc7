"""What is found in a package's files: the same wherever the blocks end, and also without them."""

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

PATH = b"/r/pkgs/"
MACHINE = 62


def program(version: bytes, machine: int = MACHINE) -> bytes:
    """With one needed version, and the table of sections at the end."""
    head = ELF64_PREFIX.ljust(18, b"\0") + struct.pack("<H20xQ10xHH2x", machine, 128, 64, 2)
    needs = struct.pack("<HHIII", 1, 1, 0, 16, 0) + struct.pack("<IHHII", 0, 0, 2, 0, 0)
    sections = (
        struct.pack("<IIQQQQII16x", 0, kind, 0, 0, offset, 32, 1, 0)
        for kind, offset in ((SHT_GNU_VERNEED, 64), (3, 96))
    )
    return head + needs + version.ljust(32, b"\0") + b"".join(sections)


@pytest.fixture
def tree(tmp_path: Path) -> Path:
    files = {
        "PATH": PATH,
        "bin/PATH": PATH,
        "bin/tool": program(b"GLIBC_2.30") + PATH,
        "bin-clean": PATH[:-1],
        "empty": b"",
        "lib/a.so": program(b"GLIBC_2.31"),
        "lib/damaged.so": program(b"GLIBC_2.90")[:150],
        "lib/data": program(b"GLIBC_2.91"),
        "lib/first": program(b"GLIBC_2.32"),
        "lib/foreign.so": program(b"GLIBC_2.92", machine=183),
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


def examined(
    tree: Path, *, packed: bool, before_the_rest=lambda: None
) -> tuple[Findings, dict[str, str]]:
    files, found = FileScanner(tree, ident(), [PATH, b"/r/svc/"], MACHINE), []

    def complete() -> None:
        before_the_rest()
        found.append(files.finish(skip={"PATH"}, service=f"/r/svc/{ident().name}"))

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
    return found[0], files.digests


@pytest.mark.parametrize("block", [0, 5, 100, 300, 4096])
def test_checksums_paths_and_c_libraries_are_found(
    tree: Path, monkeypatch: pytest.MonkeyPatch, block: int
) -> None:
    """Only names at the top are skipped: metafiles. A program has a library's name or may be
    executed, and is for this machine.
    """
    monkeypatch.setattr(block_writer, "BLOCK", block)
    found, digests = examined(tree, packed=block > 0)
    assert found.files_by_build_path == [["bin/PATH", "bin/tool", "bin/twin", "link"], []]
    assert found.libc_versions == {"GLIBC_2.30", "GLIBC_2.31", "GLIBC_2.32"}
    assert digests == {
        name: hash_file(tree / name) for name in regular_files(tree) if name != "PATH"
    }


@pytest.mark.parametrize("block", [5, 300, 4096])
def test_what_is_packed_is_not_read_again(
    tree: Path, monkeypatch: pytest.MonkeyPatch, block: int
) -> None:
    """Nor are files in several blocks, in the last ones, or with several names: a later change goes
    unnoticed.
    """
    monkeypatch.setattr(block_writer, "BLOCK", block)
    wanted = {name: hash_file(tree / name) for name in regular_files(tree) if name != "PATH"}

    def overwrite() -> None:
        for name in wanted:
            (tree / name).write_bytes(b"other")

    assert examined(tree, packed=True, before_the_rest=overwrite)[1] == wanted
