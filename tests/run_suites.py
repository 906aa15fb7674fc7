"""Run suites one after another, even if some fail, and print one summary.

Usage: python -m tests.run_suites all | NAME...
"""

import argparse
import os
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from xml.etree import ElementTree as ET

from tests.suites import SUITES
from tests.support.paths import PROJECT

HANG_S = 2900  # Ends hangs that pytest-timeout cannot interrupt. It exceeds the tests' own limits.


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


def run_suite(name: str) -> tuple[bool, str]:
    """Return whether a suite passed, and its summary. It fails if it skips all of its tests."""
    # Suites never use a real AWS account: a test that is killed would leave its resources there.
    env = os.environ | {"STEAD_TEST_AWS_ACCOUNT": ""}
    started_at = time.monotonic()
    with TemporaryDirectory() as directory:
        report = Path(directory, "report.xml")
        command = [*build_command(name), f"--junit-xml={report}"]
        code = subprocess.run(command, cwd=PROJECT, env=env, check=False).returncode
        counts = ET.parse(report).getroot()[0].attrib if report.exists() else {}
    total, skipped = (int(counts.get(key, 0)) for key in ("tests", "skipped"))
    minutes = (time.monotonic() - started_at) / 60
    return code == 0 and total > skipped, f"{minutes:5.1f} min {total:6} tests {skipped:4} skipped"


def run_suites(names: Sequence[str]) -> int:
    """Return the exit code, which is 1 if any suite failed."""
    results = {name: run_suite(name) for name in names}
    for name, (has_passed, summary) in results.items():
        print(f"{name:14} {'passed' if has_passed else 'FAILED'} {summary}")
    return 0 if all(has_passed for has_passed, _ in results.values()) else 1


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("suite", nargs="+", choices=["all", *SUITES])
    requested = parser.parse_args().suite
    sys.exit(run_suites(list(SUITES) if "all" in requested else requested))
