"""Compare the start time and the throughput of one nginx as an image and as a native package.

Both services are isolated, and the measurements alternate. A fixed response shows the cost of the
image's network alone. A compressed page stands for an application that works for each request.
"""

from __future__ import annotations

import argparse
import os
import random
import re
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path
from tempfile import TemporaryDirectory

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from benchmarks.isolation.cost import report, running_host
from benchmarks.quick import parse_arguments
from benchmarks.report.figure import RATIO
from benchmarks.web_servers import CONNECTIONS, NGINX_CONFIG
from hart.root import Root
from tests.support.packages.image_services import BLOG, PORTS, SHOP, build, get, stead
from tests.support.packages.oci_archive import file, host_programs
from tests.support.supervisor.real_supervisor import RealSupervisor, install_package
from tests.support.waiting import until

NATIVE, IMAGE = BLOG, SHOP
PATHS = {"a fixed response": "/", "a 30 KB page that it compresses": "/page.html"}
SERVER = "server {{ listen {port}; root {root}; gzip on; gzip_comp_level 6; location = / {{ return 200 ok; }} }}"  # noqa: E501


def make_config(port: int, root: str) -> str:
    server = SERVER.format(port=port, root=root)
    return NGINX_CONFIG.format(home="/tmp", name="nginx", access="off", server=server)  # noqa: S108


def install_packages(root: Root, nginx: str) -> None:
    words = [f"word{number}" for number in range(100, 400)]
    page = " ".join(random.Random(1).choices(words, k=3750))  # noqa: S311
    stead(root, "origin", "key", "generate", "t").check_returncode()
    members = [
        *host_programs(nginx),
        file("app/page.html", page.encode()),
        file("app/nginx.conf", make_config(80, "/app").encode()),
    ]
    command = [nginx, "-e", "stderr", "-c"]
    build(root, 1, members=members, Entrypoint=command, Cmd=["/app/nginx.conf"], User="www")
    files = {
        "page.html": page,
        "config/nginx.conf": make_config(PORTS[NATIVE], "{{pkg.path}}"),
        "hooks/run": f"#!/bin/sh\nexec {' '.join(command)} $PWD/config/nginx.conf\n",
        "service.toml": "[limits]\n",
    }
    install_package(root, f"t/{NATIVE}/1/20260101000000", files=files)


def time_start_ms(host: RealSupervisor, name: str) -> float:
    """Return the time from `svc start` to the first response."""
    host.send_command("stop", name=name, wait_s=60)
    started_at = time.monotonic()
    host.send_command("start", name=name, wait_s=0)
    until("the service responds", lambda: get(PORTS[name]) == "ok", interval_s=0.005)
    return (time.monotonic() - started_at) * 1000


def measure_rate(name: str, path: str, seconds: int) -> float:
    options = [
        "-t1",
        f"-c{CONNECTIONS}",
        f"-d{seconds}s",
        "--timeout=30s",
        "-HAccept-Encoding: gzip",
    ]
    text = subprocess.check_output(
        ["wrk", *options, f"http://127.0.0.1:{PORTS[name]}{path}"], text=True
    )
    rate = re.search(r"Requests/sec:\s+([\d.]+)", text)
    if rate is None or "Non-2xx" in text or "Socket errors" in text:
        sys.exit(f"the server returned errors:\n{text}")
    return float(rate[1])


def compare(host: RealSupervisor, rounds: int, seconds: int) -> None:
    names = (NATIVE, IMAGE)
    for name in names:
        host.load(f"t/{name}", isolate=True)
    starts = [[time_start_ms(host, name) for name in names] for _ in range(rounds)]
    report("Start time of nginx as a native package", [native for native, _ in starts], "ms")
    report("Start time of nginx as an image", [image for _, image in starts], "ms")
    for label, path in PATHS.items():
        pairs = [[measure_rate(name, path, seconds) for name in names] for _ in range(rounds)]
        title = f"Throughput of nginx as an image with {label}"
        report(title, [image for _, image in pairs], "requests/s", at_least=0)
        ratios = [image / native for native, image in pairs]
        report(f"{title} relative to a native package", ratios, RATIO, at_least=0)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5, help="pairs of measurements")
    parser.add_argument("--seconds", type=int, default=3, help="duration of each load test")
    args = parse_arguments(parser, rounds=1, seconds=1)
    nginx = shutil.which("nginx")
    if os.geteuid() != 0 or nginx is None or not shutil.which("wrk"):
        print("this benchmark requires root, nginx and wrk", file=sys.stderr)
        sys.exit(0 if args.quick else 1)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # Unwind, so that children are stopped.
    with TemporaryDirectory(prefix="stead-bench-") as directory:
        root = Root(Path(directory, "root"))
        install_packages(root, nginx)
        with running_host(root) as host:
            compare(host, args.rounds, args.seconds)


if __name__ == "__main__":
    main()
