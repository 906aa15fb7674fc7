"""Briefly cache the metrics fetched from other hosts.

A live page reloads every second, but the metrics change only once a minute.
"""

from __future__ import annotations

from collections.abc import Hashable
from typing import Any, Final

TTL_S: Final = 20.0
# The maximum number of cached responses, enough for the pages of four large groups.
MAX_ENTRIES: Final = 128


class ResponseCache:
    def __init__(self) -> None:
        self._entries: dict[Hashable, tuple[float, Any]] = {}

    def get(self, request_key: Hashable, now: float) -> Any:
        """Return the cached response, or None if it is missing or has expired."""
        cached_at, response = self._entries.get(request_key, (now, None))
        return response if now - cached_at < TTL_S else None

    def keep(self, request_key: Hashable, response: Any, now: float) -> None:
        """Cache a response, and evict expired entries and the oldest ones beyond the limit."""
        fresh_entries = [
            (key, (cached_at, cached_response))
            for key, (cached_at, cached_response) in self._entries.items()
            if now - cached_at < TTL_S
        ]
        self._entries = dict(fresh_entries[-(MAX_ENTRIES - 1) :])
        self._entries[request_key] = (now, response)
