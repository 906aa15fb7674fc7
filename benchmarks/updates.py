"""What a host downloads for an update, to the size of the package, and the memory of depot and host: `benchmarks/updates.py [ROW …]`.

A depot on loopback has both releases, and a host installs one after the other. The depot keeps the update that it sends, which is measured.
"""

from __future__ import annotations

import argparse
import json
import os
import random
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.depot import first_json, running
from benchmarks.packages import MB, SIZE, STEAD, Bench, fill
from benchmarks.quick import arguments
from benchmarks.report.figure import record


def hundredth(tree: Path) -> None:
    """Each hundredth file gets new content, which compresses as the old one."""
    files = sorted(path for path in tree.rglob("*") if path.is_file())
    for path in files[::100]:
        path.write_bytes(path.read_bytes()[::-1])


def one_byte(tree: Path) -> None:
    """A byte at the beginning of the file. This process stays small: the memory of a new one counts from that of its parent."""
    before = (tree / "data").rename(tree.parent / "before")
    with before.open("rb") as old, (tree / "data").open("wb") as new:
        new.write(b"+")
        shutil.copyfileobj(old, new)


def random_file(tree: Path, megabytes: int) -> None:
    chance = random.Random(megabytes)  # noqa: S311  the same in every run
    tree.mkdir()
    with (tree / "data").open("wb") as file:
        for _ in range(megabytes):
            file.write(chance.randbytes(MB))


# how the tree is made, of so many megabytes, and how it changes
ROWS: dict[str, tuple[Callable[[Path, int], None], int, Callable[[Path], None]]] = {
    "1 % of 2,500 files": (fill, SIZE, hundredth),
    "a byte before 50 MB": (random_file, 50, one_byte),
    "a byte before 300 MB": (random_file, 300, one_byte),
}


def measure(bench: Bench, row: str, data: Path, url: str, depot: int, most: int) -> None:
    make, megabytes, change = ROWS[row]
    name = f"row{list(ROWS).index(row)}"
    tree, host = bench.sources / name, bench.home / f"host-{name}"
    bench.plan(name, tree)
    make(tree, min(megabytes, most))
    for changed in (False, True):
        if changed:
            change(tree)
        bench.build(name, "--format=stead")()
        bench.run(STEAD, "pkg", "upload", bench.newest(name), "--channel=stable", "--url", url)
        memory = install(bench, name, host, url)
    patch = max((data / "patches").iterdir(), key=lambda path: path.stat().st_mtime_ns).stat().st_size
    package = Path(bench.newest(name)).stat().st_size
    peak = next(line for line in Path(f"/proc/{depot}/status").read_text().splitlines() if line.startswith("VmHWM"))
    record(f"{row}: downloaded, of the package", [100 * patch / package], "%", at_most=5 if change is hundredth else 2)
    print(
        f"{row:24} {patch / package:8.2%} of {package / MB:.0f} MB   memory: host {memory} MB, depot {int(peak.split()[1]) // 1024} MB",
        flush=True,
    )


def install(bench: Bench, name: str, host: Path, url: str) -> int:
    """Install the newest release; the peak of memory in MB."""
    env = bench.env | {"STEAD_ROOT": str(host), "HAB_CACHE_KEY_PATH": str(bench.home / "root/cache/keys")}
    process = subprocess.Popen([STEAD, "pkg", "install", f"bench/{name}", "--url", url], env=env, stderr=subprocess.DEVNULL)
    _, status, usage = os.wait4(process.pid, 0)
    if status:
        sys.exit(f"the installation of {name} failed")
    return usage.ru_maxrss // 1024


def main() -> None:
    options = argparse.ArgumentParser(description=__doc__)
    options.add_argument("rows", nargs="*", metavar="ROW", help=f"parts of: {', '.join(ROWS)}".replace("%", "%%"))
    options.add_argument("--most", type=int, default=1000, metavar="MB", help="size of the largest tree")
    given = arguments(options, most=2)
    with tempfile.TemporaryDirectory(prefix="stead-updates-") as home, ExitStack() as stack:
        bench, data = Bench(Path(home)), Path(home, "depot")
        for row in ROWS:
            if given.rows and not any(part in row for part in given.rows):
                continue
            command = [STEAD, "depot", "serve", "--data", str(data), "--port", "0", "--json"]
            server = stack.enter_context(running(command, Path(home, "log")))
            url = first_json(server)["url"]
            if "STEAD_TOKEN" not in bench.env:
                made = [STEAD, "depot", "token", "create", "--data", str(data), "--account", "bench", "--json"]
                bench.env["STEAD_TOKEN"] = json.loads(subprocess.run(made, env=bench.env, capture_output=True, check=True).stdout)["token"]
                bench.run(STEAD, "origin", "create", "bench", "--url", url)
            measure(bench, row, data, url, server.pid, given.most)
            stack.close()  # the next row has a depot with fresh memory


if __name__ == "__main__":
    main()
