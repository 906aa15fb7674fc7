"""Tests for `host_libraries = true`, which copies the build host's libraries into a package."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from builder.runtimes.shared_libraries.loader import Link
from builder.runtimes.shared_libraries.missing import collect_missing_libraries
from steadlib.linux.elf import Binary, parse_binary
from tests.support.builder.workshop import Workshop

PLAN = """
    [package]
    name = "counter"
    version = "1"
    [[source]]
    folder = "."
    [build]
    network = false
    host_libraries = true
    [steps]
    install = '''
    mkdir -p "$out/bin"
    cc -o "$out/bin/counter" counter.c -lz
    chmod 555 "$out/bin/counter"
    '''
    """
CODE = "#include <stdio.h>\n#include <zlib.h>\nint main(void) { puts(zlibVersion()); return 0; }\n"


def test_only_libraries_missing_from_packages_and_the_base_system_are_copied() -> None:
    """The rule also applies to the dependencies of each copied library."""

    def make_binary(*names: str) -> Binary:
        return Binary(machine=62, needed=names, search_dirs=())  # 62 is EM_X86_64.

    host = {
        "libvips.so.42": make_binary("libglib-2.0.so.0", "libc.so.6", "libz.so.1"),
        "libglib-2.0.so.0": make_binary("libpcre2-8.so.0"),
        "libz.so.1": make_binary(),
    }
    packaged = {"libown.so": "/p/lib", "libz.so.1": "/dependency/lib"}
    result = collect_missing_libraries(
        [
            Link(dependent="/p/image.node", name=name, path="")
            for name in ("libvips.so.42", "libstdc++.so.6", "libown.so")
        ],
        copies_dir="/p/copies",
        find_packaged_dir=lambda name, _user: packaged.get(name, ""),
        locate=lambda name, _user: (f"/lib/{name}", host[name]) if name in host else None,
    )
    # libc and libstdc++ belong to the base system, and libown and libz are already packaged.
    assert result.to_copy == {
        "libvips.so.42": "/lib/libvips.so.42",
        "libglib-2.0.so.0": "/lib/libglib-2.0.so.0",
    }
    assert result.search_dirs == {
        "/p/image.node": {"/p/copies", "/p/lib"},
        "/p/copies/libvips.so.42": {"/p/copies", "/dependency/lib"},
        "/p/copies/libglib-2.0.so.0": {"/p/copies"},
    }
    assert result.not_found == {"libpcre2-8.so.0": "/p/copies/libglib-2.0.so.0"}


def test_truncated_elf_file_is_not_parsed_as_a_binary() -> None:
    content = Path(os.path.realpath("/bin/sh")).read_bytes()
    assert (parse_binary(content) or Binary(machine=0, needed=(), search_dirs=())).needed == (
        "libc.so.6",
    )
    assert [parse_binary(content[:size]) for size in (0, 10, 70, 200)] == [None] * 4


@pytest.mark.network
@pytest.mark.skipif(
    not Path("/usr/include/zlib.h").exists() or shutil.which("cc") is None,
    reason="needs a C compiler and zlib",
)
def test_a_program_finds_the_libraries_in_its_package(tmp_path: Path) -> None:
    """The installed program prefers the bundled library, even if its binary is read-only."""
    workshop = Workshop(tmp_path)
    package = workshop.install(
        workshop.build(workshop.plan(PLAN, counter_dot_c=CODE), environ=dict(os.environ))
    )
    ldd_output = subprocess.run(
        ["ldd", package.path / "bin/counter"], capture_output=True, text=True, check=True
    ).stdout
    assert f"{package.path}/bin/../host-libraries/libz.so.1" in ldd_output
    assert subprocess.run([package.path / "bin/counter"], capture_output=True, check=True).stdout
