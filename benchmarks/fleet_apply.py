"""Times the everyday commands of a fleet on SSH hosts, relative to `ssh HOST true`.

Requires root. The deploying machine and the hosts share this machine's CPUs.
"""

from __future__ import annotations

import argparse
import itertools
import re
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from benchmarks.quick import parse_arguments
from benchmarks.report.figure import record
from tests.support import debian, release_builds
from tests.support.lab.lab import PACKAGES, create_lab, find_skip_reason
from tests.support.lab.laptop import Laptop
from tests.support.lab.small_fleet import add_site, create_repository, format_hosts

HOST_COUNT = 3
HEALTH_CHECK_PERIOD_S = 1.0  # The fleet file's `min_healthy_time`.
SETTLE_S = 15.0
STEAD = str(Path(sys.executable).with_name("stead"))


class Timer:
    """Runs real processes, because the tests' forked `stead` would hide the time to start."""

    def __init__(self, laptop: Laptop, host: str, count: int) -> None:
        self._laptop, self._host, self._count = laptop, host, count
        self._numbers = itertools.count()

    def time_program(self, *argv: str) -> float:
        laptop, started = self._laptop, time.monotonic()
        subprocess.run(
            [*laptop.lab.nsenter, *argv],
            cwd=laptop.folder,
            env=laptop.env,
            capture_output=True,
            check=True,
        )
        return time.monotonic() - started

    def time_edit(self, name: str, pattern: str, replacement: str) -> float:
        """Return the time of an apply after an edit, beyond the health-check periods."""
        path = self._laptop.folder / name
        path.write_text(re.sub(pattern, replacement % next(self._numbers), path.read_text()))
        self._laptop.commit()
        return self.time_program(STEAD, "apply") - HOST_COUNT * HEALTH_CHECK_PERIOD_S

    def compare(self, label: str, measure: Callable[[], float], at_most: float | None) -> float:
        """Alternate a command with `ssh`, report their ratio, and return the command's median."""
        pairs = [
            (measure(), self.time_program("ssh", self._host, "true")) for _ in range(self._count)
        ]
        ratios = [command_s / ssh_s for command_s, ssh_s in pairs]
        record(f"{label} relative to `ssh HOST true`", ratios, "", at_most=at_most)
        median_s = statistics.median(command_s for command_s, _ in pairs)
        print(f"RESULT {label}: {median_s:.2f} s, {statistics.median(ratios):.1f} times `ssh`")
        return median_s


def measure(laptop: Laptop, count: int, large_host_count: int) -> None:
    hosts = laptop.lab.boot(HOST_COUNT)
    create_repository(laptop, *hosts)
    laptop.run("apply")
    time.sleep(SETTLE_S)
    timer = Timer(laptop, hosts[0], count)
    timer.compare("Unchanged `stead apply`", lambda: timer.time_program(STEAD, "apply"), 8)
    timer.compare("`stead fleet status`", lambda: timer.time_program(STEAD, "fleet", "status"), 5)
    timer.compare(
        "`stead apply` for one setting",
        lambda: timer.time_edit("fleet.toml", r'color = ".*"', 'color = "color%d"'),
        30,
    )
    timer.compare(
        "`stead apply` for one source line, with its build,",
        lambda: timer.time_edit("web/src/word", r".+", "word%d"),
        45,
    )
    add_site(laptop, *hosts)
    laptop.run("apply", "--yes")
    time.sleep(SETTLE_S)
    small_s = timer.compare(
        "Unchanged `stead apply` with a site", lambda: timer.time_program(STEAD, "apply"), 10
    )
    timer.compare("`stead status` with a site", lambda: timer.time_program(STEAD, "status"), 8)
    if large_host_count <= HOST_COUNT:
        return
    added = format_hosts(*laptop.lab.boot(large_host_count - HOST_COUNT))
    laptop.commit("fleet.toml", "[service.web]", f"{added}[service.web]")
    laptop.run("apply", "--yes")
    time.sleep(SETTLE_S)
    label = f"Unchanged `stead apply` on {large_host_count} hosts"
    large_s = timer.compare(label, lambda: timer.time_program(STEAD, "apply"), None)
    record(f"{label} relative to three", [large_s / small_s], "", at_most=3)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--release",
        type=Path,
        help="the output of `make release`; by default, the working tree is built",
    )
    parser.add_argument("--pairs", type=int, default=5)
    parser.add_argument("--hosts", type=int, default=30, help="the size of the larger fleet")
    options = parse_arguments(parser, pairs=1, hosts=HOST_COUNT)
    if skip_reason := find_skip_reason():
        sys.exit(skip_reason)
    release = options.release or release_builds.build_current()
    with tempfile.TemporaryDirectory(prefix="stead-apply-") as name:
        directory = Path(name)
        (directory / "lab").mkdir()
        with create_lab(directory / "lab", debian.minimal_system(*PACKAGES)) as lab:
            laptop = Laptop(lab, release.absolute(), directory / "laptop")
            measure(laptop, options.pairs, options.hosts)


if __name__ == "__main__":
    main()
