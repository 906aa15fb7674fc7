"""Download a pinned Debian package, on any distribution and on macOS.

Debian's mirrors drop a file when a newer version replaces it, whereas its snapshot archive keeps
every file under its SHA-1 checksum. The SHA-256 checksum is verified in both cases.
"""

from __future__ import annotations

import io
import tarfile
import tempfile
from pathlib import Path
from typing import Final

from msgspec import Struct

from builder.source.cache import SourceCache, sha256_of
from steadlib.errors import DeniedError, NotFoundError, TrustError, UnavailableError
from steadlib.files import make_dirs
from steadlib.linux.program import run_program

SNAPSHOT_ARCHIVE: Final = "https://snapshot.debian.org/file"
AR_MAGIC_BYTES, AR_HEADER_BYTES = 8, 60


class PinnedDeb(Struct, frozen=True, kw_only=True):
    """A package file. `path` is relative to the archive that has this `label` in apt."""

    title: str
    path: str
    sha256: str
    sha1: str
    label: str = "Debian"

    @property
    def file_name(self) -> str:
        return self.path.rpartition("/")[2]

    @property
    def snapshot_url(self) -> str:
        return f"{SNAPSHOT_ARCHIVE}/{self.sha1}"


def fetch_deb(deb: PinnedDeb, cache_dir: Path) -> Path:
    """Return the verified file from the cache, a mirror or the snapshot archive."""
    cache = SourceCache(cache_dir)
    if cached := cache.find(deb.sha256) or cache.import_loose_file(deb.file_name, deb.sha256):
        return cached
    urls = [f"{mirror}{deb.path}" for mirror in list_debian_mirrors(deb.label)]
    make_dirs(cache_dir)
    failures = []
    for url in (*urls, deb.snapshot_url):
        try:
            return download_deb(deb, url, cache)
        except (DeniedError, NotFoundError, TrustError, UnavailableError) as error:
            failures.append(f"\n  {error.describe()}")
    raise UnavailableError(
        deb.title,
        f"cannot be downloaded from Debian{''.join(failures)}",
        next=f"check the network and HTTPS_PROXY, or copy {deb.file_name} to {cache_dir}",
    )


def download_deb(deb: PinnedDeb, url: str, cache: SourceCache) -> Path:
    from builder.source.https import download  # Most builds download nothing.

    with tempfile.TemporaryDirectory(prefix=".fetch-", dir=cache.path) as work_dir:
        # The checksum makes it safe to use a private mirror, even without TLS.
        fetched = download(url, Path(work_dir), plain_http=True, allow_private=True)
        assert fetched.path is not None
        if (actual := sha256_of(fetched.path)) != deb.sha256:
            raise TrustError(url, f"checksum mismatch: expected sha256 {deb.sha256}, got {actual}")
        return cache.add(fetched.path, deb.file_name)[0]


def list_debian_mirrors(label: str) -> list[str]:
    """Return the URLs of an archive that apt uses, if this machine has any."""
    query = ("indextargets", "--format", "$(REPO_URI)", f"Label: {label}")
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
