"""Provide Debian's pasta for arm64, for which conda-forge does not build it.

Debian's mirrors drop a file when a newer version replaces it, whereas its snapshot archive keeps
every file under its SHA-1 checksum. The SHA-256 checksum is verified in both cases.
"""

from __future__ import annotations

import io
import tarfile
import tempfile
from pathlib import Path
from typing import Final

from builder.outputs.attestations.core.component import Component, make_component
from builder.runtimes.packaged_python.c_library import use_c17_parsers
from builder.source.cache import SourceCache, sha256_of
from builder.source.https import download
from builder.source.scheme import FetchContext
from steadlib.errors import DeniedError, NotFoundError, TrustError, UnavailableError
from steadlib.files import make_dirs, translate_os_errors, write_atomic
from steadlib.linux.program import run_program

VERSION: Final = "0.0~git20250503.587980c-2+deb13u1"
FILE_NAME: Final = f"passt_{VERSION}_arm64.deb"
SHA256: Final = "0135054dc9ce4509553f25d6dfb8121679b5476a825be5bad0f296bfc092ce87"
SNAPSHOT_URL: Final = "https://snapshot.debian.org/file/3ea1486e5e5b7f72a133141db93400c288ea82e4"
AR_MAGIC_BYTES, AR_HEADER_BYTES = 8, 60


def install_pasta(tree: Path, context: FetchContext) -> Component:
    """Add bin/pasta and its license to a package's tree, and return its entry for the SBOM."""
    with translate_os_errors(context.cache):
        package = fetch_package(context).read_bytes()
    for name, data, mode in (
        ("bin/pasta", use_c17_parsers(read_member(package, "usr/bin/pasta")), 0o755),
        ("licenses/passt/copyright", read_member(package, "usr/share/doc/passt/copyright"), 0o644),
    ):
        make_dirs((tree / name).parent)
        write_atomic(tree / name, data, mode=mode, durable=False)
    return make_component(
        "deb",
        "debian/passt",
        VERSION,
        licenses=["GPL-2.0-or-later", "BSD-3-Clause"],
        hashes={"SHA-256": SHA256},
        qualifiers={"arch": "arm64", "distro": "debian-13"},
    )


def fetch_package(context: FetchContext) -> Path:
    """Return the verified file from the cache, this machine's mirror or the snapshot archive."""
    cache = SourceCache(context.cache)
    if cached := cache.find(SHA256) or cache.import_loose_file(FILE_NAME, SHA256):
        return cached
    urls = [f"{mirror}pool/main/p/passt/{FILE_NAME}" for mirror in list_debian_mirrors()]
    make_dirs(context.cache)
    failures = []
    for url in (*urls, SNAPSHOT_URL):
        try:
            return download_package(url, cache)
        except (DeniedError, NotFoundError, TrustError, UnavailableError) as error:
            failures.append(f"\n  {error.describe()}")
    raise UnavailableError(
        "pasta, which connects images to the network",
        f"cannot be downloaded from Debian{''.join(failures)}",
        next=f"check the network and HTTPS_PROXY, or copy {FILE_NAME} to {context.cache}",
    )


def download_package(url: str, cache: SourceCache) -> Path:
    with tempfile.TemporaryDirectory(prefix=".fetch-", dir=cache.path) as work_dir:
        # The checksum makes it safe to use a private mirror, even without TLS.
        fetched = download(url, Path(work_dir), plain_http=True, allow_private=True)
        assert fetched.path is not None
        if (actual := sha256_of(fetched.path)) != SHA256:
            raise TrustError(url, f"checksum mismatch: expected sha256 {SHA256}, got {actual}")
        return cache.add(fetched.path, FILE_NAME)[0]


def list_debian_mirrors() -> list[str]:
    """Return the URLs of Debian's archive that apt uses, if this machine runs Debian."""
    query = ("indextargets", "--format", "$(REPO_URI)", "Label: Debian")
    urls = set(run_program(["apt-get", *query]).text.split())
    return sorted(url for url in urls if url.startswith("http") and "@" not in url)


def read_member(package: bytes, path: str) -> bytes:
    """Return one file of a verified Debian package. Many hosts have no dpkg-deb."""
    archive = io.BytesIO(package[AR_MAGIC_BYTES:])
    while not (header := archive.read(AR_HEADER_BYTES)).startswith(b"data.tar"):
        size = int(header[48:58])
        archive.seek(size + size % 2, io.SEEK_CUR)
    with tarfile.open(fileobj=io.BytesIO(archive.read(int(header[48:58])))) as files:
        member = files.extractfile(f"./{path}")
        assert member is not None, path
        return member.read()
