"""Keep the verified, uncompressed layers of each package's latest image, with their member lists.

A layer's digest is verified when it is added. After that, a CRC detects damage in a fifth of the
time, and a damaged layer counts as missing.
"""

from __future__ import annotations

import fcntl
import json
import shutil
import tarfile
import zlib
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from operator import attrgetter
from pathlib import Path
from typing import IO, Final

from builder.image.flatten import read_members
from steadlib.files import make_dirs, translate_os_errors
from steadlib.limits import MIB
from steadlib.version import VERSION

CACHE_DIR: Final = "cache/image-layers"  # The path is relative to the root.
UNUSED_MAX_S: Final = 14 * 86400  # After this time, a package is no longer being worked on.
FIELDS: Final = ("name", "mode", "uid", "gid", "mtime", "linkname", "size", "offset_data", "sparse")


class LayerCache:
    """The layers of one package, by the digest of their uncompressed content."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self.record_path = Path(f"{directory}.json")  # It describes an image that was received.
        self._intact: set[str] = set()

    def get_path(self, diff_id: str, suffix: str = "tar") -> Path:
        return self._directory / f"{diff_id.replace(':', '-')}.{suffix}"

    def has(self, diff_id: str) -> bool:
        if diff_id not in self._intact:
            with suppress(OSError):
                if self.get_path(diff_id, "crc").read_bytes() == self._compute_crc(diff_id):
                    self._intact.add(diff_id)
        return diff_id in self._intact

    def add(self, diff_id: str, copy_verified: Callable[[IO[bytes]], None]) -> None:
        get_fields = attrgetter(*FIELDS)
        path = self.get_path(diff_id)
        with translate_os_errors(path):
            try:
                with path.open("w+b") as layer, self.get_path(diff_id, "jsonl").open("w") as rows:
                    copy_verified(layer)
                    for member in read_members(layer):
                        print(json.dumps([ord(member.type), *get_fields(member)]), file=rows)
                self.get_path(diff_id, "crc").write_bytes(self._compute_crc(diff_id))
            except BaseException:
                path.unlink(missing_ok=True)  # The disk may be full.
                raise
        self._intact.add(diff_id)

    def list_members(self, diff_id: str) -> Iterator[tarfile.TarInfo]:
        with self.get_path(diff_id, "jsonl").open() as rows:
            for kind, *values in map(json.loads, rows):
                member = tarfile.TarInfo()
                member.type = bytes([kind])
                for name, value in zip(FIELDS, values, strict=True):
                    setattr(member, name, value)
                yield member

    def keep_only(self, diff_ids: Iterable[str]) -> None:
        kept = {self.get_path(diff_id).stem for diff_id in diff_ids}
        for path in list(self._directory.iterdir()):
            if path.stem not in kept:
                path.unlink()

    def _compute_crc(self, diff_id: str) -> bytes:
        crc = 0
        for suffix in ("tar", "jsonl"):
            with self.get_path(diff_id, suffix).open("rb") as file:
                while chunk := file.read(MIB):
                    crc = zlib.crc32(chunk, crc)
        return f"{VERSION} {diff_id} {crc}".encode()


@contextmanager
def lock_layer_cache(parent: Path, owner: str, now_s: float) -> Iterator[LayerCache]:
    """Yield the cache of a package, and delete the caches of packages that are no longer built."""
    make_dirs(parent, mode=0o700)
    with translate_os_errors(parent):
        lock = (parent / f"{owner}.lock").open("w")  # This also records the time of use.
    with lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        for path in parent.glob("*.lock"):
            with suppress(OSError), path.open("a") as other_lock:
                if path.stat().st_mtime < now_s - UNUSED_MAX_S:
                    fcntl.flock(other_lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                    shutil.rmtree(path.with_suffix(""))
        make_dirs(parent / owner)
        yield LayerCache(parent / owner)
