"""A helper that runs install.sh, the installation script of a Stead release."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path


def install(source: str | Path, script: Path, prefix: Path) -> subprocess.CompletedProcess[str]:
    """Install the release at `source` into `prefix`, piping the script to `sh` as `curl` would."""
    env = {**os.environ, "PREFIX": str(prefix), "no_proxy": "127.0.0.1"}
    return subprocess.run(
        ["sh", "-s", source],
        input=script.read_text(),
        env=env,
        capture_output=True,
        text=True,
        check=False,
    )
