"""Keep what a benchmark's killed servers leave behind away from the rest of the machine."""

from __future__ import annotations

import os
import signal
import subprocess
import sys


def enter_private_mounts() -> None:
    """Give this process its own shared memory and names of network namespaces. It requires root.

    Call this before any thread starts.
    """
    os.unshare(os.CLONE_NEWNS | os.CLONE_NEWIPC)
    subprocess.run(["mount", "--make-rprivate", "/"], check=True)
    for directory in ("/dev/shm", "/run/netns"):  # noqa: S108
        subprocess.run(["mount", "--mkdir", "-t", "tmpfs", "tmpfs", directory], check=True)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # Unwind, so that the hosts are killed.
