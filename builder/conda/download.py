"""Download and verify files from conda-forge or from its configured mirror."""

from __future__ import annotations

import tempfile
import zipfile
from collections.abc import Mapping
from compression import zstd
from pathlib import Path
from typing import IO, Final, cast

from builder.source.cache import SourceCache, sha256_of
from builder.source.https import download
from hart.archive.entry_reader import read_tar_stream
from hart.archive.tree_writer import write_entries
from steadlib.errors import DeniedError, NotFoundError, TrustError, UnavailableError, UsageError
from steadlib.files import make_dirs, translate_os_errors

CHANNEL: Final = "conda-forge"
MIRROR_VARIABLE: Final = "CONDA_CHANNEL_ALIAS"
NETWORK_ADVICE: Final = (
    f"check the network and HTTPS_PROXY, or set {MIRROR_VARIABLE} to a server that mirrors "
    "conda-forge"
)


def find_channel_url(environ: Mapping[str, str]) -> str:
    """Return the URL of conda-forge, without a trailing slash."""
    if mirror := environ.get(MIRROR_VARIABLE, "").strip():
        if not mirror.startswith(("https://", "http://")) or "@" in mirror:
            raise UsageError(
                MIRROR_VARIABLE,
                "is not an HTTP or HTTPS URL without a user name and password",
                next="set it to the URL under which the mirror serves the directory conda-forge",
            )
        return f"{mirror.rstrip('/')}/{CHANNEL}"
    import rattler

    return rattler.Channel(CHANNEL).base_url.rstrip("/")


def download_package(name: str, sha256: str, cache_dir: Path, environ: Mapping[str, str]) -> Path:
    """Return the verified file of a package, such as `noarch/tzdata-2026c-h151e31d_0.conda`."""
    cache = SourceCache(cache_dir)
    if cached := cache.find(sha256) or cache.import_loose_file(name, sha256):
        return cached
    url = f"{find_channel_url(environ)}/{name}"
    make_dirs(cache_dir)
    with (
        translate_os_errors(cache_dir),
        tempfile.TemporaryDirectory(prefix=".fetch-", dir=cache_dir) as work_dir,
    ):
        try:
            # The checksum makes it safe to use a private mirror, even without TLS.
            fetched = download(
                url, Path(work_dir), plain_http=True, allow_private=True, report=lambda _: None
            )
        except (DeniedError, NotFoundError, TrustError, UnavailableError) as error:
            error.next = NETWORK_ADVICE
            raise
        assert fetched.path is not None
        if (actual := sha256_of(fetched.path)) != sha256:
            raise TrustError(
                url,
                f"checksum mismatch: expected sha256 {sha256}, got {actual}",
                next="conda-forge never changes a file, so check the mirror, and restore the "
                "pinned checksum from version control",
                expected=sha256,
                actual=actual,
            )
        return cache.add(fetched.path, fetched.filename)[0]


def extract_package(package: Path, name: str, destination: Path) -> None:
    """Add the files of a verified .conda package to a directory, without relocating them."""
    with zipfile.ZipFile(package) as archive:
        for member in archive.namelist():
            if member.endswith(".tar.zst"):
                with archive.open(member) as compressed, zstd.ZstdFile(compressed) as stream:
                    entries = read_tar_stream(cast("IO[bytes]", stream), thing=name)
                    write_entries(entries, destination, thing=name)
