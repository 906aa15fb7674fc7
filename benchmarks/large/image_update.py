"""Measure the packaging of a large image, and the patch after one of its source files changes.

The image holds real files of this machine. The changed file lies in the middle, and all files after
it get new timestamps, as they do if a Dockerfile installs its dependencies after `COPY . .`.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
import sysconfig
import time
from pathlib import Path
from tempfile import TemporaryDirectory

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from benchmarks.quick import parse_arguments
from benchmarks.report.figure import record
from hart.package_patch import generate_patch
from tests.support.packages.oci_archive import Layout, file, make_layer
from tests.support.supervisor.real_supervisor import STEAD

PLAN = (
    '[package]\norigin = "bench"\nname = "image"\nversion = "1"\n[image]\narchive = "image.tar"\n'
)
# A child inherits the peak memory of its parent, so a small process must start the build.
MEASURE = """import resource, subprocess, sys
subprocess.run(sys.argv[1:], check=True)
usage = resource.getrusage(resource.RUSAGE_CHILDREN)
print(usage.ru_maxrss, usage.ru_utime + usage.ru_stime)"""


def collect_layer(directory: str, size: int, mtime: int) -> bytes:
    members = []
    for path in sorted(Path(directory).rglob("*")):
        is_readable = os.access(path, os.R_OK) and not path.is_symlink() and path.is_file()
        if is_readable and path.stat().st_size < size and path.suffix != ".pyc":
            members.append(file(str(path), path.read_bytes(), mtime=mtime))
            size -= path.stat().st_size
    return make_layer(*members)


def write_archive(path: Path, size: int, version: int) -> None:
    layers = [
        collect_layer(f"/usr/lib/{os.uname().machine}-linux-gnu", size // 2, 0),
        make_layer(file("app/main.py", b"print('hello')\n" * 100 * version)),
        collect_layer(sysconfig.get_path("purelib"), size // 2, version),
    ]
    layout = Layout()
    layout.write(path, layout.add_image(layers, {"Cmd": ["/app/main.py"]}, compress=bytes))
    print(f"image {version}: {path.stat().st_size / 1e6:.0f} MB", flush=True)


def report(name: str, value: float, unit: str, at_most: float | None = None) -> None:
    record(name, [value], unit, at_most=at_most)
    print(f"{name}: {value:.3g} {unit}", flush=True)


def build(home: Path, *options: str, label: str = "") -> Path:
    command = [sys.executable, "-c", MEASURE, *STEAD, "pkg", "build", "--json", *options]
    started_s = time.monotonic()
    summary, kib, cpu_s = subprocess.check_output(command, cwd=home / "app").rsplit(maxsplit=2)
    if label:
        report(f"Packaging time, {label}", time.monotonic() - started_s, "s", 10)
        report(f"CPU time, {label}", float(cpu_s), "s")
        report(f"Peak memory, {label}", int(kib) * 1024 / 1e6, "MB", 150)
    return Path(json.loads(summary)["artifact"])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--megabytes", type=int, default=300)
    size = parse_arguments(parser, megabytes=2).megabytes * 10**6
    with TemporaryDirectory() as directory:
        home = Path(directory)
        os.environ["STEAD_ROOT"] = str(home / "root")
        subprocess.check_output([*STEAD, "origin", "key", "generate", "bench"])
        (home / "app").mkdir()
        (home / "app/plan.toml").write_text(PLAN)
        write_archive(home / "app/image.tar", size, 1)
        old = build(home)
        write_archive(home / "app/image.tar", size, 2)
        new = build(home, label="changed image")
        with old.open("rb") as old_file, new.open("rb") as new_file:
            patch_size = sum(map(len, generate_patch(old_file, new_file)))
        report("Patch relative to the package", 100 * patch_size / new.stat().st_size, "%", 5)


if __name__ == "__main__":
    main()
