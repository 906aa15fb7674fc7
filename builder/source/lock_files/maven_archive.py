"""Download a program's archive with the machine's Maven, which knows the user's mirrors."""

from __future__ import annotations

import tempfile
from pathlib import Path

from builder.source.cache import SourceCache, sha256_of
from builder.source.lock_files.maven import COPY_GOAL, MAVEN, OPTIONS
from builder.source.scheme import FetchContext
from builder.source.tool import extract_error, run_tool
from steadlib.errors import TrustError, UnavailableError
from steadlib.files import make_dirs, translate_os_errors


def fetch_archive(coordinates: str, sha256: str, context: FetchContext) -> Path:
    """Return the verified .tar.gz file of GROUP:NAME:VERSION."""
    cache = SourceCache(context.cache)
    if cached := cache.find(sha256):
        return cached
    make_dirs(context.cache)
    with (
        translate_os_errors(context.cache),
        tempfile.TemporaryDirectory(prefix=".fetch-", dir=context.cache) as work_dir,
    ):
        properties = (f"-Dartifact={coordinates}:tar.gz", f"-DoutputDirectory={work_dir}")
        exit_code, output = run_tool(
            ["mvn", *OPTIONS, *properties, COPY_GOAL],
            cwd=Path(work_dir),
            environ=context.environ,
            install=MAVEN.install_hint,
        )
        file = next(Path(work_dir).glob("*.tar.gz"), None)
        if exit_code != 0 or file is None:
            raise UnavailableError(
                coordinates,
                f"cannot be downloaded: {extract_error(output)}",
                next="check the network and Maven's settings.xml",
            )
        if (actual := sha256_of(file)) != sha256:
            raise TrustError(
                coordinates,
                f"checksum mismatch: expected sha256 {sha256}, got {actual}",
                next="check the mirror, and delete the file from Maven's local repository",
            )
        return cache.add(file, file.name)[0]
