"""Measure the web UI of a large ring: page latency, page size, memory and metrics sampling cost.

    python benchmarks/fleet_pages.py [--members N] [--services N] [--profile]

A single process runs a real gateway, whose tables hold the signed announcements and facts of
simulated members. Neither gossip nor the holder runs.
"""

from __future__ import annotations

import argparse
import asyncio
import cProfile
import gc
import pstats
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

import aiohttp

from supervisor.features.metrics.sampler import Sampler

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.quick import parse_arguments
from benchmarks.report.figure import record
from supervisor.features.metrics.core.spans import SAMPLE_S
from tests.support.gateway.control_client import create_operator_token
from tests.support.gateway.fake_host import FakeHost
from tests.support.gateway.pages import build_session_cookies
from tests.support.gateway.running_gateway import serve_gateway, url
from tests.support.ring.large_ring import add_fake_members, write_sample_metrics

ROUNDS = 15
SAMPLED_SERVICES = 100  # The number of local services when measuring metrics sampling.


def resident_mib() -> float:
    """Return this process's anonymous resident memory, which excludes file-backed pages."""
    gc.collect()
    rss_line = next(
        line
        for line in Path("/proc/self/status").read_text().splitlines()
        if line.startswith("RssAnon")
    )
    return int(rss_line.split()[1]) / 1024


async def measure(members: int, services: int, *, profile: bool) -> None:
    with tempfile.TemporaryDirectory() as directory:
        async with serve_gateway(Path(directory)) as (host, gateway):
            host.sys = replace(host.sys, member_id=host.ring.key.id.hex())
            add_fake_members(host, members, services)
            write_sample_metrics(
                host.settings.metrics_path, [f"app-{number}.default" for number in range(services)]
            )
            cookie = build_session_cookies(gateway, create_operator_token(host))
            host.census  # noqa: B018  Build the census, as the first announcement would.
            async with aiohttp.ClientSession(
                cookies=cookie,
                cookie_jar=aiohttp.CookieJar(unsafe=True),
                headers={"Accept": "text/html"},
            ) as session:
                async with session.get(url(gateway, "/v1/nothing")):
                    memory_before_mib = resident_mib()
                for path in (
                    "/",
                    "/?span=week",
                    "/?q=web-7",
                    "/?attention=1",
                    "/groups",
                    "/groups/app-0.default",
                ):
                    await measure_page(session, url(gateway, path), path, members, profile=profile)
            print(
                f"memory usage grew by {resident_mib() - memory_before_mib:.1f} MiB since before "
                "the first page"
            )
            await measure_metrics_sampling(host, min(SAMPLED_SERVICES, members))


async def measure_page(
    session: aiohttp.ClientSession, page_url: str, path: str, members: int, *, profile: bool
) -> None:
    """Request one page repeatedly, and print its median latency, CPU time and size."""
    times_s, cpu_times_s, size = [], [], 0
    profiler = cProfile.Profile()
    for _ in range(ROUNDS):
        started_at, cpu_before_s = time.perf_counter(), time.process_time()
        if profile:
            profiler.enable()
        async with session.get(page_url) as response:
            body = await response.read()
            assert response.status == 200, body.decode()
        profiler.disable()
        times_s.append(time.perf_counter() - started_at)
        cpu_times_s.append(time.process_time() - cpu_before_s)
        size = len(body)
    elapsed_ms = statistics.median(times_s) * 1000
    cpu_ms = statistics.median(cpu_times_s) * 1000
    print(
        f"{path:23} median {elapsed_ms:5.0f} ms, CPU time {cpu_ms:4.0f} ms, size "
        f"{size / 1000:4.0f} kB"
    )
    if path == "/":
        record_first_page(times_s, size, cpu_ms, members)
    if profile:
        pstats.Stats(profiler).sort_stats("cumulative").print_stats(35)


def record_first_page(times_s: list[float], size: int, cpu_ms: float, members: int) -> None:
    record(
        "Time to render the web UI's first page, including its graphs",
        times_s,
        "s",
        at_most=0.3 if members <= 1000 else 0.5,
        processor=f"{cpu_ms:.0f} ms",
    )
    record("Size of the web UI's first page", [size / 1000], "kB", at_most=200)


async def measure_metrics_sampling(host: FakeHost, count: int) -> None:
    """Print the CPU cost of sampling metrics for `count` services with real processes."""
    with ExitStack() as stack:
        for number in range(count):
            # Blocking is harmless here because the measurement has not started yet.
            process = stack.enter_context(subprocess.Popen(["cat"], stdin=subprocess.PIPE))  # noqa: ASYNC220
            run = host.load(f"t/own-{number}/1.0/20260101000000").run
            run.process.pid, run.process.start_id = process.pid, f"{number:032x}"
        await host.parts[Sampler].sample()
        cpu_before_s = time.process_time()
        for _ in range(ROUNDS):
            await host.parts[Sampler].sample()
        sample_ms = (time.process_time() - cpu_before_s) / ROUNDS * 1000
    print(
        f"sampling the metrics of {count} services and the ring takes {sample_ms:.0f} ms of CPU "
        f"time, or {sample_ms / SAMPLE_S:.2f} ms per second"
    )


if __name__ == "__main__":
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--members", type=int, default=1000)
    parser.add_argument("--services", type=int, default=5, help="number of services on each host")
    parser.add_argument("--profile", action="store_true")
    args = parse_arguments(parser, members=10)
    asyncio.run(measure(args.members, args.services, profile=args.profile))
