"""Compares the throughput of a fleet's reverse proxy and tunnel with that of a project.

The same application runs on two hosts as a project, and on two others as a fleet. It is stopped on
the second host of each, so that requests to that host take the tunnel. Requires root and wrk.
"""

from __future__ import annotations

import argparse
import re
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from benchmarks.quick import parse_arguments
from benchmarks.report.figure import record
from tests.support import debian, release_builds
from tests.support.lab.lab import PACKAGES, Lab, create_lab, find_skip_reason
from tests.support.lab.laptop import Laptop, format_host_options
from tests.support.waiting import until

DOMAIN = "greeter.example.test"
FLEET_FILE = """\
[fleet]
name = "greeter"
certificates = "none"

[hosts]
{hosts}
[service.greeter]
plan = "."
roles = ["web"]
domains = ["{domain}"]
"""


def deploy_project(laptop: Laptop, hosts: list[str]) -> None:
    laptop.create("greeter")
    (laptop.folder / "stead.toml").write_text('certificates = "none"\nbackup-at = "never"\n')
    laptop.run("up", *format_host_options(hosts), f"--domain={DOMAIN}", "--yes")


def deploy_fleet(laptop: Laptop, hosts: list[str]) -> None:
    laptop.create("greeter")
    (laptop.folder / "stead.toml").unlink()
    lines = "".join(f'"{host}" = ["web"]\n' for host in hosts)
    (laptop.folder / "fleet.toml").write_text(FLEET_FILE.format(hosts=lines, domain=DOMAIN))
    laptop.run("apply", "--yes")


def measure_throughput(lab: Lab, host: str, seconds: int) -> float:
    options = ["-t1", "-c8", f"-d{seconds}s", "-H", f"Host: {DOMAIN}"]
    argv = [*lab.nsenter, "wrk", *options, f"http://{lab.address(host)}/"]
    output = subprocess.check_output(argv, text=True)
    if "Non-2xx" in output or (rate := re.search(r"Requests/sec: +([\d.]+)", output)) is None:
        sys.exit(f"requests to {host} have failed:\n{output}")
    return float(rate[1])


def compare(lab: Lab, label: str, hosts: tuple[str, str], pairs: int, seconds: int) -> None:
    """Alternate between the project's host and the fleet's, and report the ratios."""
    ratios = []
    for index in range(pairs):
        order = hosts if index % 2 else hosts[::-1]
        rates = {host: measure_throughput(lab, host, seconds) for host in order}
        ratios.append(rates[hosts[1]] / rates[hosts[0]])
    record(f"Throughput of {label} in a fleet relative to a project", ratios, "", at_least=0.95)
    print(
        f"RESULT {label}: {statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"
    )


def measure(lab: Lab, release: Path, directory: Path, pairs: int, seconds: int) -> None:
    project_hosts, fleet_hosts = lab.boot(2), lab.boot(2)
    deploy_project(Laptop(lab, release, directory / "project"), project_hosts)
    deploy_fleet(Laptop(lab, release, directory / "fleet"), fleet_hosts)
    local, remote = zip(project_hosts, fleet_hosts, strict=True)
    for host in remote:
        lab.run_checked(host, "stead svc stop greeter --wait 60")
        until(
            "the other host serves",
            lambda host=host: lab.get(host, DOMAIN, secure=False).startswith("one"),
        )
    compare(lab, "the reverse proxy", local, pairs, seconds)
    compare(lab, "the reverse proxy and the tunnel", remote, pairs, seconds)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--release",
        type=Path,
        help="the output of `make release`; by default, the working tree is built",
    )
    parser.add_argument("--pairs", type=int, default=9)
    parser.add_argument("--seconds", type=int, default=3, help="the length of each measurement")
    options = parse_arguments(parser, pairs=1, seconds=1)
    if skip_reason := find_skip_reason():
        sys.exit(skip_reason)
    release = (options.release or release_builds.build_current()).absolute()
    with tempfile.TemporaryDirectory(prefix="stead-sites-") as name:
        directory = Path(name)
        (directory / "lab").mkdir()
        with create_lab(directory / "lab", debian.minimal_system(*PACKAGES)) as lab:
            measure(lab, release, directory, options.pairs, options.seconds)


if __name__ == "__main__":
    main()
