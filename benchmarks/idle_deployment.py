"""Compares the time of a change to an idle service with that of Stead 0.5.0.

A stop may take 30 seconds instead of 8, but must not wait for a service that has no work. Each
version runs a fleet of three supervisors, and both get a new setting alternately.
"""

from __future__ import annotations

import argparse
import os
import statistics
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from benchmarks.quick import parse_arguments
from benchmarks.report.figure import RATIO, format_sides, record
from tests.support.released.fleet import GOOD_FILE, PLAN, Fleet, run_fleet
from tests.support.released.locked_hosts import CURRENT, Installations

VERSIONS = (CURRENT, "5c25f994")
PLANS = {"with exec": PLAN, "without exec": PLAN.replace("exec sleep", "sleep")}


def time_change(fleet: Fleet, word: str) -> float:
    """Return the seconds that `stead apply` takes to restart the service on all hosts."""
    started_s = time.perf_counter()
    fleet.apply(GOOD_FILE.replace("served", word), "--yes")
    return time.perf_counter() - started_s


def compare(directory: Path, plan: str, pair_count: int) -> list[list[float]]:
    with ExitStack() as stack:
        pythons = Installations(directory)
        fleets = [
            stack.enter_context(run_fleet(directory / f"fleet-{version}", pythons, version, plan))
            for version in VERSIONS
        ]
        for fleet in fleets:
            time_change(fleet, "first")  # This also replaces the rejected revision.
        words = [f"word{number}" for number in range(pair_count)]
        return [[time_change(fleet, word) for fleet in fleets] for word in words]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--pairs", type=int, default=5)
    options = parse_arguments(parser, pairs=1)
    for name, plan in PLANS.items():
        with tempfile.TemporaryDirectory(prefix="stead-idle-") as directory:
            pairs = compare(Path(directory), plan, options.pairs)
        ratios = [current / released for current, released in pairs]
        sides = format_sides(pairs, "s")
        label = f"A change to an idle service relative to Stead 0.5.0 ({name})"
        record(label, ratios, RATIO, at_most=1.05, sides=sides)
        print(
            f"{label}: {statistics.median(ratios):.2f} ({' and '.join(sides)}) "
            f"at load {os.getloadavg()[0]:.1f}"
        )


if __name__ == "__main__":
    main()
