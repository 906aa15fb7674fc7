"""The free space of a file system."""

from __future__ import annotations

from msgspec import Struct


class DiskSpace(Struct, frozen=True, kw_only=True):
    """The free and the total bytes, and the free inodes if the file system counts them."""

    free: int
    size: int
    inodes: int | None = None
