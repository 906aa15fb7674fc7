"""Compare building and installing packages with plain tar and a compressor.

    python benchmarks/packages.py [ROW …] [--pairs 7] [--directory DIR] [--disk]

The goals apply only on tmpfs. On a disk, Stead calls fsync and tar does not.
"""

from __future__ import annotations

import argparse
import os
import resource
import shlex
import shutil
import statistics
import subprocess
import sys
import sysconfig
import tempfile
import time
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from itertools import cycle
from pathlib import Path
from random import Random
from typing import NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.quick import parse_arguments
from benchmarks.report.figure import RATIO, format_sides, record

STEAD = str(Path(sys.executable).with_name("stead"))
MB = 1_000_000
DEFAULT_SIZE_MB, DEFAULT_FILE_COUNT = 100, 2500
DEFAULT_DIRECTORY = Path("/dev/shm")  # noqa: S108  Only the parent of a private directory.
MEMORY_FILESYSTEMS = ("tmpfs", "ramfs")
ROWS = ("build", "default", "changed", "install", "install-habitat", "small")
PACK_TOOLS = "`tar`, `zstd -3 -T2` and `b2sum`"
TIME_GOALS = {  # Maps a row to its label on the results page and its maximum ratio.
    "build": (
        f"Time to build a new plan, in Stead's format, relative to {PACK_TOOLS}",
        2.0,
    ),
    "default": (
        f"Time for a first build in both formats relative to {PACK_TOOLS}",
        9.0,
    ),
    "changed": (
        f"Time to rebuild both formats after changing one file relative to {PACK_TOOLS}",
        4.0,
    ),
    "install": (
        "Time to verify and install relative to `zstd -d` and `tar x`, which verify nothing",
        2.0,
    ),
}
# From this size on, Python's startup no longer matters, so `build` and `install` have a lower goal.
LARGE_SIZE_MB, LARGE_GOALS = 1000, {"build": 1.5, "install": 1.25}
SIZE_GOALS = {
    "build": ("Package size in Stead's format relative to `zstd -3`", 1.02),
    "default": ("Package size in Habitat's format relative to `xz -6`", 1.25),
}
PLAN = """
[package]
name = "{name}"
version = "1.0"

[build]
network = false
format = "stead"

[steps]
install = 'cp -r "{tree}" "$out/lib"'
"""


def get_filesystem_type(directory: Path) -> str:
    """Return the type of the filesystem that contains `directory`, such as "tmpfs"."""
    command = ["stat", "--file-system", "--format=%T", "--", str(directory)]
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout.strip()


def copy_sample_files(
    tree: Path, megabytes: int = DEFAULT_SIZE_MB, files: int = DEFAULT_FILE_COUNT
) -> None:
    """Fill `tree` with realistic content: files from this Python environment's packages.

    There are `files` files for every 100 MB, in a random order. Small and large ones alternate as
    necessary to reach both numbers.
    """
    mean_size, rng = DEFAULT_SIZE_MB * MB // files, Random(0)  # noqa: S311
    sizes = {
        path: path.stat().st_size
        for path in sorted(Path(sysconfig.get_path("purelib")).rglob("*"))
        if path.is_file() and "__pycache__" not in path.parts
    }
    small = [path for path, size in sizes.items() if size <= mean_size]
    large = [path for path, size in sizes.items() if mean_size < size < 2 * MB]
    small_files, large_files = (cycle(rng.sample(paths, len(paths))) for paths in (small, large))
    total_size = 0
    for count in range(megabytes * MB // mean_size):
        path = next(large_files if total_size < count * mean_size else small_files)
        destination = tree / f"{count % 50}" / f"{count}-{path.name}"
        destination.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(path, destination)
        total_size += sizes[path]


class Bench:
    """A temporary Stead root with a signing key, input trees and build outputs.

    The trees are in the source cache because build steps may read it. The build and install
    methods return a function, so that the caller can time it.
    """

    def __init__(self, home: Path) -> None:
        self.home, self.sources = home, home / "root" / "cache" / "src"
        self.tree = self.sources / "tree"
        self.env = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(("STEAD_", "HAB_", "PYTHON"))
        }
        self.env |= {"STEAD_ROOT": str(home / "root"), "STEAD_ORIGIN": "bench"}
        self.run(STEAD, "origin", "key", "generate", "bench")

    def run(self, *command: str, root: Path | None = None) -> None:
        env = self.env if root is None else self.env | {"STEAD_ROOT": str(root)}
        result = subprocess.run(
            command, env=env, cwd=self.home, capture_output=True, text=True, check=False
        )
        if result.returncode:
            sys.exit(f"{' '.join(command)}\n{result.stderr}")

    def write_plan(self, name: str, tree: Path) -> str:
        directory = self.home / f"plan-{name}"
        directory.mkdir(exist_ok=True)
        (directory / "plan.toml").write_text(PLAN.format(name=name, tree=tree))
        return str(directory)

    def build_action(self, name: str, *options: str) -> Callable[[], None]:
        return lambda: self.run(STEAD, "pkg", "build", f"plan-{name}", *options)

    def first_build_action(self, name: str) -> Callable[[], None]:
        """Return a function that builds both formats with an empty compression cache."""

        def build() -> None:
            shutil.rmtree(self.home / "root/cache/builds", ignore_errors=True)
            self.build_action(name, "--format=both")()

        return build

    def changed_build_action(self, name: str) -> Callable[[], None]:
        """Return a function that modifies one file and then builds both formats."""
        file = next(path for path in sorted(self.tree.rglob("*")) if path.is_file())

        def build() -> None:
            file.write_bytes(file.read_bytes() + b"\n")
            self.build_action(name, "--format=both")()

        return build

    def newest_artifact(self, name: str) -> str:
        return str(
            max(
                (self.home / "results").glob(f"bench-{name}-*.hart"),
                key=lambda path: path.stat().st_mtime_ns,
            )
        )

    def install_action(self, artifact: str) -> Callable[[], None]:
        def install() -> None:
            root = self.home / "other"
            self.run(STEAD, "pkg", "install", artifact, root=root)

        return install

    @contextmanager
    def clean_outputs(self) -> Iterator[None]:
        """Empty the output directories of Stead and of the baseline tools.

        Only the newest artifact is kept, just as the baseline tools overwrite their output.
        Otherwise tmpfs would keep growing, and a VM is slow to touch memory for the first time.
        """
        if artifacts := sorted(
            (self.home / "results").glob("*.hart"), key=lambda path: path.stat().st_mtime_ns
        ):
            for path in [
                *(self.home / "results").rglob("*.hart"),
                *(self.home / "root/cache/artifacts").rglob("*.hart"),
            ]:
                if path.name != artifacts[-1].name:
                    path.unlink()
        for directory_name in ("other", "unpacked"):
            shutil.rmtree(self.home / directory_name, ignore_errors=True)
        (self.home / "unpacked").mkdir()
        shutil.copytree(self.home / "root/cache/keys", self.home / "other/cache/keys")
        yield


def measure_elapsed_s(action: Callable[[], None]) -> float:
    began = time.monotonic()
    action()
    return time.monotonic() - began


def children_cpu_s() -> float:
    """Return the total CPU time of all child processes that have exited."""
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime


class Times(NamedTuple):
    """The times of one run. CPU time is less sensitive to other load on the machine."""

    elapsed_s: float
    cpu_s: float


class Pair(NamedTuple):
    ours: Times
    theirs: Times


class TimeComparison(NamedTuple):
    """Paired timings of Stead and a baseline tool. `row` is the entry of `ROWS` they belong to."""

    row: str
    title: str
    pairs: list[Pair]
    megabytes: int

    def __str__(self) -> str:
        ratios = sorted(ours.elapsed_s / theirs.elapsed_s for ours, theirs in self.pairs)
        ours_s, theirs_s = (
            statistics.median(times.elapsed_s for times in side)
            for side in zip(*self.pairs, strict=True)
        )
        cpu_ratio = statistics.median(ours.cpu_s / theirs.cpu_s for ours, theirs in self.pairs)
        ratio = f"{statistics.median(ratios):6.2f} x  ({ratios[0]:.2f} to {ratios[-1]:.2f})"
        return (
            f"{self.title:42} {ratio}   {ours_s:.3f} s vs. {theirs_s:.3f} s   CPU time "
            f"{cpu_ratio:.2f} x"
        )

    def record(self, *, with_goal: bool) -> None:
        name, goal = TIME_GOALS.get(self.row, (self.title, None))
        if self.megabytes >= LARGE_SIZE_MB:
            goal = LARGE_GOALS.get(self.row, goal)
        ours_s, theirs_s = (
            statistics.median(times.cpu_s for times in side)
            for side in zip(*self.pairs, strict=True)
        )
        ratios = (ours.elapsed_s / theirs.elapsed_s for ours, theirs in self.pairs)
        record(
            name,
            ratios,
            RATIO,
            at_most=goal if with_goal else None,
            processor=f"{ours_s:.2f} s vs. {theirs_s:.2f} s",
            sides=format_sides(([side.elapsed_s for side in pair] for pair in self.pairs), "s"),
        )


class SizeComparison(NamedTuple):
    """The sizes in bytes of Stead's artifact and of the baseline archive."""

    row: str
    title: str
    ours: int
    theirs: int

    def __str__(self) -> str:
        return f"{self.title:42} {self.ours / self.theirs:6.2f} x"

    def record(self, *, with_goal: bool) -> None:
        name, goal = SIZE_GOALS[self.row]
        record(name, [self.ours / self.theirs], RATIO, at_most=goal if with_goal else None)


def measure_times(action: Callable[[], None]) -> Times:
    before = children_cpu_s()
    return Times(measure_elapsed_s(action), children_cpu_s() - before)


def measure_pairs(
    bench: Bench, ours: Callable[[], None], theirs: Callable[[], None], pairs: int
) -> list[Pair]:
    """Time both actions in pairs, alternating which of them runs first."""
    results = []
    with bench.clean_outputs():
        ours()  # Warm up, so that Python has written its bytecode cache.
    for number in range(pairs):
        with bench.clean_outputs():
            times = {
                action: measure_times(action)
                for action in ((ours, theirs) if number % 2 else (theirs, ours))
            }
            results.append(Pair(times[ours], times[theirs]))
    return results


def measure(
    rows: Collection[str] = ROWS,
    *,
    pairs: int = 7,
    megabytes: int = DEFAULT_SIZE_MB,
    directory: Path = DEFAULT_DIRECTORY,
) -> Iterator[TimeComparison | SizeComparison]:
    """Yield the results of the selected rows as they are measured."""
    with tempfile.TemporaryDirectory(dir=directory.resolve(), prefix="stead-packages-") as home:
        bench = Bench(Path(home))
        copy_sample_files(bench.tree, megabytes)
        bench.write_plan("large", bench.tree)
        small = bench.sources / "small"
        small.mkdir()
        (small / "data").write_bytes(os.urandom(MB))
        bench.write_plan("small", small)

        def shell(text: str) -> Callable[[], None]:
            return lambda: bench.run("sh", "-c", text)

        def compare(
            row: str, title: str, ours: Callable[[], None], theirs: Callable[[], None]
        ) -> TimeComparison:
            return TimeComparison(row, title, measure_pairs(bench, ours, theirs, pairs), megabytes)

        tree = shlex.quote(str(bench.tree))
        pack = shell(f"tar cf - -C {tree} . | zstd -3 -T2 -qf -o tree.zst; b2sum tree.zst")
        if "build" in rows:
            yield compare("build", "build", bench.build_action("large"), pack)
            ours, theirs = Path(bench.newest_artifact("large")), bench.home / "tree.zst"
            yield SizeComparison(
                "build", "size relative to zstd -3", ours.stat().st_size, theirs.stat().st_size
            )
        if "default" in rows:
            yield compare(
                "default", "first build in both formats", bench.first_build_action("large"), pack
            )
            shell(f"tar cf - -C {tree} . | xz -6 -T2 >tree.xz")()
            ours, theirs = Path(bench.newest_artifact("large")), bench.home / "tree.xz"
            yield SizeComparison(
                "default",
                "size in Habitat's format relative to xz -6",
                ours.stat().st_size,
                theirs.stat().st_size,
            )
        if "changed" in rows:
            bench.build_action("large", "--format=both")()
            yield compare(
                "changed",
                "rebuild after changing one file",
                bench.changed_build_action("large"),
                pack,
            )
        if "install" in rows:
            bench.build_action("large", "--format=stead")()
            pack()
            yield compare(
                "install",
                "install",
                bench.install_action(bench.newest_artifact("large")),
                shell("zstd -dqc tree.zst | tar xf - -C unpacked"),
            )
        if "install-habitat" in rows:
            bench.build_action("large", "--compression=0", "--format=both")()
            shell(f"tar cf - -C {tree} . | xz -0 -T2 >tree.xz")()
            unpack = shell("xz -dc -T2 tree.xz | tar xf - -C unpacked")
            yield compare(
                "install-habitat",
                "install from Habitat's format",
                bench.install_action(bench.newest_artifact("large")),
                unpack,
            )
        if "small" in rows:
            bench.build_action("small", "--format=stead")()
            python = shell(f"{sys.executable} -c pass")
            yield compare(
                "small",
                "plan check relative to Python startup",
                lambda: bench.run(STEAD, "plan", "check", "plan-small"),
                python,
            )
            yield compare(
                "small",
                "build of 1 MB relative to Python startup",
                bench.build_action("small", "--format=stead"),
                python,
            )
            yield compare(
                "small",
                "install of 1 MB relative to Python startup",
                bench.install_action(bench.newest_artifact("small")),
                python,
            )


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "rows", nargs="*", metavar="ROW", help=f"rows to measure: {', '.join(ROWS)}"
    )
    parser.add_argument("--pairs", type=int, default=7)
    parser.add_argument(
        "--megabytes",
        type=int,
        default=DEFAULT_SIZE_MB,
        help=f"size of the large package in MB (default {DEFAULT_SIZE_MB})",
    )
    parser.add_argument(
        "--directory",
        type=Path,
        default=DEFAULT_DIRECTORY,
        metavar="DIR",
        help=f"directory in which to build and install (default {DEFAULT_DIRECTORY})",
    )
    parser.add_argument("--disk", action="store_true", help="fail unless DIR is on a disk")
    args = parse_arguments(parser, pairs=1, megabytes=1)
    if not args.directory.is_dir():
        parser.error(f"{args.directory} is not a directory; create it or change --directory")
    filesystem = get_filesystem_type(args.directory)
    is_in_memory = filesystem in MEMORY_FILESYSTEMS
    if args.disk and is_in_memory:
        parser.error(
            f"cannot measure a disk because {args.directory} is on a {filesystem}, which is held "
            "in memory; pass a directory on a disk with --directory"
        )
    for result in measure(
        args.rows or ROWS, pairs=args.pairs, megabytes=args.megabytes, directory=args.directory
    ):
        print(result, flush=True)
        result.record(with_goal=is_in_memory)


if __name__ == "__main__":
    main()
