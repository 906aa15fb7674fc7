"""Measure the depot's latency and memory use under a fixed read rate and concurrent uploads.

    python benchmarks/depot_load.py [--minutes 15] [--rate 500] [--every 3] [--megabytes 20]
        [--packages 10000] [--shared] [--json]

The load is open-loop: reads are scheduled at random times regardless of earlier responses. Latency
counts from the scheduled time, so it includes queueing in this client. The `other server` row is a
control: it measures a server that responds immediately, and no limit applies to it.

With `--shared`, the depot uses PostgreSQL and an object store, which are started as in the tests.
The exit code is 1 if the p99 read latency exceeds 100 ms, a request fails, or memory use grows.
All files are in a temporary directory that is removed on exit.
"""

from __future__ import annotations

import argparse
import asyncio
import gc
import hashlib
import http.client
import json
import os
import random
import statistics
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import field
from functools import partial
from multiprocessing import get_context
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import aiohttp

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from dataclasses import dataclass

from benchmarks.depot import (
    LARGE,
    MEDIUM,
    RELEASE,
    SMALL,
    build_artifact,
    fill_catalog,
    get_route_params,
    read_startup_json,
    run_stead,
    running_process,
)
from benchmarks.quick import parse_arguments
from depot import routes
from hart.ident import Ident
from hart.keys.cache import KeyCache, SecretSigningKey, generate_signing_pair

P99_LIMIT_MS = 100
# The allowed growth from the second to the last quarter of the run, which is less than one upload.
# The first quarter is ignored because caches fill during it.
MAX_GROWTH_MIB = 16
CONTROL_KIND = "other server"
RESPONSE_TIMEOUT_S = 30.0
CONNECTIONS = 128
CONTROL_SERVER_SCRIPT = """\
import asyncio
class Answer(asyncio.Protocol):
    def connection_made(self, transport): self.transport = transport
    def data_received(self, data): self.transport.write(b"HTTP/1.1 200 OK\\r\\nContent-Length: 2\\r\\n\\r\\n{}")
async def main():
    server = await asyncio.get_running_loop().create_server(Answer, "127.0.0.1", 0)
    print('{"port": %d\\n}' % server.sockets[0].getsockname()[1], flush=True)
    await server.serve_forever()
asyncio.run(main())
"""  # noqa: E501


@dataclass
class Measurements:
    """The measurements collected during a run."""

    # Latencies by kind of request.
    times_ms: dict[str, list[float]] = field(default_factory=lambda: defaultdict(list))
    errors: list[str] = field(default_factory=list)
    # Pairs of seconds since the start and resident memory.
    memory_mib: list[tuple[float, float]] = field(default_factory=list)
    cpu_cores: float = 0.0  # The server's average CPU use, in cores.


def build_request_mix(packages: int) -> dict[str, tuple[int, list[str]]]:
    """Return the percentage and the URL paths of each kind of request.

    The most common request is a host polling for the latest release in its channel.
    """
    rng = random.Random(1)  # noqa: S311  Select the same packages in every run.
    numbers = rng.sample(range(packages), min(1000, packages))
    package_params = [
        get_route_params(Ident("bench", f"p{number // 10}", f"1.{number % 10}", RELEASE))
        for number in numbers
    ] or [get_route_params(SMALL)]
    paths = {
        "latest-release lookup": (
            40,
            [routes.CHANNEL_LATEST.path(channel="unstable", **params) for params in package_params],
        ),
        "package": (20, [routes.PACKAGE.path(**params) for params in package_params]),
        "10 KB download": (15, [routes.DOWNLOAD.path(**get_route_params(SMALL))]),
        "1 MB download": (3, [routes.DOWNLOAD.path(**get_route_params(MEDIUM))]),
        "range download": (3, [routes.DOWNLOAD.path(**get_route_params(LARGE))]),
        "signing key": (5, [routes.KEY_DOWNLOAD.path(origin="bench", revision=RELEASE)]),
        "release list": (
            5,
            [
                routes.LIST_NAME.path(origin="bench", name=params["name"])
                for params in package_params
            ],
        ),
        "search": (5, [routes.SEARCH.path(query=params["name"]) for params in package_params]),
        "status": (4, [routes.STATUS.path()]),
    }
    return {
        kind: (share, [f"/v1{path}" for path in kind_paths])
        for kind, (share, kind_paths) in paths.items()
    }


class ReadGenerator:
    """An open-loop generator of read requests."""

    def __init__(
        self,
        session: aiohttp.ClientSession,
        url: str,
        control_url: str,
        options: argparse.Namespace,
        measurements: Measurements,
    ) -> None:
        self._session = session
        self._url = url
        self._control_url = control_url
        self._options = options
        self._measurements = measurements

    async def send(self) -> None:
        """Start each request at its scheduled time, even if earlier requests are still pending."""
        async with asyncio.TaskGroup() as group:
            await self._schedule_reads(group)

    async def _schedule_reads(self, group: asyncio.TaskGroup) -> None:
        # A fixed seed produces the same load in every run.
        loop, rng = asyncio.get_running_loop(), random.Random(2)  # noqa: S311
        kinds = build_request_mix(self._options.packages)
        names, shares = list(kinds), [share for share, _ in kinds.values()]
        # Requests to the control server add 4% to the configured rate.
        rate = self._options.rate * 1.04
        scheduled_at = loop.time()
        end = scheduled_at + self._options.minutes * 60
        while (scheduled_at := scheduled_at + rng.expovariate(rate)) < end:
            if (wait_s := scheduled_at - loop.time()) > 0:
                await asyncio.sleep(wait_s)
            if rng.random() < 0.04 / 1.04:
                kind, url = CONTROL_KIND, self._control_url
            else:
                kind = rng.choices(names, shares)[0]
                url = self._url + rng.choice(kinds[kind][1])
            group.create_task(self._read(kind, url, scheduled_at))

    async def _read(self, kind: str, url: str, scheduled_at: float) -> None:
        headers = {"Range": "bytes=5000000-5065535"} if kind == "range download" else None
        try:
            async with (
                asyncio.timeout(RESPONSE_TIMEOUT_S),
                self._session.get(url, headers=headers) as response,
            ):
                while await response.content.readany():
                    pass
                if response.status not in (200, 206):
                    self._measurements.errors.append(f"{kind}: status {response.status}")
        except (aiohttp.ClientError, TimeoutError, OSError) as error:
            self._measurements.errors.append(f"{kind}: {error!r}")
        self._measurements.times_ms[kind].append(
            1000 * (asyncio.get_running_loop().time() - scheduled_at)
        )


def upload(
    url: str, token: str, key: SecretSigningKey, size: int, number: int
) -> tuple[int, float]:
    """Build and upload one release. Return the HTTP status and the upload time in milliseconds.

    This function runs in a worker process.
    """
    ident = Ident("bench", "large", "2.0", str(20260101000000 + number))
    with tempfile.TemporaryDirectory(prefix="stead-load-") as name:
        file = build_artifact(Path(name), ident, key, size)
        with file.open("rb") as stream:
            checksum = hashlib.file_digest(
                stream, partial(hashlib.blake2b, digest_size=32)
            ).hexdigest()
            stream.seek(0)
            server = urlsplit(url)
            assert server.hostname, url
            connection = http.client.HTTPConnection(
                server.hostname, server.port, timeout=RESPONSE_TIMEOUT_S, blocksize=1 << 18
            )
            headers = {
                "Authorization": f"Bearer {token}",
                "Content-Length": str(file.stat().st_size),
            }
            start = time.monotonic()
            connection.request(
                "POST",
                f"/v1{routes.UPLOAD.path(**get_route_params(ident))}?checksum={checksum}",
                stream,
                headers,
            )
            with connection.getresponse() as response:
                response.read()
            connection.close()
            return response.status, 1000 * (time.monotonic() - start)


async def upload_repeatedly(
    url: str,
    token: str,
    key: SecretSigningKey,
    options: argparse.Namespace,
    measurements: Measurements,
) -> None:
    """Upload releases one at a time, at most one every `options.every` seconds."""
    loop = asyncio.get_running_loop()
    with ProcessPoolExecutor(
        1, mp_context=get_context("spawn"), initializer=os.nice, initargs=(5,)
    ) as pool:
        number = 0
        while True:
            number += 1
            next_at = loop.time() + options.every
            try:
                status, took_ms = await loop.run_in_executor(
                    pool, upload, url, token, key, options.megabytes * 1_000_000, number
                )
            except (OSError, http.client.HTTPException) as error:
                measurements.errors.append(f"upload: {error!r}")
            else:
                measurements.times_ms["upload"].append(took_ms)
                if status != 201:
                    measurements.errors.append(f"upload: status {status}")
            await asyncio.sleep(next_at - loop.time())


async def sample_memory(pid: int, measurements: Measurements) -> None:
    """Record the server's resident memory every ten seconds."""
    start = time.monotonic()
    while True:
        measurements.memory_mib.append((time.monotonic() - start, resident_mib(pid)))
        await asyncio.sleep(10)


def resident_mib(pid: int) -> float:
    status = Path(f"/proc/{pid}/status").read_text()
    return (
        int(next(line.split()[1] for line in status.splitlines() if line.startswith("VmRSS:")))
        / 1024
    )


def read_cpu_time_s(pid: int) -> float:
    """Return the user and system CPU time of a process."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


async def run_load(
    pid: int,
    url: str,
    control_url: str,
    token: str,
    key: SecretSigningKey,
    options: argparse.Namespace,
) -> Measurements:
    measurements, cpu_before_s = Measurements(), read_cpu_time_s(pid)
    # Time spent waiting for a free connection counts toward a request's latency.
    connector = aiohttp.TCPConnector(limit=CONNECTIONS)
    async with aiohttp.ClientSession(connector=connector) as session, asyncio.TaskGroup() as group:
        background_tasks = [
            group.create_task(sample_memory(pid, measurements)),
            group.create_task(upload_repeatedly(url, token, key, options, measurements)),
        ]
        gc.freeze()
        await ReadGenerator(session, url, control_url, options, measurements).send()
        for task in background_tasks:
            task.cancel()
    measurements.cpu_cores = (read_cpu_time_s(pid) - cpu_before_s) / (options.minutes * 60)
    return measurements


@contextmanager
def shared_storage_options() -> Iterator[list[str]]:
    """Start PostgreSQL and an object store, and yield the depot options that select them."""
    from tests.support.depot.object_store import object_store
    from tests.support.depot.postgres import database

    with database() as postgres, object_store() as endpoint:
        # Set these only after the object store has started, or SeaweedFS would require them.
        os.environ |= {"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test"}
        yield [
            "--catalog",
            postgres.create_schema("load"),
            "--blobs",
            f"s3://packages/load?endpoint={endpoint}",
        ]


def measure(
    directory: Path, storage_options: list[str], options: argparse.Namespace
) -> Measurements:
    """Populate a depot, restart it, and measure it under load."""
    data, keys = directory / "depot", directory / "keys"
    key = generate_signing_pair("bench", RELEASE)
    KeyCache(keys).store(key)
    KeyCache(keys).store(key.public)
    command = [
        sys.executable,
        "-m",
        "stead",
        "depot",
        "serve",
        "--data",
        str(data),
        "--port",
        "0",
        "--json",
        *storage_options,
    ]
    with running_process(command, directory / "log") as server:
        environ = {
            "STEAD_DEPOT_URL": read_startup_json(server)["url"],
            "STEAD_KEYS": str(keys),
            "STEAD_ROOT": str(directory / "root"),
        }
        token = environ["STEAD_TOKEN"] = run_stead(
            "depot", "token", "create", "--data", str(data), "--account", "bench"
        )[-1]
        run_stead("origin", "create", "bench", **environ)
        for ident, size in {
            SMALL: 10_000,
            MEDIUM: 1_000_000,
            LARGE: options.megabytes * 1_000_000,
        }.items():
            run_stead("pkg", "upload", str(build_artifact(directory, ident, key, size)), **environ)
    asyncio.run(fill_catalog(data, options.packages))
    control_command = [sys.executable, "-c", CONTROL_SERVER_SCRIPT]
    with (
        running_process(command, directory / "log") as server,
        running_process(control_command, directory / "trivial") as control_server,
    ):
        url, control_url = (
            read_startup_json(server)["url"],
            f"http://127.0.0.1:{read_startup_json(control_server)['port']}/",
        )
        return asyncio.run(run_load(server.pid, url, control_url, token, key, options))


def summarize(measurements: Measurements) -> dict[str, Any]:
    """Summarize the latencies, memory use, CPU use and errors for the report."""
    reads = [
        latency_ms
        for kind, times in measurements.times_ms.items()
        if kind not in (CONTROL_KIND, "upload")
        for latency_ms in times
    ]
    rows = {"all reads": reads} | dict(sorted(measurements.times_ms.items()))
    sizes = [size for _, size in measurements.memory_mib]
    quarter = max(1, len(sizes) // 4)
    return {
        "latency_ms": {
            kind: {"count": len(times), **percentiles(times)}
            for kind, times in rows.items()
            if times
        },
        "memory_mib": {
            f"{at_s / 60:.0f} min": round(size)
            for at_s, size in measurements.memory_mib
            if at_s % 60 < 10
        },
        "growth_mib": round(
            statistics.median(sizes[-quarter:])
            - statistics.median(sizes[quarter : 2 * quarter] or sizes),
            1,
        ),
        "server_cores": round(measurements.cpu_cores, 2),
        "errors": len(measurements.errors),
    }


def percentiles(times: list[float]) -> dict[str, float]:
    ordered = sorted(times)
    shares = {"p50": 0.5, "p90": 0.9, "p99": 0.99, "p99.9": 0.999, "max": 1.0}
    return {
        name: round(ordered[min(int(share * len(ordered)), len(ordered) - 1)], 1)
        for name, share in shares.items()
    }


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--minutes", type=float, default=15)
    parser.add_argument(
        "--rate", type=float, default=500, help="read requests per second (default 500)"
    )
    parser.add_argument(
        "--every",
        type=float,
        default=3,
        metavar="SECONDS",
        help="seconds between uploads (default 3)",
    )
    parser.add_argument(
        "--megabytes", type=int, default=20, help="size of each upload in MB (default 20)"
    )
    parser.add_argument(
        "--packages",
        type=int,
        default=10_000,
        help="initial number of packages in the catalog (default 10,000)",
    )
    parser.add_argument(
        "--shared",
        action="store_true",
        help="use PostgreSQL and an object store instead of SQLite and a directory",
    )
    parser.add_argument("--json", action="store_true", help="print the results as JSON")
    options = parse_arguments(parser, minutes=0.05, rate=50, every=1, megabytes=6, packages=20)
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="stead-load-")))
        measurements = measure(
            directory,
            stack.enter_context(shared_storage_options()) if options.shared else [],
            options,
        )
    results = summarize(measurements)
    if options.json:
        print(json.dumps(results, indent=2))
    else:
        for kind, row in results["latency_ms"].items():
            print(f"{kind:22}", *(f"{name} {value:<8}" for name, value in row.items()))
        print(
            "memory ",
            *(f"{at}: {size} MiB  " for at, size in results["memory_mib"].items()),
            f"growth: {results['growth_mib']} MiB",
        )
        print(f"server   {results['server_cores']} cores, {results['errors']} errors")
    for error in dict.fromkeys(measurements.errors[:20]):
        print(f"error: {error}", file=sys.stderr)
    missed = {
        f"p99 read latency exceeded {P99_LIMIT_MS} ms": results["latency_ms"]["all reads"]["p99"]
        > P99_LIMIT_MS,
        f"{len(measurements.errors)} requests failed": bool(measurements.errors),
        f"memory grew by more than {MAX_GROWTH_MIB} MiB": results["growth_mib"] > MAX_GROWTH_MIB,
    }
    for limit in (text for text, is_missed in missed.items() if is_missed):
        print(f"goal missed: {limit}", file=sys.stderr)
    return int(bool(measurements.errors) or (any(missed.values()) and not options.quick))


if __name__ == "__main__":
    sys.exit(main())
