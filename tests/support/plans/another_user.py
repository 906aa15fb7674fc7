"""Commands of root as those of an ordinary user: servers such as PostgreSQL refuse to run as
root.
"""

from __future__ import annotations

import os
import shutil
import subprocess
from functools import cache

NOBODY = ("unshare", "--user", "--map-user=65534", "--map-group=65534")


@cache
def another_user() -> tuple[str, ...]:
    """What stands in front of the command. The user has the same files. Empty if nothing is needed,
    or this system cannot.
    """
    if os.geteuid() != 0 or shutil.which("unshare") is None:
        return ()
    return (
        NOBODY
        if subprocess.run([*NOBODY, "true"], capture_output=True, check=False).returncode == 0
        else ()
    )
