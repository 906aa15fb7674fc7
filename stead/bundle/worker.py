"""Build one part of the bundle for another process, which may be on another machine.

    python -m stead.bundle.worker ARCHITECTURE RELEASE PART [--send]

The output is the build's log, then `RESULT_PREFIX` with the checksum on one line, and with `--send`
the archive. The build stops when the standard input closes, so it does not outlive its client.
"""

from __future__ import annotations

import os
import shutil
import signal
import sys
import threading
from contextlib import suppress
from pathlib import Path
from typing import Final

from stead.bundle import provide
from steadlib.cli.console import show_error
from steadlib.errors import SteadError

RESULT_PREFIX: Final = b"stead-bundle "


def stop_at_end_of_input() -> None:
    os.read(0, 1)
    os.kill(os.getpid(), signal.SIGTERM)


def main(architecture: str, release: str, part: str, *options: str) -> int:
    os.dup2(1, 2)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    threading.Thread(target=stop_at_end_of_input, daemon=True).start()
    # A host's services take precedence over the compiler, for both CPU time and memory.
    if "--send" in options:
        os.nice(10)
        with suppress(OSError):
            Path("/proc/self/oom_score_adj").write_text("1000")
    try:
        provide.check_bundle(architecture, release, part)
        path, checksum = provide.provide_bundle(architecture, release, part)
    except SteadError as error:
        show_error(error)
        return error.exit_code
    sys.stdout.buffer.write(RESULT_PREFIX + f"{checksum}\n".encode())
    if "--send" in options:
        with path.open("rb") as file:
            shutil.copyfileobj(file, sys.stdout.buffer)
    return 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
