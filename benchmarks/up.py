"""Measure `stead up` for a first deployment to fresh hosts and for later one-line changes.

    python benchmarks/up.py [--latency-ms 50] [APPLICATION …]

Requires root. The hosts, the DNS server and the certificate authority all run on this machine and
share its CPUs. The latency applies to SSH.
"""

from __future__ import annotations

import argparse
import json
import statistics
import sys
import tempfile
import time
from contextlib import redirect_stdout
from pathlib import Path
from typing import NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from benchmarks.quick import parse_arguments
from benchmarks.report.figure import record
from tests.support import debian, release_builds
from tests.support.lab.lab import PACKAGES, create_lab, find_skip_reason
from tests.support.lab.laptop import Laptop, format_host_options
from tests.support.projects import round_trips

# Each application's file with its response, that response, and the options for its first `up`.
APPLICATIONS = {
    "greeter": ("server.pl", "one", []),
    "shop": ("shop/urls.py", "shop 1", ["--database=postgresql"]),
    "notes": ("server.js", "notes 1", []),
    "quotes": ("main.go", "quotes 1", []),
}


class Timing(NamedTuple):
    build_s: float
    rollout_s: float
    rest_s: float
    round_trips: int


def time_up(laptop: Laptop, *options: str) -> Timing:
    laptop.env["TRACE"] = str(path := laptop.home / "trace.json")
    started_at = time.monotonic()
    with redirect_stdout(sys.stderr):
        laptop.run("up", *options, program=[sys.executable, "-P", round_trips.__file__])
    total_s, trace = time.monotonic() - started_at, json.loads(path.read_text())
    print(*(f"{name} {took_s:.2f}" for name, took_s in trace), sep=", ", file=sys.stderr)
    build_s, rollout_s = (
        sum(took_s for name, took_s in trace if name in wanted)
        for wanted in ([round_trips.BUILD], round_trips.ROLLOUTS)
    )
    count = sum(name != round_trips.BUILD for name, _ in trace)
    return Timing(build_s, rollout_s, total_s - build_s - rollout_s, count)


def measure(name: str, args: argparse.Namespace) -> list[Timing]:
    """Deploy an application and its changes."""
    (file, response, options), domain = APPLICATIONS[name], f"{name}.test"
    system = args.system or debian.minimal_system(*PACKAGES)
    with tempfile.TemporaryDirectory(prefix="stead-up-") as temporary:
        directory = Path(temporary)
        release = args.release or release_builds.build_current()
        (directory / "lab").mkdir()
        with create_lab(directory / "lab", system) as network:
            hosts = network.boot(args.hosts)
            network.point_dns(domain, *hosts)
            network.delay_ssh(args.latency_ms)
            laptop = Laptop(network, release.absolute(), directory / "laptop")
            laptop.create(name, "check-from-outside = false\n")  # SSH has a proxy command.
            timings = [time_up(laptop, *format_host_options(hosts), f"--domain={domain}", *options)]
            for _ in range(args.changes):
                laptop.commit(file, response, f"{response}1")
                response += "1"
                timings.append(time_up(laptop))
                assert all(network.get(host, domain).startswith(response) for host in hosts)
    return timings


def report(name: str, samples: list[float], unit: str, at_most: float | None = None) -> None:
    record(name, samples, unit, at_most=at_most)
    print(f"{name}: {statistics.median(samples):.3g} {unit}", flush=True)


def report_application(name: str, args: argparse.Namespace) -> None:
    first, *changes = measure(name, args)
    build_s, rollout_s, rest_s, counts = map(list, zip(*changes, strict=True))
    report(f"{name}: time for the first build", [first.build_s], "s")
    setup_s = first.rollout_s + first.rest_s
    report(f"{name}: time to set up {args.hosts} hosts until HTTPS responds", [setup_s], "s", 90)
    report(f"{name}: time to build a one-line change", build_s, "s")
    report(f"{name}: its rollout, including 10 s of health checks", rollout_s, "s")
    report(f"{name}: the rest of its deployment at {args.latency_ms} ms of latency", rest_s, "s")
    report(f"{name}: its sequential round trips", counts, "", 25)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "applications", nargs="*", default=["greeter", "shop"], help=", ".join(APPLICATIONS)
    )
    parser.add_argument("--release", type=Path, help="the output of `make release`")
    parser.add_argument("--latency-ms", type=int, default=50)
    parser.add_argument("--hosts", type=int, default=3)
    parser.add_argument("--changes", type=int, default=3)
    parser.add_argument("--system", type=Path, help="the root of a minimal Debian system")
    args = parse_arguments(parser, hosts=1, changes=1, applications=["greeter"])
    if skip_reason := find_skip_reason():
        print(skip_reason, file=sys.stderr)
        sys.exit(0 if args.quick else 1)
    for name in args.applications:
        report_application(name, args)


if __name__ == "__main__":
    main()
