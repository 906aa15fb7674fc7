"""Measure `stead up` for a first deployment to fresh hosts and for later code changes.

    python benchmarks/up.py [APPLICATION …]

Requires root and `make release`. The hosts, the DNS server and the certificate authority all run on
this machine and share its CPUs.
"""

from __future__ import annotations

import argparse
import statistics
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from benchmarks.quick import parse_arguments
from benchmarks.report.figure import record
from tests import debian
from tests.paths import PROJECT
from tests.stead.project.lab import PACKAGES, impossible, lab
from tests.stead.project.laptop import Laptop, naming

# Maps each application to the file that contains its response and the options for its first `up`.
APPLICATIONS = {
    "shop": ("shop/urls.py", ["--database=postgresql"]),
    "notes": ("server.js", []),
    "quotes": ("main.go", []),
}


def time_command(laptop: Laptop, *args: str) -> tuple[float, float]:
    """Run a `stead` command and return the seconds spent on the build and on everything else.

    Build output is recognized by its indentation.
    """
    build_s, started_at = 0.0, time.monotonic()
    with laptop.start(*args) as process:
        assert process.stdout is not None
        previous_line_at = started_at
        for line in process.stdout:
            now = time.monotonic()
            print(f"{now - started_at:6.1f} {line}", end="", file=sys.stderr)
            if line.startswith("  ") and not line.startswith(("  web", "  all ")):
                build_s += now - previous_line_at
            previous_line_at = now
    if process.returncode != 0:
        raise SystemExit(f"stead {args[0]} failed")
    return build_s, time.monotonic() - started_at - build_s


def measure(
    name: str, release: Path, system: Path, directory: Path, host_count: int, change_count: int
) -> str:
    """Deploy an application, deploy several changes to it, and return a Markdown table row."""
    options, domain = APPLICATIONS[name][1], f"{name}.test"
    (directory / "lab").mkdir(parents=True)
    with lab(directory / "lab", system) as network:
        hosts, laptop = (
            network.boot(host_count),
            Laptop(network, release, directory / "laptop").create(name),
        )
        network.point(domain, *hosts)
        first_build_s, setup_s = time_command(
            laptop, "up", *naming(hosts), f"--domain={domain}", *options
        )
        assert all(network.get(host, domain).startswith(f"{name} 1") for host in hosts)
        changes = [
            deploy_change(laptop, hosts, name, number) for number in range(2, 2 + change_count)
        ]
    record(f"{name}: time for the first build", [first_build_s], "s")
    record(
        f"{name}: time to set up {host_count} hosts until HTTPS responds",
        [setup_s],
        "s",
        at_most=90,
    )
    record(f"{name}: time to build a one-line change", (build_s for build_s, _ in changes), "s")
    record(
        f"{name}: time to deploy the change, including 10 s of health checks",
        (deploy_s for _, deploy_s in changes),
        "s",
        at_most=20,
    )
    median_build_s, median_deploy_s = map(statistics.median, zip(*changes, strict=True))
    return (
        f"| {name} | {first_build_s:.0f} s | {setup_s:.0f} s | {median_build_s:.0f} s | "
        f"{median_deploy_s:.1f} s |"
    )


def deploy_change(laptop: Laptop, hosts: list[str], name: str, number: int) -> tuple[float, float]:
    laptop.commit(APPLICATIONS[name][0], f"{name} {number - 1}", f"{name} {number}")
    times_s = time_command(laptop, "up")
    assert all(
        laptop.lab.get(host, f"{name}.test").startswith(f"{name} {number}") for host in hosts
    )
    return times_s


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--release", type=Path, default=PROJECT / "dist")
    parser.add_argument(
        "applications", nargs="*", default=list(APPLICATIONS), help=", ".join(APPLICATIONS)
    )
    parser.add_argument("--hosts", type=int, default=3)
    parser.add_argument("--changes", type=int, default=3)
    parser.add_argument(
        "--system",
        type=Path,
        help="the root directory of an existing minimal Debian system",
    )
    args = parse_arguments(parser, hosts=1, changes=1, applications=["quotes"])
    if skip_reason := impossible() or (
        ""
        if (args.release / "SHA256SUMS").exists()
        else f"no release was found in {args.release}; run `make release` first"
    ):
        print(skip_reason, file=sys.stderr)
        sys.exit(0 if args.quick else 1)
    with tempfile.TemporaryDirectory(prefix="stead-up-") as name:
        system = args.system or debian.minimal_system(*PACKAGES)
        print(
            "| | First build | Setup and start | Build of a change | Deployment of the change, "
            "including 10 s of health checks |\n" + "|---" * 5 + "|"
        )
        for application in args.applications:
            print(
                measure(
                    application,
                    args.release.absolute(),
                    system,
                    Path(name, application),
                    args.hosts,
                    args.changes,
                ),
                flush=True,
            )


if __name__ == "__main__":
    main()
