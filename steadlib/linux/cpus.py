"""Count CPUs on Linux and on macOS, which has no CPU affinity."""

from __future__ import annotations

import os


def count_cpus() -> int:
    """Return the number of CPUs that this process may use."""
    return os.process_cpu_count() or 1
