"""Measure the time to build the bundle for one host with cold caches, without and with a domain.

    python benchmarks/bundle.py [--only plain|domain]

It needs the package registries and 5 GiB in the temporary directory.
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
from benchmarks.report.figure import record
from tests.support.paths import PROJECT

RELEASE = "20260101000000"
# These are the calls that `stead up` makes.
BUILD = """
import sys
from stead.hosts.bundles.builds import Builds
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
# Each case has a title and its programs.
CASES = {"plain": ("without a domain", []), "domain": ("with a domain", ["web-server"])}


def measure(title: str, programs: list[str]) -> None:
    """Run a build with empty caches, and report its duration."""
    with tempfile.TemporaryDirectory(prefix="stead-bundle-") as directory:
        names = ("XDG_CACHE_HOME", "GOMODCACHE", "GOCACHE", "PIP_CACHE_DIR")
        caches = {name: f"{directory}/{name}" for name in names}
        environ = os.environ | caches | {"PYTHONPATH": str(PROJECT)}
        command = [sys.executable, "-c", BUILD, platform.machine(), RELEASE, *programs]
        started_at, cpu_before_s = time.monotonic(), read_cpu_s()
        subprocess.run(command, cwd=PROJECT, env=environ, check=True)
        elapsed_s = time.monotonic() - started_at
    print(f"{title}: {elapsed_s:.0f} s, {read_cpu_s() - cpu_before_s:.0f} s of CPU", flush=True)
    record(f"time to build the bundle {title}", [elapsed_s], "s")


def read_cpu_s() -> float:
    return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", choices=CASES)
    args = parse_arguments(parser, only="plain")
    for title, programs in [CASES[args.only]] if args.only else CASES.values():
        measure(title, programs)


if __name__ == "__main__":
    main()
