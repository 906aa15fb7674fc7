"""Compares building and installing packages with tar and a compressor, in pairs on tmpfs: `benchmarks/packages.py [ROW …] [--pairs 7]`."""

from __future__ import annotations

import argparse
import os
import resource
import shutil
import statistics
import subprocess
import sys
import sysconfig
import tempfile
import time
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.quick import arguments
from benchmarks.report.figure import RATIO, record

STEAD = str(Path(sys.executable).with_name("stead"))
MB = 1_000_000
SIZE, FILES = 100, 2500
ROWS = ("build", "default", "changed", "install", "install-habitat", "small")
FIGURES = {  # by row, the name on the page and the goal
    "build": ("build of 100 MB in Stead's format, to `tar`, `zstd -3 -T2` and `b2sum`", 1.5),
    "default": ("first default build, in both formats, to the same programs", 9.0),
    "changed": ("default build after one changed file, to the same programs", 4.0),
    "install": ("verified install, to `zstd -d` and `tar x`, which verify nothing", 1.25),
}
SIZES = {
    "build": ("size of the file in Stead's format, to that of `zstd -3`", 1.02),
    "default": ("size of the file for Habitat, to that of `xz -6`", 1.25),
}
PLAN = """
[package]
name = "{name}"
version = "1.0"

[build]
network = false

[steps]
install = 'cp -r "{tree}" "$out/lib"'
"""


def fill(tree: Path, megabytes: int = SIZE, files: int = FILES) -> None:
    """Files of this environment: programs, libraries and text."""
    wanted = megabytes * MB
    found = sorted(path for path in Path(sysconfig.get_path("purelib")).rglob("*") if path.is_file() and "__pycache__" not in path.parts)
    found.sort(key=lambda path: -path.stat().st_size)
    large = [path for path in found if 20_000 < path.stat().st_size < 2_000_000]
    size = count = 0
    for path in large[:: max(1, len(large) // files)] + found[::-1]:
        if count == files or size >= wanted:
            break
        place = tree / f"{count % 50}" / f"{count}-{path.name}"
        place.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(path, place)
        size, count = size + path.stat().st_size, count + 1
    while (left := wanted - size) > 0:
        place = tree / f"more-{left}"
        shutil.copyfile(large[left % len(large)], place)
        size += place.stat().st_size


class Bench:
    """A root with a key, trees, and what both sides made of them. The trees are among the fetched sources, which steps can read."""

    def __init__(self, home: Path) -> None:
        self.home, self.sources = home, home / "root" / "cache" / "src"
        self.tree = self.sources / "tree"
        self.env = {name: value for name, value in os.environ.items() if not name.startswith(("STEAD_", "HAB_", "PYTHON"))}
        self.env |= {"STEAD_ROOT": str(home / "root"), "STEAD_ORIGIN": "bench"}
        self.run(STEAD, "origin", "key", "generate", "bench")

    def run(self, *command: str, root: Path | None = None) -> None:
        env = self.env if root is None else self.env | {"STEAD_ROOT": str(root)}
        done = subprocess.run(command, env=env, cwd=self.home, capture_output=True, text=True, check=False)
        if done.returncode:
            sys.exit(f"{' '.join(command)}\n{done.stderr}")

    def plan(self, name: str, tree: Path) -> str:
        folder = self.home / f"plan-{name}"
        folder.mkdir(exist_ok=True)
        (folder / "plan.toml").write_text(PLAN.format(name=name, tree=tree))
        return str(folder)

    def build(self, name: str, *options: str) -> Callable[[], None]:
        return lambda: self.run(STEAD, "pkg", "build", f"plan-{name}", *options)

    def first_build(self, name: str) -> Callable[[], None]:
        """In both formats, without what earlier builds have compressed."""

        def build() -> None:
            shutil.rmtree(self.home / "root/cache/builds", ignore_errors=True)
            self.build(name)()

        return build

    def changed_build(self, name: str) -> Callable[[], None]:
        """In both formats, after a change of one file."""
        file = next(path for path in sorted(self.tree.rglob("*")) if path.is_file())

        def build() -> None:
            file.write_bytes(file.read_bytes() + b"\n")
            self.build(name)()

        return build

    def newest(self, name: str) -> str:
        return str(max((self.home / "results").glob(f"bench-{name}-*.hart"), key=lambda path: path.stat().st_mtime_ns))

    def install(self, artifact: str) -> Callable[[], None]:
        def install() -> None:
            root = self.home / "other"
            self.run(STEAD, "pkg", "install", artifact, root=root)

        return install

    @contextmanager
    def fresh(self) -> Iterator[None]:
        """Empty places for both sides. Only the newest package stays, as the peers replace theirs: memory that a virtual machine has
        never used is slow at first."""
        if built := sorted((self.home / "results").glob("*.hart"), key=lambda path: path.stat().st_mtime_ns):
            for path in [*(self.home / "results").rglob("*.hart"), *(self.home / "root/cache/artifacts").rglob("*.hart")]:
                if path.name != built[-1].name:
                    path.unlink()
        for place in ("other", "unpacked"):
            shutil.rmtree(self.home / place, ignore_errors=True)
        (self.home / "unpacked").mkdir()
        shutil.copytree(self.home / "root/cache/keys", self.home / "other/cache/keys")
        yield


def seconds(work: Callable[[], None]) -> float:
    began = time.monotonic()
    work()
    return time.monotonic() - began


def processor_seconds() -> float:
    """Of all ended child processes."""
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime


class Times(NamedTuple):
    """Of one run. Other work on the machine has less influence on the processor time."""

    elapsed_s: float
    processor_s: float


class Pair(NamedTuple):
    ours: Times
    theirs: Times


class Comparison(NamedTuple):
    """`row`: the one of ROWS that has measured it."""

    row: str
    title: str
    pairs: list[Pair]

    def __str__(self) -> str:
        ratios = sorted(ours.elapsed_s / theirs.elapsed_s for ours, theirs in self.pairs)
        ours_s, theirs_s = (statistics.median(times.elapsed_s for times in side) for side in zip(*self.pairs, strict=True))
        processor = statistics.median(ours.processor_s / theirs.processor_s for ours, theirs in self.pairs)
        ratio = f"{statistics.median(ratios):6.2f} x  ({ratios[0]:.2f} to {ratios[-1]:.2f})"
        return f"{self.title:32} {ratio}   {ours_s:.3f} s to {theirs_s:.3f} s   processor {processor:.2f} x"

    def record(self) -> None:
        name, goal = FIGURES.get(self.row, (self.title, None))
        ours_s, theirs_s = (statistics.median(times.processor_s for times in side) for side in zip(*self.pairs, strict=True))
        ratios = (ours.elapsed_s / theirs.elapsed_s for ours, theirs in self.pairs)
        record(name, ratios, RATIO, at_most=goal, processor=f"{ours_s:.2f} s to {theirs_s:.2f} s")


class Sizes(NamedTuple):
    """Of our file and theirs, in bytes."""

    row: str
    title: str
    ours: int
    theirs: int

    def __str__(self) -> str:
        return f"{self.title:32} {self.ours / self.theirs:6.2f} x"

    def record(self) -> None:
        name, goal = SIZES[self.row]
        record(name, [self.ours / self.theirs], RATIO, at_most=goal)


def timed(work: Callable[[], None]) -> Times:
    before = processor_seconds()
    return Times(seconds(work), processor_seconds() - before)


def in_pairs(bench: Bench, ours: Callable[[], None], theirs: Callable[[], None], pairs: int) -> list[Pair]:
    """Both, one after the other, and each first in turn."""
    found = []
    with bench.fresh():
        ours()  # Python writes its bytecode
    for number in range(pairs):
        with bench.fresh():
            times = {work: timed(work) for work in ((ours, theirs) if number % 2 else (theirs, ours))}
            found.append(Pair(times[ours], times[theirs]))
    return found


def measure(rows: Collection[str] = ROWS, *, pairs: int = 7, megabytes: int = SIZE) -> Iterator[Comparison | Sizes]:
    """The results of these rows, each as soon as it is measured."""
    with tempfile.TemporaryDirectory(dir="/dev/shm", prefix="stead-packages-") as home:
        bench = Bench(Path(home))
        fill(bench.tree, megabytes)
        bench.plan("large", bench.tree)
        small = bench.sources / "small"
        small.mkdir()
        (small / "data").write_bytes(os.urandom(MB))
        bench.plan("small", small)

        def shell(text: str) -> Callable[[], None]:
            return lambda: bench.run("sh", "-c", text)

        def compare(row: str, title: str, ours: Callable[[], None], theirs: Callable[[], None]) -> Comparison:
            return Comparison(row, title, in_pairs(bench, ours, theirs, pairs))

        pack = shell(f"tar cf - -C {bench.tree} . | zstd -3 -T2 -qf -o tree.zst; b2sum tree.zst")
        if "build" in rows:
            yield compare("build", "build", bench.build("large", "--format=stead"), pack)
            ours, theirs = Path(bench.newest("large")), bench.home / "tree.zst"
            yield Sizes("build", "size, to zstd -3", ours.stat().st_size, theirs.stat().st_size)
        if "default" in rows:
            yield compare("default", "first build in both formats", bench.first_build("large"), pack)
            shell(f"tar cf - -C {bench.tree} . | xz -6 -T2 >tree.xz")()
            ours, theirs = Path(bench.newest("large")), bench.home / "tree.xz"
            yield Sizes("default", "size for Habitat, to xz -6", ours.stat().st_size, theirs.stat().st_size)
        if "changed" in rows:
            bench.build("large")()
            yield compare("changed", "after one changed file", bench.changed_build("large"), pack)
        if "install" in rows:
            bench.build("large", "--format=stead")()
            pack()
            yield compare("install", "install", bench.install(bench.newest("large")), shell("zstd -dqc tree.zst | tar xf - -C unpacked"))
        if "install-habitat" in rows:
            bench.build("large", "--compression=0")()
            shell(f"tar cf - -C {bench.tree} . | xz -0 -T2 >tree.xz")()
            unpack = shell("xz -dc -T2 tree.xz | tar xf - -C unpacked")
            yield compare("install-habitat", "install from Habitat's format", bench.install(bench.newest("large")), unpack)
        if "small" in rows:
            bench.build("small", "--format=stead")()
            python = shell(f"{sys.executable} -c pass")
            yield compare("small", "plan check, to python", lambda: bench.run(STEAD, "plan", "check", "plan-small"), python)
            yield compare("small", "build of 1 MB, to python", bench.build("small", "--format=stead"), python)
            yield compare("small", "install of 1 MB, to python", bench.install(bench.newest("small")), python)


def main() -> None:
    options = argparse.ArgumentParser(description=__doc__)
    options.add_argument("rows", nargs="*", metavar="ROW", help=", ".join(ROWS))
    options.add_argument("--pairs", type=int, default=7)
    options.add_argument("--megabytes", type=int, default=SIZE, help=f"of the large package (default {SIZE})")
    given = arguments(options, pairs=1, megabytes=1)
    for result in measure(given.rows or ROWS, pairs=given.pairs, megabytes=given.megabytes):
        print(result, flush=True)
        result.record()


if __name__ == "__main__":
    main()
