"""DESCRIBE ME."""

from __future__ import annotations

import subprocess
import sys
import tempfile

import pytest


def usable() -> str:
    """Why this host has no groups for us; empty when it has."""
    # in a process of its own: it may move itself to a leaf
    with tempfile.TemporaryDirectory() as state:
        code = (
            "import sys; from supervisor.holder.cgroup_site import find_site; "
            "s = find_site(sys.argv[1]); print(s.describe()); s.remove_if_empty()"
        )
        said = subprocess.run(
            [sys.executable, "-P", "-c", code, state],
            capture_output=True,
            text=True,
            check=True,
            timeout=20,
        ).stdout
    return said if said.startswith("session only") else ""


needs_groups = pytest.mark.skipif(bool(why := usable()), reason=why or "-")
