"""Build one part of the bundle into the cache, for another process.

    python -m stead.bundle.worker ARCHITECTURE RELEASE PART

The build stops when the standard input closes, so it does not outlive its client.
"""

from __future__ import annotations

import os
import signal
import sys
import threading

from stead.bundle import provide
from steadlib.cli.console import show_error
from steadlib.errors import SteadError


def stop_at_end_of_input() -> None:
    os.read(0, 1)
    os.kill(os.getpid(), signal.SIGTERM)


def main(architecture: str, release: str, part: str) -> int:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    threading.Thread(target=stop_at_end_of_input, daemon=True).start()
    try:
        provide.check_bundle(architecture, release, part)
        provide.provide_bundle(architecture, release, part)
    except SteadError as error:
        show_error(error)
        return error.exit_code
    return 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
