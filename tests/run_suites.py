"""Run suites one after another, even if some fail, and print one summary.

Usage: python -m tests.run_suites all | NAME...
"""

import argparse
import subprocess
import sys
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from xml.etree import ElementTree as ET

from tests.suites import SUITES
from tests.support.build_cache import BUILD_S_MAX
from tests.support.paths import PROJECT

EXIT_NO_TESTS = 5  # With `-k`, a shard may have no test.
# Ends hangs that pytest-timeout cannot interrupt. It exceeds the limits of a test and its builds.
HANG_S = 2900 + BUILD_S_MAX


def build_commands(name: str) -> list[list[str]]:
    """Return the pytest commands of a suite, which run concurrently."""
    suite = SUITES[name]
    command = [
        *(sys.executable, "-P", "-m", "pytest", f"--suite={name}"),
        *("-o", f"faulthandler_timeout={HANG_S}", "-o", "faulthandler_exit_on_timeout=true"),
        *(f"tests/{path}" for path in suite.paths),
    ]
    if suite.dist == "shards":
        # These variables give each worker its own range of ports.
        env = ("env", f"PYTEST_XDIST_WORKER_COUNT={suite.workers}")
        return [
            [*env, f"PYTEST_XDIST_WORKER=gw{index}", *command, "--quiet", f"--shard={index}"]
            for index in range(suite.workers)
        ]
    # Hand out single tests in their collected order, which has the longest first.
    scheduling = (f"--dist={suite.dist}", "--maxschedchunk=1", "--no-loadscope-reorder")
    return [[*command, f"--numprocesses={suite.workers}", *scheduling]]


def run_pytest(command: list[str], *, buffers_output: bool) -> tuple[bool, int, int]:
    """Return whether pytest reported no failure, and the numbers of all and of skipped tests."""
    with TemporaryDirectory() as directory:
        report, log = Path(directory, "report.xml"), Path(directory, "output")
        with log.open("wb") as file:
            code = subprocess.call(
                [*command, f"--junit-xml={report}"],
                cwd=PROJECT,
                stdout=file if buffers_output else None,
            )
        print(log.read_text(errors="replace"), end="", flush=True)
        counts = ET.parse(report).getroot()[0].attrib if report.exists() else {}
    return code in (0, EXIT_NO_TESTS), int(counts.get("tests", 0)), int(counts.get("skipped", 0))


def run_suite(name: str) -> tuple[bool, str]:
    """Return whether a suite passed, and its summary. It fails if it skips all of its tests."""
    commands, started_at = build_commands(name), time.monotonic()
    with ThreadPoolExecutor(len(commands)) as pool:
        results = pool.map(partial(run_pytest, buffers_output=len(commands) > 1), commands)
    successes, total, skipped = map(sum, zip(*results, strict=True))
    minutes = (time.monotonic() - started_at) / 60
    has_passed = successes == len(commands) and total > skipped
    return has_passed, f"{minutes:5.1f} min {total:6} tests {skipped:4} skipped"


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
