"""Compares `stead set --from` for many variables with the same command for one variable.

Requires root. The deploying machine and the hosts share this machine's CPUs.
"""

from __future__ import annotations

import argparse
import secrets
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from benchmarks.quick import parse_arguments
from benchmarks.report.figure import record
from tests.support import debian, release_builds
from tests.support.lab.lab import PACKAGES, create_lab, find_skip_reason
from tests.support.lab.laptop import Laptop, format_host_options


def time_import(laptop: Laptop, environment: str, count: int) -> float:
    """Return the seconds that it takes to give `count` variables new values."""
    file = laptop.home / "values.env"
    file.write_text(
        "".join(f"VARIABLE_{number}={secrets.token_hex(16)}\n" for number in range(count))
    )
    started = time.monotonic()
    laptop.run("set", f"--env={environment}", f"--from={file}")
    return time.monotonic() - started


def measure(laptop: Laptop, hosts: list[str], count: int, pairs: int) -> list[tuple[float, float]]:
    """Time the two commands alternately, each in its own project environment."""
    for port, environment in enumerate(("one", "many"), start=8001):
        laptop.commit("habitat/default.toml", f"port = {port - 1}", f"port = {port}")
        laptop.run("up", f"--env={environment}", *format_host_options(hosts))
    return [
        (time_import(laptop, "one", 1), time_import(laptop, "many", count)) for _ in range(pairs)
    ]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--release",
        type=Path,
        help="the output of `make release`; by default, the working tree is built",
    )
    parser.add_argument(
        "--system", type=Path, help="the root directory of an existing minimal Debian system"
    )
    parser.add_argument("--hosts", type=int, default=1)
    parser.add_argument("--variables", type=int, default=300)
    parser.add_argument("--pairs", type=int, default=5)
    parser.add_argument(
        "--healthy-for", default="10s", help="the health-check period of the project"
    )
    options = parse_arguments(parser, pairs=1, variables=3, healthy_for="1s")
    if options.release and not (options.release / "SHA256SUMS").exists():
        sys.exit(f"no release was found in {options.release}; run `make release` first")
    if skip_reason := find_skip_reason():
        sys.exit(skip_reason)
    release = options.release or release_builds.build_current()
    with tempfile.TemporaryDirectory(prefix="stead-set-") as name:
        directory = Path(name)
        system = options.system or debian.minimal_system(*PACKAGES)
        (directory / "lab").mkdir()
        with create_lab(directory / "lab", system) as network:
            laptop = Laptop(network, release.absolute(), directory / "laptop")
            laptop.create("greeter", f'healthy-for = "{options.healthy_for}"\n')
            pairs = measure(laptop, network.boot(options.hosts), options.variables, options.pairs)
    record("Run time of `stead set --from` with one variable", (one for one, _ in pairs), "s")
    record(
        f"Run time of `stead set --from` with {options.variables} variables",
        (many for _, many in pairs),
        "s",
    )
    record(
        f"Run time of `stead set --from` with {options.variables} variables relative to one "
        "variable",
        (many / one for one, many in pairs),
        "",
        at_most=2,
    )
    for one_variable_s, many_variables_s in pairs:
        print(
            f"one variable: {one_variable_s:.1f} s, {options.variables} variables: "
            f"{many_variables_s:.1f} s, ratio {many_variables_s / one_variable_s:.2f}"
        )


if __name__ == "__main__":
    main()
