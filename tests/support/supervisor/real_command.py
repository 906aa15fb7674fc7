"""Run `stead` commands against a real supervisor."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

from hart.root import Root
from tests.support import forked

STEAD = str(Path(sys.executable).with_name("stead"))


def stead(root: Root, *arguments: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
    clean_env = {
        name: value for name, value in os.environ.items() if not name.startswith(("STEAD_", "HAB_"))
    }
    return forked.stead(
        *arguments, env={**clean_env, "STEAD_ROOT": str(root.path)}, stdin=stdin, timeout_s=90
    )
