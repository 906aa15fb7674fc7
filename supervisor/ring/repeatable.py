"""Change a document of the ring that others write, too.

A write names the revision that it was made from, and is refused if another one came first. That is common: the host itself stores the
progress of a restore, or the use of a token. A command is then decided again, as if it had arrived a moment later.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TypeVar

from hart.errors import ConflictError
from hart.limits import RING_WRITE_TRIES

T = TypeVar("T")


async def afresh(attempt: Callable[[], Awaitable[T]]) -> T:
    """Repeat it while its write meets a newer revision. It reads, checks and writes; it does nothing before that must not be repeated."""
    for _ in range(RING_WRITE_TRIES - 1):
        try:
            return await attempt()
        except ConflictError as error:
            if not is_stale(error):
                raise
    return await attempt()


def is_stale(error: ConflictError) -> bool:
    """Whether a write was refused only because another one came first."""
    return "current" in error.data
