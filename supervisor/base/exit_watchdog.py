"""Force the supervisor to exit if its shutdown hangs, and record why it exited.

A task that ignores cancellation, or a thread that is blocked on a hung disk, would keep the process
alive without its main loop. The process would still respond to other hosts and hold leader leases.
A forced exit does not affect services, because they are children of the holder process, which is
also the supervisor's parent.
"""

from __future__ import annotations

import asyncio
import os
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from steadlib.errors import SteadError
from steadlib.files import write_atomic
from steadlib.limits import SUPERVISOR_EXIT_TIMEOUT_S
from supervisor.base.text import shorten_line

# The name of a file next to the holder's socket. It is removed once the next supervisor has
# started.
REASON_FILE: Final = "failed-start"
REASON_MAX: Final = 1000  # In bytes.


@contextmanager
def record_exit_reason(directory: Path) -> Iterator[None]:
    """Write the exception that terminates the supervisor to a file.

    The CLI reads this file because it cannot query a process that has exited.
    """
    try:
        yield
    except BaseException as error:
        first_error = get_first_exception(error)
        is_clean_exit = getattr(first_error, "code", None) == 0
        if not is_clean_exit:
            is_deliberate = hasattr(first_error, "code") and hasattr(first_error, "reason")
            if isinstance(first_error, SteadError) or is_deliberate:
                reason = str(first_error)
            else:
                reason = f"bug: {type(first_error).__name__}: {first_error}"
            with suppress(SteadError, OSError):
                write_atomic(
                    directory / REASON_FILE,
                    f"{shorten_line(reason, REASON_MAX)}\n".encode(),
                    mode=0o600,
                    durable=False,
                )
        raise


def get_first_exception(error: BaseException) -> BaseException:
    """Return the first leaf exception of a possibly nested exception group."""
    if isinstance(error, BaseExceptionGroup):
        return get_first_exception(error.exceptions[0])
    return error


def clear_exit_reason(directory: Path) -> None:
    """Remove the recorded exit reason after a successful start."""
    with suppress(OSError):
        (directory / REASON_FILE).unlink(missing_ok=True)


async def in_time(limit_s: float = SUPERVISOR_EXIT_TIMEOUT_S) -> None:
    """Wait until cancelled at shutdown, then give the process `limit_s` seconds to exit.

    The timer runs in a thread because the interpreter waits for hung threads after the event loop
    has closed.
    """
    try:
        await asyncio.get_running_loop().create_future()
    finally:
        timer = threading.Timer(limit_s, force_exit, (limit_s,))
        timer.daemon = True
        timer.start()


def force_exit(limit_s: float) -> None:
    os.write(
        2,
        (
            f"supervisor: forcing exit because a task or thread did not stop within {limit_s:g} s; "
            "services keep running\n"
        ).encode(),
    )
    os._exit(1)
