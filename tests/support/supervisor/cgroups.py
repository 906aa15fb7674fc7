"""A pytest mark that skips tests on hosts where Stead cannot create cgroups."""

from __future__ import annotations

import subprocess
import sys
import tempfile

import pytest


def explain_missing_cgroups() -> str:
    """Return the reason why cgroups are unavailable, or an empty string if they are available."""
    # Probe in a subprocess, because find_cgroup_parent() may move its caller to a leaf cgroup.
    with tempfile.TemporaryDirectory() as state:
        code = (
            "import sys; from supervisor.holder.cgroup_setup import find_cgroup_parent; "
            "s = find_cgroup_parent(sys.argv[1]); print(s.describe()); s.remove_if_empty()"
        )
        description = subprocess.run(
            [sys.executable, "-P", "-c", code, state],
            capture_output=True,
            text=True,
            check=True,
            timeout=20,
        ).stdout
    return description if description.startswith("session only") else ""


needs_cgroups = pytest.mark.skipif(
    bool(skip_reason := explain_missing_cgroups()), reason=skip_reason or "-"
)
