"""Download a published release, whose checksums must be signed with a known SSH key."""

from __future__ import annotations

import tempfile
from pathlib import Path
from typing import Final

from builder.source.cache import sha256_of
from builder.source.https import download
from stead.bundle.cache import mark_used
from steadlib.cli.console import say
from steadlib.errors import DeniedError, NotFoundError, TrustError, UnavailableError
from steadlib.files import get_user_cache_dir, make_dirs, translate_os_errors
from steadlib.linux.program import run_program

DOWNLOADS_MAX: Final = 4  # This allows for two releases and two architectures.


def fetch_index(url: str, signer: str) -> tuple[str, dict[str, str]]:
    """Return a release's verified number, and the checksums of its files by name."""
    with tempfile.TemporaryDirectory(prefix="stead-") as name:
        directory = Path(name)
        listing = _download(f"{url}/SHA256SUMS", directory).read_bytes()
        signature = _download(f"{url}/SHA256SUMS.sig", directory)
        (directory / "allowed").write_text(f"stead {signer}\n")
        verify = ("ssh-keygen", "-Y", "verify", "-n", "stead-release", "-I", "stead")
        result = run_program([*verify, "-f", directory / "allowed", "-s", signature], stdin=listing)
        if result.is_missing:
            raise NotFoundError("ssh-keygen", "is not on PATH", next="install the OpenSSH client")
        if not result.ok:
            raise TrustError(
                f"{url}/SHA256SUMS",
                "is not signed with the expected key",
                next="if the publisher has a new public key, set STEAD_SIGNER to that key",
            )
        rows = (line.partition("  ") for line in listing.decode().splitlines())
        checksums = {file_name: checksum for checksum, _, file_name in rows}
        release_file = _download_verified(f"{url}/RELEASE", checksums.get("RELEASE", ""), directory)
        return release_file.read_text().strip(), checksums


def locate_archive(sha256: str) -> Path:
    return get_user_cache_dir() / "published" / sha256 / "bundle.tar.gz"


def fetch_archive(url: str, sha256: str) -> None:
    """Download an archive to the path that `locate_archive` returns, unless it is intact there."""
    path = locate_archive(sha256)
    if not path.is_file() or sha256_of(path) != sha256:
        say(f"downloading {url}")
        make_dirs(path.parent)
        with translate_os_errors(path), tempfile.TemporaryDirectory(dir=path.parent) as directory:
            _download_verified(url, sha256, Path(directory)).replace(path)
    mark_used(path.parent, keep=DOWNLOADS_MAX)


def _download_verified(url: str, sha256: str, directory: Path) -> Path:
    path = _download(url, directory)
    if sha256_of(path) != sha256:
        raise TrustError(
            url,
            "does not match the signed checksum",
            next="run the command again; if the error persists, tell the publisher",
        )
    return path


def _download(url: str, directory: Path) -> Path:
    try:
        # The signature makes it safe to use a private server, even without TLS.
        fetched = download(url, directory, plain_http=True, allow_private=True)
    except (DeniedError, NotFoundError, UnavailableError) as error:
        error.next = "check the network, and that STEAD_RELEASE serves the output of make release"
        raise
    assert fetched.path is not None
    return fetched.path.rename(directory / fetched.filename)
