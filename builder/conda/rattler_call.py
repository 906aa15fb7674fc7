"""Run a coroutine that awaits rattler."""

from __future__ import annotations

import asyncio
import atexit
import time
from collections.abc import Coroutine
from typing import Any, Final

# The Rust thread that delivers a result crashes the process if Python exits before that thread has
# left the interpreter. rattler offers no way to join it.
SETTLE_S: Final = 0.2


def run_rattler[T](coroutine: Coroutine[Any, Any, T]) -> T:
    try:
        return asyncio.run(coroutine)
    finally:
        settled_at = time.monotonic() + SETTLE_S
        atexit.register(lambda: time.sleep(max(0, settled_at - time.monotonic())))
