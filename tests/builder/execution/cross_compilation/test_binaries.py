"""Tests for detecting packaged binaries that were built for the wrong architecture."""

from __future__ import annotations

from pathlib import Path

from builder.execution.cross_compilation.binaries import (
    describe_foreign_binaries,
    find_foreign_paths,
    read_architecture,
)
from hart.target import Target

ARM = Target.AARCH64_LINUX
# Values of the ELF header's `e_machine` field.
EM_X86_64 = 62
EM_AARCH64 = 183


def make_elf_header(machine: int, *, big_endian: bool = False) -> bytes:
    """Return the start of an ELF header with the given `e_machine` value."""
    return (
        b"\x7fELF\x02"
        + (b"\x02" if big_endian else b"\x01")
        + bytes(12)
        + machine.to_bytes(2, "big" if big_endian else "little")
    )


def test_architecture_is_read_from_elf_header() -> None:
    assert read_architecture(make_elf_header(EM_X86_64)) == "x86_64"
    assert read_architecture(make_elf_header(EM_AARCH64)) == "aarch64"
    # An unsupported architecture is reported by its number.
    assert read_architecture(make_elf_header(22, big_endian=True)) == "machine 22"
    assert read_architecture(b"\x7fELF") is None
    assert read_architecture(b"#!/bin/sh\nexec something else\n") is None


def test_foreign_binary_is_accepted_if_a_native_variant_exists() -> None:
    prebuilds = {"prebuilds/linux-x64/a.node": "x86_64", "prebuilds/linux-arm64/a.node": "aarch64"}
    assert find_foreign_paths(prebuilds, ARM) == []
    assert find_foreign_paths(
        {"lib/a.cpython-311-x86_64-linux-gnu.so": "x86_64", "bin/a": "aarch64"}, ARM
    ) == ["lib/a.cpython-311-x86_64-linux-gnu.so"]


def test_warning_lists_foreign_binaries(tmp_path: Path) -> None:
    for name in range(7):
        (tmp_path / f"tool{name}").write_bytes(make_elf_header(EM_X86_64))
    (tmp_path / "own").write_bytes(make_elf_header(EM_AARCH64))
    (tmp_path / "link").symlink_to("tool0")
    text = describe_foreign_binaries(tmp_path, ARM)
    assert "tool0 (x86_64), " in text
    # Five of the seven binaries are named. The symlink is not counted.
    assert "and 2 more" in text
    # For an x86-64 target, only the file `own` is foreign.
    assert describe_foreign_binaries(tmp_path, Target.X86_64_LINUX).count("aarch64)") == 1
