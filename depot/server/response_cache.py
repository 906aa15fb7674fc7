"""An in-memory cache of HTTP responses that is invalidated when the catalog changes.

The cache key is the raw request head (the request line and all headers), so requests that share an
entry have the same access rights, target, conditions and format. Requests with a token are not
cached, because tokens expire. Neither are requests with a body, because the body is not part of the
key.

Every catalog write invalidates the whole cache before the write is acknowledged. Writes by other
servers that share a PostgreSQL catalog invalidate it a moment later.

packages.py and downloads.py decide which responses are cacheable, and connection.py serves them.
"""

from __future__ import annotations

from collections.abc import Callable
from email.utils import formatdate
from functools import lru_cache
from typing import BinaryIO, Final, TypeAlias

from msgspec import Struct

from steadlib import limits

_DATE: Final = b"\r\nDate: "
_DATE_LENGTH: Final = 29  # Every HTTP date has this length (RFC 9110, section 5.6.7).
# Returns the body as bytes, as an open file if it is large, or None if the file has changed.
ReadBody: TypeAlias = Callable[[], bytes | BinaryIO | None]
# The memory used by a cache entry in addition to its contents, in bytes.
ENTRY_OVERHEAD_BYTES: Final = 300


class CachedResponse(Struct, frozen=True):
    """A cached response, split around the value of its Date header.

    A download's body is not cached. Instead, `read_body` reads the file for each request.
    """

    before_date: bytes  # The response up to and including `Date: `.
    after_date: bytes  # The rest of the response, following the date.
    read_body: ReadBody | None

    def size(self, head: bytes) -> int:
        return ENTRY_OVERHEAD_BYTES + len(head) + len(self.before_date) + len(self.after_date)


class ResponseCache:
    """A cache of responses keyed by request head, which evicts the oldest entries first.

    `get_catalog_version` returns the catalog's change count, and `now_us` returns the current time.
    """

    def __init__(self, get_catalog_version: Callable[[], int], now_us: Callable[[], int]) -> None:
        self._get_catalog_version, self._now_us = get_catalog_version, now_us
        self._catalog_version = get_catalog_version()
        self._entries: dict[bytes, CachedResponse] = {}
        self._size = 0
        self.hits = 0  # The number of cache hits.

    def find(self, head: bytes) -> tuple[bytes, BinaryIO | None] | None:
        """Return the cached response to a request, or None if there is no valid entry.

        The result is a pair of the response bytes and, for a large body, the file to send next.
        """
        entry = self._entries.get(head)
        if entry is None or self._clear_if_outdated():
            return None
        body = b"" if entry.read_body is None else entry.read_body()
        if body is None:
            return None
        self.hits += 1
        parts = entry.before_date, self.date(), entry.after_date
        if isinstance(body, bytes):
            return b"".join((*parts, body)), None
        return b"".join(parts), body

    def date(self) -> bytes:
        """Return the current time formatted for the Date header."""
        return format_http_date(self._now_us() // 1_000_000)

    def add(
        self,
        head: bytes,
        response: bytes,
        *,
        catalog_version: int,
        read_body: ReadBody | None = None,
    ) -> None:
        """Cache a response, which must not include the body if `read_body` is given.

        `catalog_version` is the catalog's change count from before the response's data was read.
        """
        self._clear_if_outdated()
        if catalog_version != self._catalog_version or head in self._entries:
            return
        date_offset = response.index(_DATE) + len(_DATE)
        entry = CachedResponse(
            response[:date_offset], response[date_offset + _DATE_LENGTH :], read_body
        )
        size = entry.size(head)
        if size > limits.CACHED_RESPONSE_MAX:
            return
        self._entries[head] = entry
        self._size += size
        while self._size > limits.RESPONSE_CACHE_BYTES:
            oldest = next(iter(self._entries))
            self._size -= self._entries.pop(oldest).size(oldest)

    def _clear_if_outdated(self) -> bool:
        """Clear the cache if the catalog has changed, and return whether it was cleared."""
        change_count = self._get_catalog_version()
        if change_count == self._catalog_version:
            return False
        self._catalog_version = change_count
        self._size = 0
        self._entries.clear()
        return True


@lru_cache(maxsize=1)
def format_http_date(now_s: int) -> bytes:
    return formatdate(now_s, usegmt=True).encode()
