"""Downloading and unpacking conda packages."""

import hashlib
import io
import json
import tarfile
import zipfile
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from builder.conda.download import download_package, find_channel_url
from stead.bundle import conda
from steadlib.errors import TrustError
from tests.support.aws.fake_aws import serving

BUILD_PATH = "/home/conda/" + "placehold_" * 5


def write_package(path: Path, files: dict[str, bytes]) -> None:
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as tar:
        for name, content in files.items():
            member = tarfile.TarInfo(name)
            member.size = len(content)
            tar.addfile(member, io.BytesIO(content))
    with zipfile.ZipFile(path, "w") as archive:
        archive.writestr("metadata.json", "{}")
        archive.writestr("pkg-a.tar.zst", conda.zstd.compress(packed.getvalue()))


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
    conda.unpack_package(tmp_path / "package", "linux-64/lib-a-1.0-h0_0.conda", out)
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
