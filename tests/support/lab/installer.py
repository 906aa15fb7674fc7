"""DESCRIBE ME."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path


def install(source: str | Path, script: Path, prefix: Path) -> subprocess.CompletedProcess[str]:
    """As from a pipe."""
    env = {**os.environ, "PREFIX": str(prefix), "no_proxy": "127.0.0.1"}
    return subprocess.run(
        ["sh", "-s", source],
        input=script.read_text(),
        env=env,
        capture_output=True,
        text=True,
        check=False,
    )
