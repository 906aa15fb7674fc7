"""Patches between releases, generated on first request and then cached.

A patch is offered only if it is at most half the size of the package. Patches are generated one at
a time, using bounded memory. When the cache exceeds MAX_CACHE_BYTES, the least recently used
patches are removed, since they can be regenerated. The format is defined in hart/archive/patch.py.
"""

from __future__ import annotations

import asyncio
import os
from pathlib import Path
from typing import Final

from depot.server.storage.interfaces import Blobs
from depot.threads import run_to_completion
from hart.package_patch import generate_patch
from steadlib.files import make_dirs, translate_os_errors, write_atomic
from steadlib.limits import GIB

MAX_CACHE_BYTES: Final = 4 * GIB  # The total size of the patch cache, in bytes.
# Each patch counts as one disk block more than its size, so that empty files count too.
_FILE_OVERHEAD_BYTES: Final = 4096


class PatchCache:
    """The patch cache in `patches/`. An empty file marks a patch that is not worthwhile."""

    def __init__(self, directory: Path, blobs: Blobs) -> None:
        self._directory = directory / "patches"
        self._blobs = blobs
        self._lock = asyncio.Lock()

    async def get_or_generate(self, old: str, new: str) -> Path | None:
        """Return the path of the patch between two checksums, generating it if needed.

        Return None if the patch is not worthwhile.
        """
        path = self._directory / f"{old}-{new}"
        with translate_os_errors(path):
            if not path.exists():
                async with self._lock:
                    if not path.exists():
                        await run_to_completion(lambda: self._generate(old, new, path))
            os.utime(path)  # Mark the patch as recently used.
            return path if path.stat().st_size else None

    def _generate(self, old: str, new: str, path: Path) -> None:
        make_dirs(self._directory, mode=0o700, inherits_owner=True)
        self._remove_oldest()
        with self._blobs.open(old) as old_content, self._blobs.open(new) as new_content:
            size = os.fstat(new_content.fileno()).st_size
            staged = self._blobs.stage()
            try:
                for part in generate_patch(old_content, new_content):
                    if 2 * (staged.size + len(part)) > size:  # More than half of the package.
                        write_atomic(path, b"", mode=0o600, durable=False, inherits_owner=True)
                        return
                    staged.write(part)
                staged.sync()
                staged.path.replace(path)
            finally:
                staged.discard()

    def _remove_oldest(self) -> None:
        remaining = MAX_CACHE_BYTES
        newest_first = sorted(
            self._directory.iterdir(), key=lambda path: path.stat().st_mtime_ns, reverse=True
        )
        for path in newest_first:
            remaining -= path.stat().st_size + _FILE_OVERHEAD_BYTES
            if remaining < 0:
                path.unlink()
