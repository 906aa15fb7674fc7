"""Compares plans/redis with and without `durable`: its throughput, and what a crash loses.

Both servers run side by side with the plan's own configuration, and are measured alternately.
`durable = false` gives the only settings that the plan had in Stead 0.5.0.
"""

from __future__ import annotations

import argparse
import csv
import os
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from benchmarks.quick import parse_arguments
from benchmarks.report.figure import RATIO, format_sides, record
from hart.installed.tree import InstalledTree
from tests.support.builder.workshop import Workshop
from tests.support.fleet.demo_stages import stead
from tests.support.plans.packages import build_plan, install_archives
from tests.support.ports import free_port
from tests.support.supervisor.real_supervisor import RealSupervisor, run_supervisor
from tests.support.waiting import until

SERVERS = {"durable": "", "snapshots": "durable = false"}
WRITERS = 20


def measure(env: dict[str, str], port: int, command: str, clients: int, requests: int) -> float:
    """Return the number of requests per second."""
    options = [f"-p {port}", f"-t {command}", f"-c {clients}", f"-n {requests}", "-r 10000"]
    argv = ["redis-benchmark", "--csv", *" ".join(options).split()]
    output = subprocess.check_output(argv, env=env, text=True)
    return float(next(csv.DictReader(output.splitlines()))["rps"])


def compare_throughput(
    env: dict[str, str], ports: list[int], pair_count: int, requests: int
) -> None:
    for command, clients in (("set", 1), ("set", 50), ("get", 50)):
        pairs = [
            [measure(env, port, command, clients, requests * clients) for port in ports]
            for _ in range(pair_count)
        ]
        ratios = [durable / snapshots for durable, snapshots in pairs]
        sides = format_sides(pairs, "requests/s")
        label = f"Durable {command.upper()} relative to snapshots only (clients: {clients})"
        record(label, ratios, RATIO, at_least=0, sides=sides)
        print(
            f"{label}: {statistics.median(ratios):.2f} ({' and '.join(sides)}) "
            f"at load {os.getloadavg()[0]:.1f}"
        )


def push_until_killed(port: int, key: str) -> int:
    """Append to a list, and return the number of acknowledged writes."""
    acknowledged = 0
    with socket.create_connection(("127.0.0.1", port), 60) as connection, suppress(ConnectionError):
        while True:
            connection.sendall(f"RPUSH {key} job\r\n".encode())
            if not connection.recv(100).startswith(b":"):
                break
            acknowledged += 1
    return acknowledged


def kill_under_load(
    host: RealSupervisor, name: str, port: int, env: dict[str, str]
) -> tuple[int, int]:
    """Kill a server while clients write, and count the acknowledged writes and the lost ones."""
    pid = host.service_status(name)["pid"]
    keys = [f"jobs-{pid}-{number}" for number in range(WRITERS)]
    with ThreadPoolExecutor(WRITERS) as pool:
        writers = {key: pool.submit(push_until_killed, port, key) for key in keys}
        time.sleep(1)
        os.kill(pid, signal.SIGKILL)

    def has_restarted() -> bool:
        status = host.service_status(name)
        return bool(status["pid"] not in (None, pid) and status["state"] == "ready")

    until("the server has restarted", has_restarted, within_s=120, interval_s=0.2)
    lost = 0
    for key, writer in writers.items():
        length = subprocess.check_output(["redis-cli", "-p", str(port), "LLEN", key], env=env)
        lost += max(0, writer.result() - int(length))
    return sum(writer.result() for writer in writers.values()), lost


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
        with run_supervisor(root, "--http-disable", "--own-user") as host:
            for name, settings in SERVERS.items():
                root.user_config(name).parent.mkdir(parents=True)
                root.user_config(name).write_text(f"port = {ports[name]}\n{settings}\n")
                load = ("svc", "load", str(package.ident), f"--name={name}", "--wait=120")
                result = stead(*load, "--min-healthy-time=1s", env={"STEAD_ROOT": str(root.path)})
                assert result.code == 0, result.err
            compare_throughput(env, list(ports.values()), options.pairs, options.requests)
            losses = {}
            for name, port in ports.items():
                results = [kill_under_load(host, name, port, env) for _ in range(options.pairs)]
                acknowledged, losses[name] = map(sum, zip(*results, strict=True))
                print(f"{name}: {options.pairs} kills lost {losses[name]} of {acknowledged} writes")
            assert losses["durable"] == 0


if __name__ == "__main__":
    main()
