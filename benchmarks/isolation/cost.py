"""Measure what isolation adds to a service's start, and what the tunnel costs in throughput.

Each measurement alternates with its baseline. All hosts are network namespaces on this machine. The
benchmark creates system users for the isolated services, and deletes them at the end.

A missed goal does not make the benchmark fail, because the machine may simply be busy.
"""

from __future__ import annotations

import argparse
import os
import re
import shutil
import signal
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from benchmarks.quick import parse_arguments
from benchmarks.report.figure import RATIO, record
from benchmarks.web_servers import CONNECTIONS, NGINX_CONFIG
from hart.root import Root
from steadlib.linux.service_user import list_service_users
from tests.support.fleet.tunnel_ring import FRONT, OUTSIDER, Ring, running_ring
from tests.support.network_isolation import loopback_only
from tests.support.supervisor.real_supervisor import (
    STEAD,
    RealSupervisor,
    install_package,
    run_supervisor,
)

REQUIRED_PROGRAMS = ("go", "ip", "nft", "nginx", "wrk")
START_GOAL_MS = 20
FIRST_LOAD = "the first `svc load`"  # This has no goal, because it runs useradd.
PAUSE_S = 0.25  # The supervisors finish the work of the previous request in this time.
RUN_HOOK = "#!/bin/bash\necho $EPOCHREALTIME > data/started\nexec sleep 100000\n"
RESPONSE_SIZES = {"1 KB": 1_000, "100 KB": 100_000}
# The ring's `Client` header shows whether a request has passed through the tunnel.
NGINX_BLOCK = """sendfile on; server {{ listen 8000; root {home}; add_header Client $remote_addr;
  location = / {{ return 200; }} }}"""


def report(name: str, samples: Sequence[float], unit: str, **goal: float) -> None:
    record(name, samples, unit, **goal)
    median = statistics.median(samples)
    print(f"{name}: {median:.4g} {unit} ({min(samples):.4g} to {max(samples):.4g})", flush=True)


@contextmanager
def running_host(root: Root) -> Iterator[RealSupervisor]:
    """Run a supervisor in a network namespace of its own, and delete its services' users."""
    try:
        with loopback_only(), run_supervisor(root, "--no-mdns", stead=STEAD) as host:
            yield host
    finally:
        for user in list_service_users(root.path / "svc"):
            subprocess.run(["userdel", user], check=True)


def time_request_ms(host: RealSupervisor, service: str, command: str, **fields: object) -> float:
    """Send a request that starts a service, and return the time until its run hook executes."""
    path = host.root.service(service) / "data/started"
    path.unlink(missing_ok=True)
    time.sleep(PAUSE_S)
    requested_at = time.time()  # noqa: TID251  The run hook reads the same clock.
    host.send_command(command, wait_s=60, **fields)
    host.until("the run hook executes", path.read_text)
    return (float(path.read_text().replace(",", ".")) - requested_at) * 1000


def time_starts_ms(host: RealSupervisor, number: int, *, isolate: bool) -> dict[str, float]:
    """Time the first start of a new service with one port, a restart, and a start after a stop."""
    name = f"bench{os.getpid()}n{number}"
    files = {
        "hooks/run": RUN_HOOK,
        "service.toml": "[limits]\n",
        "config/service.json": "",
        "default.toml": "port = 8000\n",
        "EXPORTS": "port=port\n",
    }
    ident = str(install_package(host.root, f"t/{name}/1/20260101000000", files=files))
    load_ms = time_request_ms(host, name, "load", ident=ident, options={"isolate": isolate})
    restart_ms = time_request_ms(host, name, "restart", name=name)
    host.send_command("stop", name=name, wait_s=60)
    start_ms = time_request_ms(host, name, "start", name=name)
    if gaps := host.service_status(name).get("isolation"):
        sys.exit(f"this machine cannot isolate services completely: {gaps}")
    host.send_command("unload", name=name, wait_s=60)
    return {"`svc restart`": restart_ms, "`svc start`": start_ms, FIRST_LOAD: load_ms}


def measure_starts(directory: Path, count: int) -> None:
    # A host with an isolated service checks its firewall before every start, so two are needed.
    with (
        running_host(Root(directory / "plain")) as plain_host,
        running_host(Root(directory / "isolated")) as isolated_host,
    ):
        _warm_up, *pairs = [
            (
                time_starts_ms(plain_host, number, isolate=False),
                time_starts_ms(isolated_host, number, isolate=True),
            )
            for number in range(1 + count)
        ]
    for request in pairs[0][0]:
        baseline = [plain[request] for plain, _ in pairs]
        report(f"Start time for {request} without isolation", baseline, "ms")
        added = [isolated[request] - plain[request] for plain, isolated in pairs]
        goal = {} if request == FIRST_LOAD else {"at_most": START_GOAL_MS}
        report(f"Time that isolation adds to {request}", added, "ms", **goal)


def measure_rate(ring: Ring, number: int, size: int, seconds: int) -> float:
    """Return the requests per second through a host's proxy. Exit if any request fails."""
    options = ["-t1", f"-c{CONNECTIONS}", f"-d{seconds}s", "--timeout=30s", "-HHost: shop.test"]
    command = [*ring.net.within(number), "wrk", *options, f"http://127.0.0.1/{size}"]
    text = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    rate = re.search(r"Requests/sec:\s+([\d.]+)", text)
    if rate is None or "Non-2xx" in text or "Socket errors" in text:
        sys.exit(f"the proxy returned errors or unexpected responses:\n{text}")
    return float(rate[1])


def write_backend(home: Path) -> str:
    """Write the files of an nginx with one file per response size, and return its launcher."""
    for size in RESPONSE_SIZES.values():
        (home / str(size)).write_bytes(os.urandom(size))
    server = NGINX_BLOCK.format(home=home)
    config = home / "nginx.conf"
    config.write_text(NGINX_CONFIG.format(home=home, name="nginx", access="off", server=server))
    command = [shutil.which("nginx"), "-c", str(config), "-e", str(home / "nginx.log")]
    return f"import os; os.execv({command[0]!r}, {command!r})"


def measure_throughput(directory: Path, rounds: int, seconds: int) -> None:
    with running_ring(directory, write_backend(directory)) as ring:
        ring.move_traffic(is_used=True)  # Only the proxy of FRONT moves into the tunnel.
        tunnel = ring.read_status(FRONT)["implementation"]
        for label, size in RESPONSE_SIZES.items():
            _warm_up, *pairs = [
                [measure_rate(ring, number, size, duration_s) for number in (OUTSIDER, FRONT)]
                for duration_s in (1, *[seconds] * rounds)
            ]
            name = f"Proxied throughput of {label} responses through the tunnel ({tunnel})"
            report(name, [rate for _, rate in pairs], "requests/s", at_least=0)
            ratios = [rate / direct_rate for direct_rate, rate in pairs]
            report(f"{name} relative to no tunnel", ratios, RATIO, at_least=0)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--starts", type=int, default=21, help="pairs of starts; 0 skips them")
    parser.add_argument("--rounds", type=int, default=5, help="pairs of load tests; 0 skips them")
    parser.add_argument("--seconds", type=int, default=3, help="duration of each load test")
    args = parse_arguments(parser, starts=1, rounds=1, seconds=1)
    if os.geteuid() != 0 or not all(map(shutil.which, REQUIRED_PROGRAMS)):
        print(f"this benchmark requires root, and {', '.join(REQUIRED_PROGRAMS)}", file=sys.stderr)
        sys.exit(0 if args.quick else 1)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # Unwind, so that children are stopped.
    with TemporaryDirectory(prefix="stead-bench-") as name:
        directory = Path(name)
        directory.chmod(0o755)  # The services and nginx's workers have other users.
        if args.starts:
            measure_starts(directory, args.starts)
        if args.rounds:
            measure_throughput(directory, args.rounds, args.seconds)


if __name__ == "__main__":
    main()
