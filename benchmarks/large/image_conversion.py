"""Compare the work after one changed source file in a large image with an earlier release's.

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
from tests.support.released.releases import STEAD, extract_release

TIMED_BUILDAH = """#!/bin/bash
[ "$1" = build ] || exec {program} "$@"
LC_ALL=C TIMEFORMAT='%R %U %S'
{{ time {program} "$@" 2>&1; }} 2>{home}/build-time
"""
PATCH = """import sys
from hart.package_patch import generate_patch
print(sum(map(len, generate_patch(*(open(path, "rb") for path in sys.argv[1:])))))"""
# Each metric has a label, a unit and a goal relative to the earlier release.
METRICS = (
    ("Conversion time", "s", 0.4),
    ("CPU time of the conversion", "s", None),
    ("Conversion and patch time", "s", 0.4),
    ("CPU time of the conversion and the patch", "s", None),
    ("Peak memory", "MB", None),
)


def run(code: Path, home: Path, *arguments: str) -> tuple[bytes, float, float, float]:
    """Run Python, and return its output, its elapsed time, its CPU time and its peak megabytes."""
    started_s = time.monotonic()
    output, kib, cpu_s = subprocess.check_output(
        [sys.executable, "-c", MEASURE, sys.executable, *arguments],
        cwd=home / "app",
        env=os.environ | {"PYTHONPATH": str(code)},
    ).rsplit(maxsplit=2)
    return output, time.monotonic() - started_s, float(cpu_s), int(kib) * 1024 / 1e6


def update(code: Path, home: Path, artifacts: list[str]) -> tuple[float, ...]:
    """Change the source file, build, and return the METRICS unless it is the first build."""
    with (home / "app/main.py").open("a") as source:
        source.write("print('hello')\n")
    summary, elapsed_s, cpu_s, memory = run(code, home, *STEAD, "pkg", "build", "--json")
    artifacts.append(json.loads(summary)["artifact"])
    if len(artifacts) == 1:
        return ()
    build_s, *build_cpu_s = map(float, (home / "build-time").read_text().split())
    elapsed_s, cpu_s = elapsed_s - build_s, cpu_s - sum(build_cpu_s)
    _, patch_s, patch_cpu_s, patch_memory = run(code, home, "-c", PATCH, *artifacts[-2:])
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
    parser.add_argument("--pairs", type=int, default=3)
    parser.add_argument("--against", default="9d43c1ec", help="the commit to compare with")
    options = parse_arguments(parser, megabytes=2, pairs=1)
    buildah = shutil.which("buildah")
    if buildah is None or os.geteuid() != 0:
        sys.exit("this benchmark requires root and Buildah")
    with TemporaryDirectory() as directory:
        home = Path(directory)
        prepare(home, buildah, options.megabytes * 10**6)
        artifacts: dict[Path, list[str]] = {PROJECT: [], extract_release(options.against, home): []}
        _, *pairs = [
            [update(code, home, built) for code, built in artifacts.items()]
            for _ in range(options.pairs + 1)
        ]
    for number, (label, unit, goal) in enumerate(METRICS):
        values = [(new[number], old[number]) for new, old in pairs]
        record(label, (new for new, _ in values), unit, at_most=150 if unit == "MB" else None)
        ratios = (new / old for new, old in values)
        record(f"{label} relative to {options.against}", ratios, "", at_most=goal)
        print(f"{label}:", ", ".join(f"{new:.1f} against {old:.1f} {unit}" for new, old in values))


if __name__ == "__main__":
    main()
