"""Peak memory of each process that builds, publishes, fetches and installs a large package, in both formats.

    python benchmarks/package_memory.py [FORMAT …] [--megabytes 300] [--files 1]

The peak is `ru_maxrss` of the process, so it has all its threads. Everything is in a temporary directory on tmpfs, and ends with this
program.
"""

from __future__ import annotations

import argparse
import json
import os
import random
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.quick import arguments
from benchmarks.report.figure import record

STEAD = str(Path(sys.executable).with_name("stead"))
GOAL = 100  # MB
PLAN = """
[package]
name = "large"
version = "1.0"

[build]
network = false

[steps]
install = 'cp -r "{tree}" "$out/data"'
"""


def fill(tree: Path, megabytes: int, files: int) -> None:
    """Files that compress to half their size."""
    chance = random.Random(1)  # noqa: S311  the same content in every run
    block = b""
    for number in range(files):
        place = tree / f"{number % 500}" / f"{number}"
        place.parent.mkdir(parents=True, exist_ok=True)
        left = megabytes * 1_000_000 // files
        with place.open("wb") as out:
            while left:
                block = chance.randbytes(min(left, 100_000)) if left % 200_000 or not block else block
                left -= out.write(block[:left])


class Measured:
    """Runs the commands of one format, and prints what each needed."""

    def __init__(self, home: Path, name: str) -> None:
        self.home, self.name = home, name
        self.peaks: dict[str, float] = {}
        kept = {name: value for name, value in os.environ.items() if not name.startswith(("STEAD_", "HAB_", "PYTHON"))}
        self.env = kept | {"STEAD_ORIGIN": "bench"}

    def start(self, root: str, *command: str, **env: str) -> subprocess.Popen[str]:
        given = self.env | {"STEAD_ROOT": str(self.home / root)} | env
        return subprocess.Popen([STEAD, *command], env=given, cwd=self.home, stdout=subprocess.PIPE, text=True)

    def run(self, step: str, root: str, *command: str, **env: str) -> str:
        process = self.start(root, *command, **env)
        assert process.stdout is not None
        said = process.stdout.read()
        self.end(step, process)
        return said

    def end(self, step: str, process: subprocess.Popen[str]) -> None:
        """Wait for the process, and print its peak if the step has a name."""
        _, status, used = os.wait4(process.pid, 0)
        process.returncode = os.waitstatus_to_exitcode(status)
        if process.returncode:
            sys.exit(f"error: {process.args} ended with {process.returncode}")
        if step:
            self.peaks[step] = megabytes = used.ru_maxrss * 1024 / 1e6
            record(step, [megabytes], "MB", at_most=GOAL)
            print(f"{self.name:8} {step:22} {megabytes:5.0f} MB{'' if megabytes <= GOAL else '   more than ' + str(GOAL)}", flush=True)

    @contextmanager
    def depot(self) -> Iterator[str]:
        process = self.start("depot", "depot", "serve", "--port", "0", "--json")
        assert process.stdout is not None
        try:
            yield json.loads("".join(iter(process.stdout.readline, "}\n")) + "}")["url"]
        finally:
            process.send_signal(signal.SIGTERM)
            process.stdout.read()
            self.end("depot", process)


def measure(home: Path, format_: str) -> dict[str, float]:
    at = Measured(home, format_)
    at.run("", "publisher", "origin", "key", "generate", "bench")
    at.run("build", "publisher", "pkg", "build", "plan", "--format", format_)
    artifact = next((home / "results").glob("bench-large-*.hart"))
    with at.depot() as url:
        token = at.run("", "depot", "depot", "token", "create", "--account", "bench").split()[-1]
        publisher = {"STEAD_DEPOT_URL": url, "STEAD_TOKEN": token}
        at.run("", "publisher", "origin", "create", "bench", **publisher)
        at.run("publish", "publisher", "pkg", "upload", str(artifact), **publisher)
        host = {"STEAD_DEPOT_URL": url, "STEAD_KEYS": str(home / "publisher/cache/keys")}
        at.run("fetch", "host", "pkg", "download", "bench/large", "--channel", "unstable", **host)
        at.run("fetch and install", "other", "pkg", "install", "bench/large", "--channel", "unstable", **host)
    at.run("install from a file", "third", "pkg", "install", str(artifact), **host)
    return at.peaks


def main() -> int:
    options = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    options.add_argument("formats", nargs="*", metavar="FORMAT", help="stead, habitat")
    options.add_argument("--megabytes", type=int, default=300)
    options.add_argument("--files", type=int, default=1)
    given = arguments(options, megabytes=1)
    worst = 0.0
    for format_ in given.formats or ("stead", "habitat"):
        with tempfile.TemporaryDirectory(dir="/dev/shm", prefix="stead-memory-") as name:
            home = Path(name)
            tree = home / "publisher/cache/src/tree"  # steps can read the fetched sources
            fill(tree, given.megabytes, given.files)
            (home / "plan").mkdir()
            (home / "plan/plan.toml").write_text(PLAN.format(tree=tree))
            worst = max(worst, *measure(home, format_).values())
    return int(worst > GOAL)


if __name__ == "__main__":
    sys.exit(main())
