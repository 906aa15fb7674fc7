"""Remember the requests and connections that have succeeded, so that few are repeated."""

from __future__ import annotations

from collections.abc import Hashable

from supervisor.base import clock


class Successes:
    """The time of each recent success. Only the keys that the last run has used are kept."""

    def __init__(self) -> None:
        self._earlier: dict[Hashable, float] = {}
        self._current: dict[Hashable, float] = {}

    def begin_run(self) -> None:
        self._earlier, self._current = self._current, {}

    def clear(self) -> None:
        self._earlier, self._current = {}, {}

    def record(self, key: Hashable) -> None:
        self._current[key] = clock.now()

    def is_recent(self, key: Hashable, age_max_s: float) -> bool:
        at = self._earlier.get(key)
        if at is None or clock.now() - at > age_max_s:
            return False
        self._current[key] = at
        return True
