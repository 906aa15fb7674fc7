"""The lock that lets one command at a time change a host or use a build directory."""

from __future__ import annotations

import fcntl
import os
import time
from collections.abc import Callable


def take_lock(path: str, owner_description: str, report: Callable[[str], None]) -> int:
    """Block until the lock is acquired, and return the descriptor that holds it until it is closed.

    `owner_description` describes this process. It is stored in the lock file for waiting processes
    to report.
    """
    descriptor = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
    reported_owner = ""
    while True:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            break
        except BlockingIOError:
            current_owner = os.pread(descriptor, 500, 0).decode(errors="replace")
            if current_owner and current_owner != reported_owner:
                report(f"waiting for {current_owner}")
                reported_owner = current_owner
            time.sleep(0.1)
    os.ftruncate(descriptor, 0)
    os.pwrite(descriptor, owner_description.encode(), 0)
    return descriptor
