"""Compare the throughput, latency and CPU use of reverse proxies in front of one service.

All proxies use the same certificate, HTTP/1.1 over TLS, 32 connections and an access log. They are
measured alternately on loopback. The backend is an nginx that returns 1 KB. Proxies that are not
installed are skipped.
"""

from __future__ import annotations

import argparse
import json
import os
import re
import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import astuple
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from dataclasses import dataclass

from benchmarks.quick import parse_arguments
from benchmarks.report.figure import RATIO, record
from hart.ident import Ident
from hart.installed.tree import InstalledTree
from hart.root import Root
from steadlib.errors import NotFoundError
from tests.support.ports import free_port

CONNECTIONS = 32
P99_PATTERN = re.compile(r"99%\s+([\d.]+)(us|ms|s)")
SECONDS_PER_UNIT = {"us": 1e-6, "ms": 1e-3, "s": 1.0}
# Passes the listening sockets as file descriptors 3 and 4, as the supervisor does.
SOCKET_ACTIVATION_SCRIPT = 'exec "$0" "$@" 3<&"$HTTP_FD" 4<&"$HTTPS_FD"'

NGINX_CONFIG = """
daemon off; worker_processes 2; pid {home}/{name}.pid; error_log {home}/{name}.log;
events {{ worker_connections 1024; }}
http {{
  access_log {access}; client_body_temp_path {home}; proxy_temp_path {home}; fastcgi_temp_path {home}; uwsgi_temp_path {home};
  scgi_temp_path {home}; keepalive_requests 100000000;
  {server}
}}
"""  # noqa: E501
NGINX_BACKEND_BLOCK = "server {{ listen 127.0.0.1:{port}; location / {{ return 200 '{body}'; }} }}"
NGINX_PROXY_BLOCK = """upstream service {{ server 127.0.0.1:{service}; keepalive 64; }}
  server {{ listen 127.0.0.1:{port} ssl; ssl_certificate {home}/fullchain.pem; ssl_certificate_key {home}/privkey.pem;
    location / {{ proxy_pass http://service; proxy_http_version 1.1; proxy_set_header Connection ''; }} }}"""  # noqa: E501
HAPROXY_CONFIG = """
global
  nbthread 2
  log stdout format raw local0
defaults
  mode http
  log global
  option httplog
  timeout connect 5s
  timeout client 60s
  timeout server 60s
frontend web
  bind 127.0.0.1:{port} ssl crt {home}/both.pem
  default_backend service
backend service
  server one 127.0.0.1:{service}
"""


@dataclass(frozen=True, slots=True)
class Server:
    """A running proxy, identified by its HTTPS port and its process group."""

    port: int
    process_group: int

    @property
    def cpu_s(self) -> float:
        """The total CPU time of all processes in the proxy's process group."""
        ticks = 0
        for stat in Path("/proc").glob("[0-9]*/stat"):
            with suppress(OSError):
                fields = stat.read_text().rpartition(") ")[2].split()
                # Fields 2, 11 and 12 are the process group, user time and system time.
                ticks += (
                    int(fields[11]) + int(fields[12]) if int(fields[2]) == self.process_group else 0
                )
        return ticks / os.sysconf("SC_CLK_TCK")


@dataclass(frozen=True, slots=True)
class Result:
    rate: float  # Requests per second.
    p99_latency_s: float  # The 99th percentile of the latency.
    processor_s: float  # The proxy's CPU time per request.


class Bench:
    """A backend and a TLS certificate, with methods that start each proxy in front of them."""

    def __init__(self, home: Path, stack: ExitStack) -> None:
        self.home, self.stack, self.backend_port = home, stack, free_port()
        certificate = [
            "openssl",
            "req",
            "-x509",
            "-newkey",
            "ec",
            "-pkeyopt",
            "ec_paramgen_curve:prime256v1",
            "-nodes",
            "-days",
            "2",
        ]
        names = ["-subj", "/CN=localhost", "-addext", "subjectAltName=DNS:localhost"]
        files = ["-keyout", str(home / "privkey.pem"), "-out", str(home / "fullchain.pem")]
        subprocess.run([*certificate, *names, *files], check=True, capture_output=True)
        (home / "both.pem").write_text(
            (home / "fullchain.pem").read_text() + (home / "privkey.pem").read_text()
        )
        self.start_nginx(
            "service", "off", NGINX_BACKEND_BLOCK.format(port=self.backend_port, body="x" * 1000)
        )
        wait_for_port(self.backend_port)

    def start(self, *argv: str, fds: Sequence[int] = (), **environ: str) -> int:
        """Start a process that runs until the stack closes, and return its process group."""
        with (self.home / "output").open("ab") as log:
            process = subprocess.Popen(
                argv,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                pass_fds=fds,
                env=os.environ | environ,
                start_new_session=True,
            )
        self.stack.callback(process.wait)
        self.stack.callback(process.terminate)
        return process.pid

    def start_nginx(self, name: str, access: str, server: str) -> int:
        config = self.home / f"{name}.conf"
        config.write_text(
            NGINX_CONFIG.format(home=self.home, name=name, access=access, server=server)
        )
        return self.start("nginx", "-c", str(config), "-e", str(self.home / f"{name}.log"))

    def start_nginx_proxy(self) -> Server:
        port = free_port()
        access, server = (
            str(self.home / "access.log"),
            NGINX_PROXY_BLOCK.format(home=self.home, port=port, service=self.backend_port),
        )
        return Server(port, self.start_nginx("nginx", access, server))

    def start_haproxy(self) -> Server:
        port, config = free_port(), self.home / "haproxy.cfg"
        config.write_text(
            HAPROXY_CONFIG.format(home=self.home, port=port, service=self.backend_port)
        )
        return Server(port, self.start("haproxy", "-db", "-f", str(config)))

    def start_kamal_proxy(self) -> Server:
        port, environ = free_port(), {"HOME": str(self.home), "XDG_RUNTIME_DIR": str(self.home)}
        group = self.start(
            "kamal-proxy", "run", f"--http-port={free_port()}", f"--https-port={port}", **environ
        )
        wait_for_port(port)
        files = [
            f"--tls-certificate-path={self.home}/fullchain.pem",
            f"--tls-private-key-path={self.home}/privkey.pem",
        ]
        deploy = [
            "kamal-proxy",
            "deploy",
            "bench",
            f"--target=127.0.0.1:{self.backend_port}",
            "--host=localhost",
            "--tls",
            *files,
        ]
        subprocess.run(deploy, env=os.environ | environ, check=True)
        return Server(port, group)

    def start_stead_proxy(self, program: Path) -> Server:
        """Start Stead's reverse proxy with the sockets and files that its service would get."""
        sockets = [
            self.stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(2)
        ]
        route = {
            "group": "bench.default",
            "domains": ["localhost"],
            "path": "/",
            "addresses": [f"127.0.0.1:{self.backend_port}"],
            "local": True,
        }
        home = Path(tempfile.mkdtemp(dir=self.home))
        # An address list and a canonical domain make every request pass the site's rules.
        site = {"allow-from": ["127.0.0.0/8", "::1"], "canonical-domain": "localhost"}
        table = {"redirect": True, "sites": {"bench": site}, "routes": [route]}
        (home / "routes.json").write_text(json.dumps(table))
        cfg = {
            "https-port": 443,
            "wait-s": 30,
            "access-log": True,
            "compression": True,
            "trusted-proxies": [],
            "header-kb": 64,
        }
        paths = {"routes": home / "routes.json", "data": home, "counts": home / "requests"}
        (home / "settings.json").write_text(json.dumps({"cfg": cfg, **paths}, default=str))
        certificate_dir = home / "certificates" / "localhost"
        certificate_dir.mkdir(parents=True)
        for name in ("fullchain.pem", "privkey.pem"):
            shutil.copy(self.home / name, certificate_dir)
        http, https = (listener.fileno() for listener in sockets)
        command = [
            "sh",
            "-c",
            SOCKET_ACTIVATION_SCRIPT,
            str(program),
            str(home / "settings.json"),
        ]
        group = self.start(*command, fds=[http, https], HTTP_FD=str(http), HTTPS_FD=str(https))
        return Server(sockets[1].getsockname()[1], group)


def wait_for_port(port: int) -> None:
    deadline = time.monotonic() + 60
    while True:
        try:
            socket.create_connection(("127.0.0.1", port), timeout=5).close()
        except OSError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.05)
        else:
            return


def measure(server: Server, seconds: int) -> Result:
    """Load a proxy with wrk and return the result. Exit if any request fails."""
    command = [
        "wrk",
        "-t1",
        f"-c{CONNECTIONS}",
        f"-d{seconds}s",
        "--timeout=30s",
        "--latency",
        f"https://localhost:{server.port}/",
    ]
    cpu_before_s = server.cpu_s
    text = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    latency, rate, count = (
        re.search(pattern, text)
        for pattern in (P99_PATTERN, r"Requests/sec:\s+([\d.]+)", r"(\d+) requests in")
    )
    if (
        latency is None
        or rate is None
        or count is None
        or "Non-2xx" in text
        or "Socket errors" in text
    ):
        sys.exit(f"port {server.port} returned errors or unexpected responses:\n{text}")
    cpu_s = (server.cpu_s - cpu_before_s) / max(1, int(count[1]))
    return Result(float(rate[1]), float(latency[1]) * SECONDS_PER_UNIT[latency[2]], cpu_s)


def find_proxy_program(name: str) -> Path | None:
    """Return the executable of Stead's reverse proxy package, or None if it is not installed."""
    try:
        return (
            InstalledTree(Root.choose(None, os.environ)).get(Ident.parse(name)).path
            / "bin"
            / "web-server"
        )
    except NotFoundError:
        return None


@contextmanager
def running_proxies(program: Path | None, baseline: Path | None) -> Iterator[dict[str, Server]]:
    with tempfile.TemporaryDirectory(prefix="stead-bench-") as home, ExitStack() as stack:
        bench = Bench(Path(home), stack)
        proxies = {"nginx": bench.start_nginx_proxy()}
        if shutil.which("haproxy"):
            proxies["HAProxy"] = bench.start_haproxy()
        if shutil.which("kamal-proxy"):  # Unlike the others, it listens on all interfaces.
            proxies["kamal-proxy"] = bench.start_kamal_proxy()
        if program is not None:
            proxies["web-server (Caddy)"] = bench.start_stead_proxy(program)
        if baseline is not None:
            proxies["baseline"] = bench.start_stead_proxy(baseline)
        for server in proxies.values():
            wait_for_port(server.port)
        yield proxies


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--seconds", type=int, default=5, help="duration of each measurement in seconds"
    )
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument(
        "--package",
        default="bench/web-server",
        help="ident of the reverse proxy package installed in STEAD_ROOT",
    )
    parser.add_argument("--program", type=Path, help="a web-server executable to use instead")
    parser.add_argument("--baseline", type=Path, help="another web-server executable to compare")
    args = parse_arguments(parser, seconds=1, rounds=1)
    missing = [name for name in ("nginx", "wrk", "openssl") if shutil.which(name) is None]
    if missing:
        sys.exit(f"install these required programs first: {', '.join(missing)}")
    if (program := args.program or find_proxy_program(args.package)) is None:
        print(
            f"{args.package} is skipped because it is not installed; build it with stead pkg "
            "build web-server --origin bench --load"
        )
    with running_proxies(program, args.baseline) as proxies:
        results: dict[str, list[Result]] = {name: [] for name in proxies}
        for server in proxies.values():
            measure(server, 1)  # Warm up.
        for _ in range(args.rounds):
            for name, server in proxies.items():
                results[name].append(measure(server, args.seconds))
    nginx_rate = statistics.median(result.rate for result in results["nginx"]) or 1.0
    print(f"{'':20} {'requests/s':>10} {'vs. nginx':>9} {'p99':>9} {'CPU time/request':>18}")
    for name, rows in results.items():
        rate, p99_s, cpu_s = (
            statistics.median(column) for column in zip(*map(astuple, rows), strict=True)
        )
        ratios = (result.rate / nginx_rate for result in rows)
        record(
            f"Throughput of {name} relative to nginx",
            ratios,
            RATIO,
            at_least=0,
            processor=f"{cpu_s * 1e6:.0f} µs",
        )
        print(
            f"{name:20} {rate:10.0f} {rate / nginx_rate:9.2f} {p99_s * 1000:6.1f} ms "
            f"{cpu_s * 1e6:15.0f} us"
        )


if __name__ == "__main__":
    main()
