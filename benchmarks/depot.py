"""Compare the depot's request rate with nginx, and measure its memory use for a 300 MB package.

    apt-get install nginx-light wrk
    python benchmarks/depot.py [--json] [--seconds S] [--rounds N] [--packages N]
        [--postgres] [--megabytes M]

The depot runs with its default settings and N extra packages in its catalog. The requests cycle
through 1,000 of these packages. nginx, with one worker, serves the same bytes from files that it
keeps open. wrk loads the two servers alternately over loopback with the same number of keep-alive
connections, and each pair of runs gives one ratio. The servers are pinned to one CPU, and wrk is
pinned to another.

Memory use is the peak of the server (VmHWM) and of the client (getrusage) during one upload and one
installation of the large package. All files are in a temporary directory that is removed on exit.

With --postgres, the benchmark compares a PostgreSQL catalog with a SQLite catalog instead. It uses
the PostgreSQL server of the tests (tests/support/depot/postgres.py), which is not pinned.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import random
import re
import resource
import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any
from urllib.request import urlopen

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.quick import parse_arguments
from benchmarks.report.figure import RATIO, format_sides, record
from depot import routes
from depot.server.database.sqlite_writer import SqliteWriter
from depot.server.store import open_store
from hart.archive.pack import pack
from hart.artifact import sign_payload
from hart.ident import Ident
from hart.keys.cache import KeyCache, SecretSigningKey, generate_signing_pair
from hart.metafiles import Metadata, render
from hart.target import host_target

PROJECT_ROOT = Path(__file__).resolve().parent.parent
MIB = 1 << 20
RELEASE = "20260101000000"
SMALL, MEDIUM, LARGE = (
    Ident("bench", name, "1.0", RELEASE) for name in ("small", "middle", "large")
)
CONNECTIONS = 16
MIN_RATIOS = {
    "package lookup": 0.15,
    "latest-release lookup": 0.15,
    "10 KB download": 0.1,
    "1 MB download": 0.75,
}
REQUESTED_PACKAGES = 1000
WRK_SCRIPT = """\
local paths, requests, at = {}, {}, 0
init = function()
    for path in io.lines(os.getenv("PATHS")) do paths[#paths + 1] = path; requests[#paths] = wrk.format("GET", path) end
end
request = function()
    at = at + 1
    return requests[at % #paths + 1]
end
"""  # noqa: E501

NGINX_CONFIG = """\
daemon off; master_process off; worker_processes 1; pid {directory}/nginx.pid; error_log stderr crit;
events {{ worker_connections 256; }}
http {{
    access_log off; sendfile on; keepalive_requests 100000000; open_file_cache max=10000; default_type application/octet-stream;
    client_body_temp_path {directory}/t1; proxy_temp_path {directory}/t2; fastcgi_temp_path {directory}/t3;
    uwsgi_temp_path {directory}/t4; scgi_temp_path {directory}/t5;
    server {{ listen 127.0.0.1:{port}; root {directory}/www; }}
}}
"""  # noqa: E501


def run_stead(*args: str, **environ: str) -> list[str]:
    """Run a `stead` command and return its output lines. Exit with an error if it fails."""
    result = subprocess.run(
        [sys.executable, "-m", "stead", *args],
        cwd=PROJECT_ROOT,
        env=os.environ | environ,
        capture_output=True,
        text=True,
        check=False,
    )
    if result.returncode:
        raise SystemExit(
            f"error: stead {' '.join(args[:3])} failed ({result.returncode}):\n{result.stderr}"
        )
    return result.stdout.splitlines()


def build_artifact(directory: Path, ident: Ident, key: SecretSigningKey, size: int) -> Path:
    """Build a signed artifact with `size` incompressible bytes, and return its path."""
    tree = directory / ident.name
    tree.mkdir()
    metadata = Metadata(ident=ident, target=host_target(), relocatable=True, manifest="# bench\n")
    for name, content in render(metadata).items():
        (tree / name).write_bytes(content)
    rng = random.Random(size)  # noqa: S311  Reproducible filler data.
    with (tree / "ballast").open("wb") as out:
        for offset in range(0, size, MIB):
            out.write(rng.randbytes(min(MIB, size - offset)))
    payload, artifact = directory / "payload", directory / ident.archive_name(str(host_target()))
    with payload.open("wb") as stream:
        pack(tree, ident, stream, mtime=0, level=0)
    sign_payload(payload, artifact, key)
    payload.unlink()
    shutil.rmtree(tree)
    return artifact


@contextmanager
def running_process(command: list[str], log: Path) -> Iterator[subprocess.Popen[bytes]]:
    """Run a process for the duration of the block, with its stderr written to `log`."""
    with log.open("wb") as stderr:
        process = subprocess.Popen(command, cwd=PROJECT_ROOT, stdout=subprocess.PIPE, stderr=stderr)
    try:
        yield process
    finally:
        process.terminate()
        process.wait(60)
        assert process.stdout is not None
        process.stdout.close()


def read_startup_json(process: subprocess.Popen[bytes]) -> Any:
    """Return the JSON object that a server started with --json prints when it is ready."""
    assert process.stdout is not None
    lines: list[bytes] = []
    while not lines or lines[-1].strip() != b"}":
        lines.append(process.stdout.readline())
        if not lines[-1]:
            raise SystemExit("error: the depot did not start")
    return json.loads(b"".join(lines))


def free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return int(probe.getsockname()[1])


def fetch(url: str) -> bytes:
    """Return the response body, retrying for up to ten seconds while the server starts."""
    deadline = time.monotonic() + 10
    while True:
        try:
            with urlopen(url) as response:  # noqa: S310  Only the benchmark's loopback URLs.
                return bytes(response.read())
        except ConnectionRefusedError as error:
            if time.monotonic() > deadline:
                raise SystemExit(f"error: no server responds at {url}") from error
        except OSError as error:
            if (
                not isinstance(getattr(error, "reason", None), ConnectionRefusedError)
                or time.monotonic() > deadline
            ):
                raise SystemExit(f"error: {url}: {error}") from error
        time.sleep(0.05)


def measure_request_rate(
    url: str, paths: Sequence[str], directory: Path, options: argparse.Namespace
) -> float:
    """Run wrk and return the requests per second. Exit if any request fails."""
    script, list_of_paths = directory / "wrk.lua", directory / "paths"
    script.write_text(WRK_SCRIPT)
    list_of_paths.write_text("\n".join(paths))
    command = [
        *cpu_pinning_prefix(1),
        "wrk",
        "-t1",
        f"-c{CONNECTIONS}",
        f"-d{max(1, round(options.seconds))}s",
        "-s",
        str(script),
        url,
    ]
    environ = os.environ | {"PATHS": str(list_of_paths)}
    output = subprocess.run(command, env=environ, capture_output=True, text=True, check=True).stdout
    match = re.search(r"Requests/sec:\s+([0-9.]+)", output)
    if match is None or "Non-2xx" in output or "Socket errors" in output:
        raise SystemExit(f"error: {url} failed under load:\n{output}")
    return float(match[1])


def cpu_pinning_prefix(number: int) -> list[str]:
    """Return a command prefix that pins a process to one CPU, or [] if that is not possible."""
    allowed = sorted(os.sched_getaffinity(0))
    return (
        ["taskset", "-c", str(allowed[number])]
        if len(allowed) > 1 and shutil.which("taskset")
        else []
    )


def save_static_files(
    case_name: str, measured_url: str, paths: Sequence[str], directory: Path
) -> list[str]:
    """Save the depot's responses as static files for nginx, and return their URL paths."""
    subdirectory = case_name.replace(" ", "-")
    for path in paths:
        file = directory / "www" / subdirectory / path.lstrip("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(fetch(measured_url + path))
    return [f"/{subdirectory}{path}" for path in paths]


def get_side_names(options: argparse.Namespace) -> tuple[str, str]:
    """Return the names of the measured server and of the baseline server."""
    return ("postgres", "sqlite") if options.postgres else ("depot", "nginx")


def compare(
    case_name: str,
    measured_url: str,
    baseline_url: str,
    paths: Sequence[str],
    directory: Path,
    options: argparse.Namespace,
) -> dict[str, Any]:
    """Measure the two servers alternately and return one row of results."""
    baseline_paths = (
        paths if options.postgres else save_static_files(case_name, measured_url, paths, directory)
    )
    # Warm up the caches of both servers with an unmeasured round.
    for base, side_paths in ((measured_url, paths), (baseline_url, baseline_paths)):
        measure_request_rate(base, side_paths, directory, options)
    pairs = [
        (
            measure_request_rate(measured_url, paths, directory, options),
            measure_request_rate(baseline_url, baseline_paths, directory, options),
        )
        for _ in range(options.rounds)
    ]
    ratios = sorted(a / b for a, b in pairs)
    names = get_side_names(options)
    record(
        f"Throughput of {case_name}s relative to {names[1]}",
        ratios,
        RATIO,
        at_least=MIN_RATIOS[case_name],
        sides=format_sides(pairs, "requests/s"),
    )
    return {
        "what": case_name,
        f"{names[0]}_per_s": round(statistics.median(a for a, _ in pairs)),
        f"{names[1]}_per_s": round(statistics.median(b for _, b in pairs)),
        "ratio": round(statistics.median(ratios), 3),
        "lowest": round(ratios[0], 3),
        "highest": round(ratios[-1], 3),
    }


async def fill_catalog(data_dir: Path, count: int) -> None:
    """Add `count` packages directly to the catalog of a stopped depot, as an upload would."""
    store = open_store(data_dir)
    template_package = await store.read(
        lambda reader: reader.get_package(SMALL, str(host_target()))
    )
    assert template_package is not None

    def add(writer: SqliteWriter) -> None:
        for number in range(count):
            ident = Ident("bench", f"p{number // 10}", f"1.{number % 10}", RELEASE)
            writer.add_package(
                replace(template_package.artifact, ident=ident), template_package.owner_id
            )

    await store.write(add, by="bench")
    await store.close()


def peak_mib(pid: int) -> float:
    status = Path(f"/proc/{pid}/status").read_text()
    return (
        int(next(line.split()[1] for line in status.splitlines() if line.startswith("VmHWM:")))
        / 1024
    )


def time_stead(*args: str, **environ: str) -> float:
    start = time.monotonic()
    run_stead(*args, **environ)
    return time.monotonic() - start


@contextmanager
def running_depot(data_dir: Path) -> Iterator[tuple[subprocess.Popen[bytes], str]]:
    command = [
        *cpu_pinning_prefix(0),
        sys.executable,
        "-m",
        "stead",
        "depot",
        "serve",
        "--data",
        str(data_dir),
        "--port",
        "0",
        "--json",
    ]
    with running_process(command, data_dir.with_suffix(".log")) as server:
        yield server, read_startup_json(server)["url"]


@contextmanager
def running_nginx(directory: Path) -> Iterator[str]:
    port = free_port()
    (directory / "www").mkdir(mode=0o755)
    directory.chmod(0o755)  # When started as root, nginx reads files as the user `nobody`.
    config = directory / "nginx.conf"
    config.write_text(NGINX_CONFIG.format(directory=directory, port=port))
    with running_process(
        [*cpu_pinning_prefix(0), "nginx", "-p", str(directory), "-c", str(config)],
        directory / "nginx.log",
    ):
        yield f"http://127.0.0.1:{port}"


@contextmanager
def running_postgres_depot(directory: Path) -> Iterator[str]:
    """Migrate a copy of the depot to PostgreSQL, serve the copy, and yield its URL."""
    from tests.support.depot.postgres import database

    print(
        "copying the catalog to PostgreSQL (about one minute per 50,000 packages)",
        file=sys.stderr,
    )
    with database() as server:
        run_stead(
            "depot",
            "migrate",
            str(directory / "depot"),
            str(directory / "copy"),
            "--catalog",
            server.create_schema("bench"),
        )
        with running_depot(directory / "copy") as (_, url):
            yield url


def publish(directory: Path, options: argparse.Namespace) -> dict[str, float]:
    """Upload three packages. Return the time and memory used to upload and install the largest."""
    data_dir, keys = directory / "depot", directory / "keys"
    key = generate_signing_pair("bench", RELEASE)
    KeyCache(keys).store(key)
    KeyCache(keys).store(key.public)
    sizes = {SMALL: 10_000, MEDIUM: 1_000_000, LARGE: options.megabytes * 1_000_000}
    small, middle, large = (
        build_artifact(directory, ident, key, size) for ident, size in sizes.items()
    )
    with running_depot(data_dir) as (server, url):
        token = run_stead(
            "depot", "token", "create", "--data", str(data_dir), "--account", "bench"
        )[-1]
        environ = {
            "STEAD_DEPOT_URL": url,
            "STEAD_TOKEN": token,
            "STEAD_KEYS": str(keys),
            "STEAD_ROOT": str(directory / "root"),
        }
        run_stead("origin", "create", "bench", **environ)
        run_stead("pkg", "upload", str(small), **environ)
        run_stead("pkg", "upload", str(middle), **environ)
        upload_s = time_stead("pkg", "upload", str(large), **environ)
        upload_peak = resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss / 1024
        install_s = time_stead("pkg", "install", str(LARGE), **environ)
        children_peak = resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss / 1024
        return {
            "megabytes": round(large.stat().st_size / 1e6),
            "server_peak_mib": round(peak_mib(server.pid), 1),
            "upload_s": round(upload_s, 2),
            "upload_client_peak_mib": round(upload_peak, 1),
            "install_s": round(install_s, 2),
            "largest_client_peak_mib": round(children_peak, 1),
        }


def measure(directory: Path, options: argparse.Namespace) -> dict[str, Any]:
    memory = publish(directory, options)
    if options.packages:
        print(f"adding {options.packages} packages (about one minute per 50,000)", file=sys.stderr)
        asyncio.run(fill_catalog(directory / "depot", options.packages))
    rng = random.Random(1)  # noqa: S311  Select the same packages in every run.
    numbers = rng.sample(range(options.packages), min(REQUESTED_PACKAGES, options.packages))
    idents = [
        Ident("bench", f"p{number // 10}", f"1.{number % 10}", RELEASE) for number in numbers
    ] or [SMALL]
    other_server = (
        running_postgres_depot(directory) if options.postgres else running_nginx(directory)
    )
    with running_depot(directory / "depot") as (_, url), other_server as other_url:
        requests = {
            "package lookup": [routes.PACKAGE.path(**get_route_params(ident)) for ident in idents],
            "latest-release lookup": sorted(
                {
                    routes.CHANNEL_LATEST.path(channel="unstable", **get_route_params(ident))
                    for ident in idents
                }
            ),
            "10 KB download": [routes.DOWNLOAD.path(**get_route_params(SMALL))],
            "1 MB download": [routes.DOWNLOAD.path(**get_route_params(MEDIUM))],
        }
        measured_url, baseline_url = (other_url, url) if options.postgres else (url, other_url)
        rows = [
            compare(
                case_name,
                measured_url,
                baseline_url,
                [f"/v1{path}" for path in paths],
                directory,
                options,
            )
            for case_name, paths in requests.items()
        ]
    return {
        "connections": CONNECTIONS,
        "packages": options.packages,
        "rows": rows,
        "memory": memory,
    }


def get_route_params(ident: Ident) -> dict[str, str]:
    return {
        "origin": ident.origin,
        "name": ident.name,
        "version": str(ident.version),
        "release": str(ident.release),
    }


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else None)
    parser.add_argument("--json", action="store_true", help="print the results as JSON")
    parser.add_argument(
        "--seconds", type=float, default=2, help="duration of each run in seconds (default 2)"
    )
    parser.add_argument(
        "--rounds", type=int, default=7, help="number of runs per server (default 7)"
    )
    parser.add_argument(
        "--packages",
        type=int,
        default=0,
        help="number of extra packages to add to the catalog (default 0)",
    )
    parser.add_argument(
        "--postgres", action="store_true", help="compare a catalog in PostgreSQL with one in SQLite"
    )
    parser.add_argument(
        "--megabytes", type=int, default=300, help="size of the large package in MB (default 300)"
    )
    options = parse_arguments(parser, seconds=1, rounds=1, packages=20, megabytes=1)
    missing = [
        name
        for name in (["wrk"] if options.postgres else ["nginx", "wrk"])
        if shutil.which(name) is None
    ]
    if missing:
        print(
            f"error: {' and '.join(missing)} not found; install the missing tools, for example "
            "with apt-get install nginx-light wrk",
            file=sys.stderr,
        )
        return 1
    with tempfile.TemporaryDirectory(prefix="stead-bench-") as name:
        results = measure(Path(name), options)
    if options.json:
        print(json.dumps(results, indent=2))
        return 0
    measured_name, baseline_name = get_side_names(options)
    for row in results["rows"]:
        ratio = f"ratio {row['ratio']:.2f} ({row['lowest']:.2f} to {row['highest']:.2f})"
        print(
            f"{row['what']:20} {measured_name} {row[f'{measured_name}_per_s']:7} /s   "
            f"{baseline_name} {row[f'{baseline_name}_per_s']:7} /s   {ratio}"
        )
    for name, value in results["memory"].items():
        print(f"{name:25} {value}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
