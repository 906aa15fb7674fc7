"""The garbage collector's settings for commands."""

import atexit
import gc
from typing import Final

ALLOCATIONS_PER_COLLECTION: Final = 20_000


def collect_less_often() -> None:
    """Avoid most collections during imports and at exit, which take a fifth of a short command."""
    gc.set_threshold(ALLOCATIONS_PER_COLLECTION)
    atexit.register(gc.freeze)
