"""Cache downloaded sources under their SHA-256 checksums.

Cached files are read-only and never partially written. Each file is hashed before it is used, and a
corrupt file is removed so that it is downloaded again.
"""

from __future__ import annotations

import hashlib
import os
import shutil
from collections.abc import Mapping
from pathlib import Path

from msgspec import Struct

from builder.plan.source import Pin
from builder.source.file_copy import copy_file
from hart.root import DEFAULT_ROOT, Root
from steadlib.files import (
    choose_temporary_path,
    fsync_dir,
    get_user_cache_dir,
    make_dirs,
    translate_os_errors,
    write_atomic,
)


def choose_cache_dir(root_option: str | None, environ: Mapping[str, str]) -> Path:
    """Return the root's source cache, or the user's if the default root belongs to another user."""
    root = Root.choose(root_option, environ)
    nearest = next(path for path in (root.sources, *root.sources.parents) if path.exists())
    if root.path != DEFAULT_ROOT or os.access(nearest, os.W_OK):
        return root.sources
    return get_user_cache_dir() / "src"


class SourceCache(Struct, frozen=True):
    """A directory of downloaded source files, indexed by checksum."""

    path: Path

    def path_for(self, sha256: str) -> Path:
        return self.path / "sha256" / sha256[:2] / sha256

    def find(self, sha256: str) -> Path | None:
        """Return the cached file with this checksum, or None. Delete it if it is corrupt."""
        cached_path = self.path_for(sha256)
        if not cached_path.is_file():
            return None
        if sha256_of(cached_path) == sha256:
            return cached_path
        with translate_os_errors(cached_path):
            cached_path.unlink(missing_ok=True)
        return None

    def record_location(self, sha256: str, location: str) -> None:
        """Record that the cached file with this checksum was downloaded from `location`."""
        write_atomic(self._get_location_marker(sha256, location), b"", durable=False)

    def has_location(self, sha256: str, location: str) -> bool:
        return self._get_location_marker(sha256, location).exists()

    def _get_location_marker(self, sha256: str, location: str) -> Path:
        location_hash = hashlib.sha256(os.fsencode(location)).hexdigest()
        return self.path_for(sha256).with_suffix(f".from-{location_hash}")

    def get_commit_checksum(self, pin: Pin) -> str | None:
        """Return the checksum of a Git commit's archive, or None if it has not been fetched."""
        try:
            return self._get_commit_record(pin).read_text("ascii")
        except OSError, UnicodeDecodeError:
            return None

    def record_commit_checksum(self, pin: Pin, sha256: str) -> None:
        path = self._get_commit_record(pin)
        make_dirs(path.parent)
        write_atomic(path, sha256.encode())

    def _get_commit_record(self, pin: Pin) -> Path:
        suffix = "-submodules" if pin.submodules else ""
        return self.path / "git" / f"{pin.commit}{suffix}"

    def import_loose_file(self, name: str, sha256: str) -> Path | None:
        """Import a file that the user or Habitat saved in the cache directory as `name`.

        Return the path of the cached copy, or None if there is no such file with this checksum.
        """
        original = self.path / Path(name).name
        if (
            not original.is_file()
            or not os.access(original, os.R_OK)
            or sha256_of(original) != sha256
        ):
            return None
        copy = choose_temporary_path(original)
        try:
            with translate_os_errors(original):
                copy_file(original, copy)
            cached_path, actual_sha256 = self.add(copy, original.name)
        finally:
            copy.unlink(missing_ok=True)
        # The file may have changed since it was first hashed.
        return cached_path if actual_sha256 == sha256 else None

    def get_original_name(self, sha256: str) -> str:
        """Return the original name of a cached file, or an empty string if it is unknown."""
        try:
            return self.path_for(sha256).with_suffix(".name").read_text("ascii")
        except OSError, UnicodeDecodeError:
            return ""

    def add(self, file: Path, name: str) -> tuple[Path, str]:
        """Move a file into the cache, and return its new path and its SHA-256 checksum."""
        sha256 = sha256_of(file)
        cached_path = self.path_for(sha256)
        make_dirs(cached_path.parent)
        with translate_os_errors(cached_path):
            temporary = choose_temporary_path(cached_path)
            try:
                shutil.move(file, temporary)
                temporary.chmod(0o444)
                fd = os.open(temporary, os.O_RDONLY | os.O_CLOEXEC)
                try:
                    os.fsync(fd)
                finally:
                    os.close(fd)
                write_atomic(cached_path.with_suffix(".name"), name.encode("ascii", "replace"))
                temporary.replace(cached_path)
            finally:
                # A move between file systems makes a copy, which is left incomplete if the disk
                # fills up.
                temporary.unlink(missing_ok=True)
            fsync_dir(cached_path.parent)
        return cached_path, sha256


def sha256_of(path: Path) -> str:
    """Return the SHA-256 checksum of a file as a hexadecimal string."""
    with translate_os_errors(path), path.open("rb") as stream:
        return hashlib.file_digest(stream, "sha256").hexdigest()
