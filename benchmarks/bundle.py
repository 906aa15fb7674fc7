"""Measure the time to build the bundle for one host with cold caches, without and with a domain.

    python benchmarks/bundle.py [--only plain|domain] [--baseline COMMIT]

It needs the package registries and 5 GiB in the temporary directory. `--baseline` also builds the
bundle of a commit that compiles all programs, such as 89ebd8b4, and reports the ratios.
"""

from __future__ import annotations

import argparse
import os
import platform
import resource
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from benchmarks.quick import parse_arguments
from benchmarks.report.figure import RATIO, record
from tests.support.paths import PROJECT

RELEASE = "20260101000000"
# These are the calls that `stead up` makes.
BUILD = """
import sys
from stead.project.bundles.builds import Builds
architecture, release, *programs = sys.argv[1:]
builds = Builds(architecture, release, None)
try:
    for part in programs:
        builds.start(part)
    for part in ("base", *programs):
        builds.provide(part)
finally:
    builds.close()
"""
BUILD_BASELINE = "import sys, stead.bundle.provide as p; p.provide_bundle(*sys.argv[1:])"
# Each case has a title, its programs, and the goal for its ratio to the baseline.
CASES = {"plain": ("without a domain", [], 0.2), "domain": ("with a domain", ["web-server"], 0.6)}


def measure(title: str, checkout: Path, script: str, *programs: str) -> float:
    """Run a build with empty caches, and return its duration in seconds."""
    with tempfile.TemporaryDirectory(prefix="stead-bundle-") as directory:
        names = ("XDG_CACHE_HOME", "GOMODCACHE", "GOCACHE", "PIP_CACHE_DIR")
        caches = {name: f"{directory}/{name}" for name in names}
        environ = os.environ | caches | {"PYTHONPATH": str(checkout)}
        command = [sys.executable, "-c", script, platform.machine(), RELEASE, *programs]
        started_at, cpu_before_s = time.monotonic(), read_cpu_s()
        subprocess.run(command, cwd=checkout, env=environ, check=True)
        elapsed_s = time.monotonic() - started_at
    print(f"{title}: {elapsed_s:.0f} s, {read_cpu_s() - cpu_before_s:.0f} s of CPU", flush=True)
    record(f"time to build the bundle {title}", [elapsed_s], "s")
    return elapsed_s


def read_cpu_s() -> float:
    return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])


def measure_baseline(commit: str) -> float:
    with tempfile.TemporaryDirectory(prefix="stead-baseline-") as directory:
        files = subprocess.check_output(["git", "archive", commit], cwd=PROJECT)
        subprocess.run(["tar", "-xC", directory], input=files, check=True)
        return measure(f"of {commit}", Path(directory), BUILD_BASELINE)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", choices=CASES)
    parser.add_argument("--baseline", metavar="COMMIT")
    args = parse_arguments(parser, only="plain", baseline=None)
    baseline_s = measure_baseline(args.baseline) if args.baseline else None
    for title, programs, goal in [CASES[args.only]] if args.only else CASES.values():
        elapsed_s = measure(title, PROJECT, BUILD, *programs)
        if baseline_s:
            ratio = elapsed_s / baseline_s
            print(f"{title}: {ratio:.2f} of the baseline (goal: at most {goal})")
            record(f"time {title}, relative to {args.baseline}", [ratio], RATIO, at_most=goal)


if __name__ == "__main__":
    main()
