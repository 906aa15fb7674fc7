"""The depot's Prometheus metrics and readiness probe.

Label values come from a fixed set and never from client input, which bounds the number of time
series. Package and account names never appear in labels.

After a failed write, the affected storage component is probed with a small write to see whether it
has recovered. health.py controls how often it is probed.
"""

from __future__ import annotations

import asyncio
import json
import os
from bisect import bisect_left
from collections import Counter
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from aiohttp import web
from msgspec import Struct

from depot.server.connections.refused_connections import RefusedConnections
from depot.server.request import RequestContext
from depot.server.responses import json_response
from depot.server.storage.disk_space import check_free_space
from depot.server.storage.failure import sanitize_error
from depot.server.store import Store, get_newest_checksums
from steadlib.errors import SteadError

if TYPE_CHECKING:
    from prometheus_client.core import Metric


CONTENT_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"
METHODS: Final = frozenset({"GET", "HEAD", "POST", "PUT", "PATCH", "DELETE"})
BUCKETS_S: Final = (0.001, 0.005, 0.025, 0.1, 0.5, 2.5, 10, 60, float("inf"))
BOOLEAN_GAUGES: Final = {  # Boolean gauges (1 or 0) and their help texts.
    "catalog_up": "Whether the catalog is responding.",
    "blobs_up": "Whether package files can be read from the data directory or the object store.",
    "writable": "Whether packages can be published.",
}


class RequestCounts:
    """Counts of completed requests by method and status, with a duration histogram."""

    def __init__(self, refused: RefusedConnections) -> None:
        self.refused_connections = refused
        self.by_status = Counter[tuple[str, int]]()
        self.durations = [0] * len(BUCKETS_S)
        self.total_seconds = 0.0

    def add(self, method: str, status: int, seconds: float) -> None:
        method_label = method if method in METHODS else "other"
        self.by_status[method_label, status] += 1
        self.durations[bisect_left(BUCKETS_S, seconds)] += 1
        self.total_seconds += seconds


REQUEST_COUNTS: Final = web.AppKey("counts", RequestCounts)


class Availability(Struct, frozen=True):
    """The errors that currently prevent reading and publishing, or None where there is none."""

    read_error: SteadError | None
    write_error: SteadError | None


async def check_availability(store: Store) -> Availability:
    """Check whether packages can be read and published.

    Raise SteadError if the catalog is unreadable, in which case neither is possible.
    """
    newest = await store.read(get_newest_checksums)
    read_error = await store.blobs.read_health.check(
        lambda: asyncio.to_thread(store.blobs.check_reading, newest)
    )
    return Availability(read_error, read_error or await _find_write_error(store))


async def _find_write_error(store: Store) -> SteadError | None:
    try:
        store.catalog.check_writable()
        # Uploads are staged and verified on the local disk even when an object store is used.
        check_free_space(store.directory)
    except SteadError as error:
        return error
    # Probe only the components whose last write failed.
    catalog_health = store.write_health
    blobs_health = store.blobs.write_health
    if catalog_health.error:
        # An empty transaction tests whether the catalog accepts writes again.
        catalog_error = await catalog_health.check(lambda: store.write(lambda _writer: None, by=""))
        if catalog_error:
            return catalog_error
    if blobs_health.error:
        return await blobs_health.check(lambda: asyncio.to_thread(store.blobs.check_writing))
    return None


async def report_readiness(context: RequestContext) -> web.Response:
    """Report whether the depot is ready.

    The status is 200 as long as the catalog responds. The `reads` and `writes` fields say whether
    packages can be read and published.
    """
    try:
        availability = await check_availability(context.depot.store)
    except SteadError as error:
        return json_response(
            {"reads": False, "writes": False, "cause": sanitize_error(error).cause}, status=503
        )
    body: dict[str, object] = {
        "reads": availability.read_error is None,
        "writes": availability.write_error is None,
    }
    if first_error := availability.read_error or availability.write_error:
        body["cause"] = sanitize_error(first_error).cause
    return json_response(body)


async def serve_metrics(context: RequestContext) -> web.Response:
    from prometheus_client import CollectorRegistry, ProcessCollector, generate_latest
    from prometheus_client.registry import Collector

    store, counts = context.depot.store, context.request.app[REQUEST_COUNTS]
    disk = os.statvfs(store.directory)
    gauges = {
        "disk_free_bytes": (
            "Free space on the file system of the data directory.",
            disk.f_bavail * disk.f_frsize,
        ),
        "disk_bytes": (
            "Size of the file system of the data directory.",
            disk.f_blocks * disk.f_frsize,
        ),
    }
    try:
        gauges |= await _read_storage_gauges(store)
    except SteadError:
        # The remaining metrics are most valuable when the catalog is down, so still serve them.
        gauges |= {name: (text, 0) for name, text in BOOLEAN_GAUGES.items()}

    class DepotCollector(Collector):
        def collect(self) -> Iterator[Metric]:
            return build_metric_families(counts, gauges)

    registry = CollectorRegistry()
    ProcessCollector(registry=registry)
    registry.register(DepotCollector())
    return web.Response(body=generate_latest(registry), headers={"Content-Type": CONTENT_TYPE})


async def _read_storage_gauges(store: Store) -> dict[str, tuple[str, int]]:
    """Return the help text and value of each storage gauge, keyed by the gauge's name."""
    totals = await store.read(
        lambda reader: reader.fetch_one(
            "SELECT count(*) AS packages, coalesce(sum(size), 0) AS size FROM packages"
        )
    )
    availability = await check_availability(store)
    states = {
        "catalog_up": True,
        "blobs_up": availability.read_error is None,
        "writable": availability.write_error is None,
    }
    return {
        "packages": (
            "Published packages, counted once for each target.",
            totals["packages"] if totals else 0,
        ),
        "package_bytes": ("Total size of the published packages.", totals["size"] if totals else 0),
        **{name: (text, int(states[name])) for name, text in BOOLEAN_GAUGES.items()},
    }


def build_metric_families(
    counts: RequestCounts, gauges: dict[str, tuple[str, int]]
) -> Iterator[Metric]:
    from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily

    for name, (text, value) in gauges.items():
        yield GaugeMetricFamily(f"stead_depot_{name}", text, value=value)
    requests = CounterMetricFamily(
        "stead_depot_requests",
        "Requests handled.",
        labels=["method", "status"],
    )
    for (method, status), count in sorted(counts.by_status.items()):
        requests.add_metric([method, str(status)], count)
    yield requests
    yield CounterMetricFamily(
        "stead_depot_requests_at_once",
        "Always 0. It remains for queries that add it to stead_depot_requests.",
        value=0,
    )
    refused_help = "Connections refused because of a limit or a failed TLS handshake."
    yield CounterMetricFamily(
        "stead_depot_connections_refused",
        refused_help,
        value=counts.refused_connections.counts.total(),
    )
    total = 0
    buckets: list[tuple[str, float]] = []
    for upper, count in zip(BUCKETS_S, counts.durations, strict=True):
        total += count
        buckets.append(("+Inf" if upper == float("inf") else json.dumps(upper), total))
    yield HistogramMetricFamily(
        "stead_depot_request_seconds",
        "Request duration in seconds.",
        buckets=buckets,
        sum_value=counts.total_seconds,
    )
