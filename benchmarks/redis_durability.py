"""Compares the write throughput of plans/redis with and without `durable`.

Both servers run side by side with the plan's own configuration, and are measured alternately.
"""

from __future__ import annotations

import argparse
import csv
import os
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from benchmarks.quick import parse_arguments
from benchmarks.report.figure import RATIO, format_sides, record
from hart.installed.tree import InstalledTree
from tests.support.builder.workshop import Workshop
from tests.support.fleet.demo_stages import stead
from tests.support.plans.packages import build_plan, install_archives
from tests.support.ports import free_port
from tests.support.supervisor.real_supervisor import run_supervisor

SERVERS = {"durable": "", "snapshots": "durable = false"}


def measure(env: dict[str, str], port: int, command: str, clients: int, requests: int) -> float:
    """Return the number of requests per second."""
    options = [f"-p {port}", f"-t {command}", f"-c {clients}", f"-n {requests}", "-r 10000"]
    argv = ["redis-benchmark", "--csv", *" ".join(options).split()]
    output = subprocess.check_output(argv, env=env, text=True)
    return float(next(csv.DictReader(output.splitlines()))["rps"])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--directory", default="/var/tmp", help="a directory on the disk to use")  # noqa: S108
    parser.add_argument("--pairs", type=int, default=5)
    parser.add_argument("--requests", type=int, default=1000, help="for each client")
    options = parse_arguments(parser, pairs=1, requests=10)
    with tempfile.TemporaryDirectory(prefix="stead-redis-", dir=options.directory) as directory:
        workshop = Workshop(Path(directory))
        root, ports = workshop.root, {name: free_port() for name in SERVERS}
        package = install_archives(build_plan("redis"), root, workshop.keys)
        env = InstalledTree(root).environment(package, {"PATH": os.defpath})
        with run_supervisor(root, "--http-disable", "--own-user"):
            for name, settings in SERVERS.items():
                root.user_config(name).parent.mkdir(parents=True)
                root.user_config(name).write_text(f"port = {ports[name]}\n{settings}\n")
                load = ("svc", "load", str(package.ident), f"--name={name}", "--wait=120")
                result = stead(*load, "--min-healthy-time=1s", env={"STEAD_ROOT": str(root.path)})
                assert result.code == 0, result.err
            for command, clients in (("set", 1), ("set", 50), ("get", 50)):
                requests = options.requests * clients
                pairs = [
                    [measure(env, port, command, clients, requests) for port in ports.values()]
                    for _ in range(options.pairs)
                ]
                ratios = [durable / snapshots for durable, snapshots in pairs]
                sides = format_sides(pairs, "requests/s")
                label = f"Durable {command.upper()} relative to snapshots only (clients: {clients})"
                record(label, ratios, RATIO, at_least=0, sides=sides)
                print(
                    f"{label}: {statistics.median(ratios):.2f} ({' and '.join(sides)}) "
                    f"at load {os.getloadavg()[0]:.1f}"
                )


if __name__ == "__main__":
    main()
