"""Run commands as an unprivileged user, because servers such as PostgreSQL refuse to run as
root.
"""

from __future__ import annotations

import os
import shutil
import subprocess
from functools import cache

NOBODY = ("unshare", "--user", "--map-user=65534", "--map-group=65534")


@cache
def get_unprivileged_prefix() -> tuple[str, ...]:
    """Return a command prefix that maps root to `nobody` and keeps access to root's files.

    The prefix is empty if the current user is not root, or if user namespaces are unavailable.
    """
    if os.geteuid() != 0 or shutil.which("unshare") is None:
        return ()
    return (
        NOBODY
        if subprocess.run([*NOBODY, "true"], capture_output=True, check=False).returncode == 0
        else ()
    )
