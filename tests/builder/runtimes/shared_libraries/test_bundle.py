"""Shared libraries of the host that builds, in the package."""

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


def test_only_what_neither_a_package_nor_a_host_has_is_copied() -> None:
    """The rule also applies to the libraries that a copy needs."""

    def needing(*names: str) -> Binary:
        return Binary(machine=62, needed=names, search_dirs=())

    host = {
        "libvips.so.42": needing("libglib-2.0.so.0", "libc.so.6", "libz.so.1"),
        "libglib-2.0.so.0": needing("libpcre2-8.so.0"),
        "libz.so.1": needing(),
    }
    packaged = {"libown.so": "/p/lib", "libz.so.1": "/dependency/lib"}
    found = collect_missing_libraries(
        [
            Link("/p/image.node", name, "")
            for name in ("libvips.so.42", "libstdc++.so.6", "libown.so")
        ],
        "/p/copies",
        lambda name, _user: packaged.get(name, ""),
        lambda name, _user: (f"/lib/{name}", host[name]) if name in host else None,
    )
    assert found.to_copy == {
        "libvips.so.42": "/lib/libvips.so.42",
        "libglib-2.0.so.0": "/lib/libglib-2.0.so.0",
    }
    assert found.search_dirs == {
        "/p/image.node": {"/p/copies", "/p/lib"},
        "/p/copies/libvips.so.42": {"/p/copies", "/dependency/lib"},
        "/p/copies/libglib-2.0.so.0": {"/p/copies"},
    }
    assert found.not_found == {"libpcre2-8.so.0": "/p/copies/libglib-2.0.so.0"}


def test_a_damaged_program_counts_as_none() -> None:
    """Whatever its numbers say."""
    whole = Path(os.path.realpath("/bin/sh")).read_bytes()
    assert (parse_binary(whole) or Binary(machine=0, needed=(), search_dirs=())).needed == (
        "libc.so.6",
    )
    assert [parse_binary(whole[:size]) for size in (0, 10, 70, 200)] == [None] * 4


@pytest.mark.network
@pytest.mark.skipif(
    not Path("/usr/include/zlib.h").exists() or shutil.which("cc") is None,
    reason="needs a C compiler and zlib",
)
def test_a_program_finds_the_libraries_in_its_package(tmp_path: Path) -> None:
    """Also where the package is installed, and not those of the host. Programs can be read-only."""
    workshop = Workshop(tmp_path)
    package = workshop.install(
        workshop.build(workshop.plan(PLAN, counter_dot_c=CODE), environ=dict(os.environ))
    )
    told = subprocess.run(
        ["ldd", package.path / "bin/counter"], capture_output=True, text=True, check=True
    ).stdout
    assert f"{package.path}/bin/../host-libraries/libz.so.1" in told
    assert subprocess.run([package.path / "bin/counter"], capture_output=True, check=True).stdout
