"""Compares `stead plan init` for Compose files with a release that read them itself.

The two versions run alternately. Stead uses its own Docker Compose, which the first run downloads.
"""

from __future__ import annotations

import argparse
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from benchmarks.quick import parse_arguments
from benchmarks.report.figure import record
from tests.support.paths import PROJECT
from tests.support.released.releases import STEAD, extract_release

EXTRA_S_MAX = 1.0
FILES = {
    "Dockerfile": 'FROM python:3.13-slim\nCOPY app.py /\nCMD ["python", "/app.py"]\n',
    "app.py": "print(1)\n",
    "compose.yaml": """
include: [servers.yaml]
services:
  web:
    build: .
    ports: ["8000:8000"]
    environment: {DATABASE_URL: "postgres://shop:${DB_PASSWORD}@db/shop"}
    volumes: ["uploads:/srv/uploads"]
  worker: {extends: web, command: python /worker.py}
volumes: {uploads: {}}
""",
    "servers.yaml": """
services:
  db: {image: "postgres:17", environment: {POSTGRES_PASSWORD: "${DB_PASSWORD}"}}
""",
    "compose.prod.yaml": "services: {web: {restart: always}}\n",
}


class Timing(NamedTuple):
    elapsed_s: float
    cpu_s: float


def time_init(code: Path, app_dir: Path) -> Timing:
    """Generate the plan with the Stead in `code`. The CPU time includes that of Compose."""
    shutil.rmtree(app_dir / "habitat", ignore_errors=True)
    environ = {**os.environ, "PYTHONPATH": str(code), "STEAD_ROOT": str(app_dir.with_name("root"))}
    environ.pop("PYTHONDONTWRITEBYTECODE", None)
    command = [sys.executable, *STEAD, "plan", "init", "--image=Dockerfile"]
    before, started = os.times(), time.monotonic()
    subprocess.run(command, cwd=app_dir, env=environ, check=True, capture_output=True)
    elapsed_s, after = time.monotonic() - started, os.times()
    user_s = after.children_user - before.children_user
    return Timing(elapsed_s, user_s + after.children_system - before.children_system)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--release", default="251fe427", help="the commit to compare with")
    parser.add_argument("--pairs", type=int, default=11)
    options = parse_arguments(parser, pairs=1)
    with tempfile.TemporaryDirectory(prefix="stead-compose-plan-") as name:
        app_dir = Path(name, "shop")
        app_dir.mkdir()
        for path, text in FILES.items():
            (app_dir / path).write_text(text)
        released = extract_release(options.release, Path(name))
        _warm_up, *pairs = (
            (time_init(released, app_dir), time_init(PROJECT, app_dir))
            for _ in range(options.pairs + 1)
        )
    for index, label in enumerate(("run time", "CPU time")):
        old, new = ([pair[side][index] for pair in pairs] for side in (0, 1))
        extra = [after - before for before, after in zip(old, new, strict=True)]
        record(f"Additional {label} of `stead plan init`", extra, "s", at_most=EXTRA_S_MAX)
        print(
            f"{label}: {statistics.median(old):.2f} s with {options.release}, "
            f"{statistics.median(new):.2f} s now; {statistics.median(extra):+.2f} s "
            f"({min(extra):+.2f} to {max(extra):+.2f}) at load {os.getloadavg()[0]:.1f}"
        )


if __name__ == "__main__":
    main()
