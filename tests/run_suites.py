"""Run suites one after another, even if some fail, and print one summary.

Usage: python -m tests.run_suites all | NAME...
"""

import argparse
import subprocess
import sys
import time
from collections.abc import Sequence

from tests.paths import PROJECT
from tests.suites import SUITES

HANG_S = 1500  # Ends hangs that pytest-timeout cannot interrupt. It exceeds every test's own limit.


def build_command(name: str) -> list[str]:
    suite = SUITES[name]
    return [
        *(sys.executable, "-P", "-m", "pytest", f"--suite={name}"),
        *(f"--numprocesses={suite.workers}", f"--dist={suite.dist}"),
        *("-o", f"faulthandler_timeout={HANG_S}", "-o", "faulthandler_exit_on_timeout=true"),
        # Hand out single tests in their collected order, which has the longest first.
        *("--maxschedchunk=1", "--no-loadscope-reorder"),
        *(f"tests/{path}" for path in suite.paths),
    ]


def run_suites(names: Sequence[str]) -> int:
    """Return the exit code, which is 1 if any suite failed."""
    results = []
    for name in names:
        started_at = time.monotonic()
        code = subprocess.run(build_command(name), cwd=PROJECT, check=False).returncode
        results.append((name, code, time.monotonic() - started_at))
    for name, code, duration_s in results:
        print(f"{name:14} {'FAILED' if code else 'passed'} {duration_s / 60:5.1f} min")
    return int(any(code for _, code, _ in results))


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("suite", nargs="+", choices=["all", *SUITES])
    requested = parser.parse_args().suite
    sys.exit(run_suites(list(SUITES) if "all" in requested else requested))
