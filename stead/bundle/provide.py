"""Provide the parts of the running Stead's bundle, building each only if it is not cached."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from builder.source.cache import sha256_of
from stead.bundle import archive, parts
from stead.bundle.cache import lock_cache, mark_used
from steadlib import about
from steadlib.cli.console import say
from steadlib.files import get_user_cache_dir, make_dirs, read_optional, write_atomic
from steadlib.limits import KIB

BUNDLES_MAX: Final = 4  # This allows for two versions of Stead and two architectures.


def check_bundle(architecture: str, release: str, part: str = parts.BASE) -> None:
    """Raise an error if a part is not cached and this machine cannot build it."""
    request = _build_request(architecture, release, part)
    if not _locate_bundle(request).exists():
        archive.check_preconditions(
            get_user_cache_dir(), needs_go=request.needs_go, needs_python=request.needs_python
        )


def find_cached(architecture: str, release: str, part: str) -> tuple[Path, str] | None:
    """Return a part's path and SHA-256 checksum, or None if it is missing or damaged."""
    path = _locate_bundle(_build_request(architecture, release, part))
    recorded = read_optional(path.with_name("sha256"), limit=KIB)
    if not path.is_file() or (checksum := sha256_of(path)).encode() != recorded:
        return None
    path.parents[1].touch()
    return path, checksum


def provide_bundle(architecture: str, release: str, part: str = parts.BASE) -> tuple[Path, str]:
    """Return the path of a part and its SHA-256 checksum."""
    if cached := find_cached(architecture, release, part):
        return cached
    request = _build_request(architecture, release, part)
    path, cache_dir = _locate_bundle(request), get_user_cache_dir()
    with lock_cache(cache_dir, part) as lock_fd:
        # Another command may have built it in the meantime.
        if cached := find_cached(architecture, release, part):
            return cached
        make_dirs(path.parent)
        say(f"building {parts.TITLES[part]} for {architecture}, once for each version of Stead")
        checksum = archive.build_archive(request, path.parent, cache_dir, lock_fd)
        write_atomic(path.with_name("sha256"), checksum.encode())
        mark_used(path.parents[1], keep=BUNDLES_MAX)
    return path, checksum


def _build_request(architecture: str, release: str, part: str) -> archive.BundleRequest:
    return archive.BundleRequest(
        target=archive.choose_target(architecture),
        release=release,
        part=part,
        packages=parts.PACKAGES[part],
        allows_prebuilt=True,
    )


def _locate_bundle(request: archive.BundleRequest) -> Path:
    """Return a part's path in the cache, which changes with each of Stead's files."""
    name = f"{request.release}-{about.build()}-{request.target}"
    return get_user_cache_dir() / "bundles" / name / request.part / request.file_name
