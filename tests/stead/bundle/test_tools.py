"""Tests of the pinned Python interpreter and build tools that are used to bundle Stead for
hosts.
"""

import base64
import hashlib
import os
import shutil
import subprocess
import zipfile
from pathlib import Path

import pytest

from hart.target import Target
from stead.bundle import go_toolchain, tools
from steadlib.errors import UnavailableError
from steadlib.linux.elf import read_version_needs


def test_all_architectures_have_the_same_python_and_the_same_libraries() -> None:
    """The versions must match because one interpreter compiles the bytecode for all targets."""

    def list_packages(target: Target) -> list[list[str]]:
        """Return [name] for each pinned library, and [name, version] for Python."""
        parts = [Path(name).name.split("-") for name in tools.read_pins("python", target)]
        return [part[:2] if part[0] == "python" else part[:1] for part in parts]

    assert list_packages(Target.X86_64_LINUX) == list_packages(Target.AARCH64_LINUX) != []


@pytest.mark.skipif(shutil.which("cc") is None, reason="needs a C compiler")
def test_stripped_binary_runs_and_keeps_its_glibc_version_requirements(tmp_path: Path) -> None:
    program = tmp_path / "program"
    source = b"int main(void) { return 7; }"
    subprocess.run(["cc", "-g3", "-x", "c", "-o", program, "-"], input=source, check=True)
    original = program.read_bytes()
    stripped = tools.strip_binary(original)
    program.write_bytes(stripped)
    assert len(stripped) < len(original)
    assert subprocess.run([program], check=False).returncode == 7
    assert list(read_version_needs(stripped)) == list(read_version_needs(original)) != []


@pytest.mark.slow
@pytest.mark.skipif(shutil.which("go") is None, reason="needs Go")
def test_a_mirror_must_serve_the_pinned_go_toolchain(tmp_path: Path) -> None:
    module, version = go_toolchain.MODULE, "v0.0.1-go1.27.0.linux-amd64"
    name, program = f"{module}@{version}/bin/go", b"#!/bin/sh\nexit 7\n"
    (mirror := tmp_path / module / "@v").mkdir(parents=True)
    (mirror / f"{version}.info").write_text(f'{{"Version": "{version}"}}')
    (mirror / f"{version}.mod").write_text(f"module {module}\n")
    with zipfile.ZipFile(mirror / f"{version}.zip", "w") as archive:
        archive.writestr(name, program)
    environ = {**os.environ, "GOPROXY": tmp_path.as_uri()}

    def provide(content: bytes) -> Path:
        """Download the toolchain, pinned to the checksum of a `go` program with this content."""
        listing = f"{hashlib.sha256(content).hexdigest()}  {name}\n".encode()
        checksum = "h1:" + base64.b64encode(hashlib.sha256(listing).digest()).decode()
        return go_toolchain.provide_toolchain(version, checksum, tmp_path / "tools", environ)

    with pytest.raises(UnavailableError):
        provide(b"another program")
    assert subprocess.run([provide(program) / "bin/go"], check=False).returncode == 7
