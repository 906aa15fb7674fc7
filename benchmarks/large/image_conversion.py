"""Measure the work after one changed source file in a large image.

Requires root and Buildah. The time of `buildah build` is subtracted, and the export is included.
"""

from __future__ import annotations

import argparse
import json
import os
import shutil
import subprocess
import sys
import time
from pathlib import Path
from tempfile import TemporaryDirectory

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from benchmarks.large.image_update import MEASURE, PLAN, write_archive
from benchmarks.quick import parse_arguments
from benchmarks.report.figure import record
from tests.support.paths import PROJECT
from tests.support.released.releases import STEAD

TIMED_BUILDAH = """#!/bin/bash
[ "$1" = build ] || exec {program} "$@"
LC_ALL=C TIMEFORMAT='%R %U %S'
{{ time {program} "$@" 2>&1; }} 2>{home}/build-time
"""
PATCH = """import sys
from hart.package_patch import generate_patch
print(sum(map(len, generate_patch(*(open(path, "rb") for path in sys.argv[1:])))))"""
# Each metric has a label, a unit and a goal.
METRICS = (
    ("Conversion time", "s", None),
    ("CPU time of the conversion", "s", None),
    ("Conversion and patch time", "s", None),
    ("CPU time of the conversion and the patch", "s", None),
    ("Peak memory", "MB", 150),
)


def run(home: Path, *arguments: str) -> tuple[bytes, float, float, float]:
    """Run Python, and return its output, its elapsed time, its CPU time and its peak megabytes."""
    started_s = time.monotonic()
    output, kib, cpu_s = subprocess.check_output(
        [sys.executable, "-c", MEASURE, sys.executable, *arguments],
        cwd=home / "app",
        env=os.environ | {"PYTHONPATH": str(PROJECT)},
    ).rsplit(maxsplit=2)
    return output, time.monotonic() - started_s, float(cpu_s), int(kib) * 1024 / 1e6


def update(home: Path, artifacts: list[str]) -> tuple[float, ...]:
    """Change the source file, build, and return the METRICS unless it is the first build."""
    with (home / "app/main.py").open("a") as source:
        source.write("print('hello')\n")
    summary, elapsed_s, cpu_s, memory = run(home, *STEAD, "pkg", "build", "--json")
    artifacts.append(json.loads(summary)["artifact"])
    if len(artifacts) == 1:
        return ()
    build_s, *build_cpu_s = map(float, (home / "build-time").read_text().split())
    elapsed_s, cpu_s = elapsed_s - build_s, cpu_s - sum(build_cpu_s)
    _, patch_s, patch_cpu_s, patch_memory = run(home, "-c", PATCH, *artifacts[-2:])
    return elapsed_s, cpu_s, elapsed_s + patch_s, cpu_s + patch_cpu_s, max(memory, patch_memory)


def prepare(home: Path, buildah: str, size: int) -> None:
    (home / "buildah").write_text(TIMED_BUILDAH.format(program=buildah, home=home))
    (home / "buildah").chmod(0o755)
    (home / "storage.conf").write_text(
        f'[storage]\ndriver = "overlay"\ngraphroot = "{home}/graph"\nrunroot = "{home}/run"\n'
        '[storage.options.overlay]\nskip_mount_home = "true"\n'
    )
    os.environ.update(
        CONTAINERS_STORAGE_CONF=str(home / "storage.conf"),
        PATH=f"{home}:{os.environ['PATH']}",
        STEAD_IMAGE_BUILDER="buildah",
        STEAD_ROOT=str(home / "root"),
    )
    subprocess.check_output([sys.executable, *STEAD, "origin", "key", "generate", "bench"])
    write_archive(home / "base.tar", size, 1)
    base = subprocess.check_output([buildah, "pull", "-q", "oci-archive:base.tar"], cwd=home)
    (home / "app").mkdir()
    (home / "app/Dockerfile").write_bytes(b"FROM " + base + b"COPY main.py /app/\n")
    plan = PLAN.replace('archive = "image.tar"', 'dockerfile = "Dockerfile"')
    (home / "app/plan.toml").write_text(plan)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--megabytes", type=int, default=300)
    parser.add_argument("--runs", type=int, default=3)
    options = parse_arguments(parser, megabytes=2, runs=1)
    buildah = shutil.which("buildah")
    if buildah is None or os.geteuid() != 0:
        sys.exit("this benchmark requires root and Buildah")
    with TemporaryDirectory() as directory:
        home = Path(directory)
        prepare(home, buildah, options.megabytes * 10**6)
        artifacts: list[str] = []
        _, *runs = [update(home, artifacts) for _ in range(options.runs + 1)]
    for (label, unit, goal), *values in zip(METRICS, *runs, strict=True):
        record(label, values, unit, at_most=goal)
        print(f"{label}:", ", ".join(f"{value:.1f} {unit}" for value in values))


if __name__ == "__main__":
    main()
