"""Retry changes to ring documents that conflict with concurrent writes.

Each write names the revision on which it is based, and is rejected if another write came first.
This is common, because the host itself writes documents, for example to record the progress of a
restore or the use of a token. The command is then evaluated again as if it had arrived slightly
later.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Coroutine
from functools import wraps
from typing import Any, Final

from steadlib.errors import ConflictError

# The maximum number of attempts. Up to this many concurrent commands can all succeed.
RING_WRITE_TRIES: Final = 100


def retry_on_stale_write[**P, T](
    attempt: Callable[P, Awaitable[T]],
) -> Callable[P, Coroutine[Any, Any, T]]:
    """Decorate a coroutine function so that it is retried after a stale write.

    The function should read, validate and then write. Everything that it does before the write must
    be safe to repeat.
    """

    @wraps(attempt)
    async def run(*arguments: P.args, **named: P.kwargs) -> T:
        for _ in range(RING_WRITE_TRIES - 1):
            try:
                return await attempt(*arguments, **named)
            except ConflictError as error:
                if not is_stale(error):
                    raise
        return await attempt(*arguments, **named)

    return run


def is_stale(error: ConflictError) -> bool:
    """Return whether a write was rejected only because another write came first."""
    return error.data.get("stale") is True
