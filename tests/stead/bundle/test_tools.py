"""Tests of the pinned Python interpreter and build tools that are used to bundle Stead for
hosts.
"""

import base64
import hashlib
import io
import json
import os
import shutil
import subprocess
import tarfile
import zipfile
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from builder.conda import download
from builder.conda.download import download_package, find_channel_url
from hart.target import Target
from stead.bundle import go_toolchain, tools
from steadlib.errors import TrustError, UnavailableError
from steadlib.linux.elf import read_version_needs
from tests.support.aws.fake_aws import serving

BUILD_PATH = "/home/conda/" + "placehold_" * 5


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
    # Go otherwise looks up every toolchain in its checksum database, even one that go.sum lists.
    environ = {**os.environ, "GOPROXY": tmp_path.as_uri(), "GOSUMDB": "off"}

    def provide(content: bytes) -> Path:
        """Download the toolchain, pinned to the checksum of a `go` program with this content."""
        listing = f"{hashlib.sha256(content).hexdigest()}  {name}\n".encode()
        checksum = "h1:" + base64.b64encode(hashlib.sha256(listing).digest()).decode()
        return go_toolchain.provide_toolchain(version, checksum, tmp_path / "tools", environ)

    with pytest.raises(UnavailableError):
        provide(b"another program")
    assert subprocess.run([provide(program) / "bin/go"], check=False).returncode == 7


def write_package(path: Path, files: dict[str, bytes]) -> None:
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as tar:
        for name, content in files.items():
            member = tarfile.TarInfo(name)
            member.size = len(content)
            tar.addfile(member, io.BytesIO(content))
    with zipfile.ZipFile(path, "w") as archive:
        archive.writestr("metadata.json", "{}")
        archive.writestr("pkg-a.tar.zst", download.zstd.compress(packed.getvalue()))


def test_an_unpacked_package_has_its_license_and_no_build_path(tmp_path: Path) -> None:
    """The build path must be replaced because it is under /home/conda.

    Otherwise, a user named conda on a host could supply OpenSSL's configuration.
    """
    binary = f"{BUILD_PATH}/ssl\0{BUILD_PATH}/ssl/cert.pem\0{BUILD_PATH}/ssl/certs\0end".encode()
    records = [
        {"_path": "lib/a.so", "prefix_placeholder": BUILD_PATH, "file_mode": "binary"},
        {"_path": "lib/a.py", "prefix_placeholder": BUILD_PATH, "file_mode": "text"},
    ]
    files = {
        "lib/a.so": binary,
        "lib/a.py": f"'{BUILD_PATH}/share/zoneinfo'".encode(),
        "info/paths.json": json.dumps({"paths": records}).encode(),
        "info/licenses/COPYING": b"",
    }
    write_package(tmp_path / "package", files)
    (out := tmp_path / "out").mkdir()
    tools.unpack_conda_package(tmp_path / "package", "linux-64/lib-a-1.0-h0_0.conda", out)
    patched = (out / "lib/a.so").read_bytes()
    # The shorter paths are padded with NUL bytes, so that offsets in the binary stay valid.
    assert len(patched) == len(binary)
    assert patched.replace(b"\0", b" ").split() == [
        b"/usr/ssl",
        b"/etc/ssl/certs/ca-certificates.crt",
        b"/etc/ssl/certs",
        b"end",
    ]
    assert (out / "lib/a.py").read_text() == "'/usr/share/zoneinfo'"
    assert (out / "share/licenses/lib-a/COPYING").exists()
    # A change would invalidate the signature of a program for macOS.
    (mac := tmp_path / "mac").mkdir()
    tools.unpack_conda_package(tmp_path / "package", "osx-arm64/lib-a-1.0-h0_0.conda", mac)
    assert (mac / "lib/a.so").read_bytes() == binary


def test_the_public_channel_is_used_over_tls_unless_a_mirror_is_set() -> None:
    url = find_channel_url({"CONDA_CHANNEL_ALIAS": ""})
    assert url.startswith("https://")
    assert url.endswith("/conda-forge")


@pytest.mark.slow
def test_a_mirror_is_used_but_must_serve_the_pinned_file(tmp_path: Path) -> None:
    (tmp_path / "conda-forge").mkdir()
    (tmp_path / "conda-forge/a.conda").write_bytes(b"content")
    handler = partial(SimpleHTTPRequestHandler, directory=tmp_path)
    with serving(server := ThreadingHTTPServer(("127.0.0.1", 0), handler)):
        environ = {"CONDA_CHANNEL_ALIAS": f"http://127.0.0.1:{server.server_port}/"}
        with pytest.raises(TrustError):
            download_package("a.conda", "0" * 64, tmp_path / "cache", environ)
        checksum = hashlib.sha256(b"content").hexdigest()
        path = download_package("a.conda", checksum, tmp_path / "cache", environ)
    assert path.read_bytes() == b"content"
