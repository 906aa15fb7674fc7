"""The entry point of the supervisor process.

The holder starts this module as `python -P -m supervisor.run --root ROOT …`. The arguments are
defined in settings.py, and the supervisor itself is in daemon.py.

Do not rename this module. Its name is part of the command line of holders that are already running.
"""

from __future__ import annotations

import asyncio
import gc
import sys
from contextlib import suppress

from supervisor.base.cpu_priority import raise_cpu_priority

if __name__ == "__main__":
    raise_cpu_priority()  # A lease must outlast the following imports after a restart.
    gc.disable()  # Collections would take a tenth of the time of the following imports.

from steadlib.errors import SteadError
from supervisor.assembly import assemble
from supervisor.base import exit_watchdog
from supervisor.daemon import EndError, supervise
from supervisor.model.settings import parse

assemble()  # Import the features while the garbage collector is still disabled.


def main() -> int:
    settings = parse(sys.argv[1:])
    gc.collect()
    # Imported modules are never freed, so exclude them from full garbage collections, which block
    # the event loop.
    gc.freeze()
    gc.enable()
    try:
        with exit_watchdog.record_exit_reason(settings.holder_socket.parent):
            asyncio.run(supervise(settings))
    except BaseExceptionGroup as group:
        exit_requests, bugs = group.split(EndError)
        if exit_requests is None or bugs is not None:
            raise
        exit_request = exit_watchdog.get_first_exception(exit_requests)
        assert isinstance(exit_request, EndError)
        print_reason(exit_request.reason)
        return exit_request.code
    except SteadError as error:
        # Startup failed before the task group was entered, because the holder is missing or a disk
        # error occurred.
        print_reason(str(error))
    return 1


def print_reason(reason: str) -> None:
    with suppress(OSError):  # Standard error may be a file on a full disk.
        print(f"supervisor: {reason}", file=sys.stderr, flush=True)


if __name__ == "__main__":
    sys.exit(main())
