"""Sample the metrics of the host, its services and the ring once a minute.

All metrics share one timer and one call to a worker thread. The ring's metrics come from the
census, this host's list of all group members, so they cause no network traffic. A failure to write
the metrics file is logged once, and writing is retried with every sample.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec import Struct

from steadlib.errors import SteadError, with_next
from supervisor.base import clock
from supervisor.base.part import HostPart
from supervisor.features.metrics.core.recent_responses import ResponseCache
from supervisor.features.metrics.core.rows import Cell
from supervisor.features.metrics.core.samples import Reading, ServiceCounters, compute_sample
from supervisor.features.metrics.core.spans import SAMPLE_S, seconds_until_sample
from supervisor.features.metrics.counters import UsageReader, read_host_usage, read_request_counts
from supervisor.features.metrics.store import add_sample
from supervisor.gossip.messages import MemberHealth
from supervisor.health.summaries.hosts_overview import count_services
from supervisor.service.request_counters import REQUEST_COUNTERS_DIR

if TYPE_CHECKING:
    from supervisor.service.host_interfaces import HostPort
    from supervisor.service.instance import Service


class CounterSources(Struct, frozen=True, kw_only=True):
    """The information that the worker thread needs to read a service's counters.

    `pids` maps start IDs to main PIDs. `requests_dir` is the directory with a reverse proxy's
    counter files, or None for any other service.
    """

    restarts: int
    pids: Mapping[str, int]
    requests_dir: Path | None


class Sampler(HostPart):
    """The component that records this host's metrics.

    `response_cache` caches the metrics of other hosts for the web pages.
    """

    name = "metrics"

    def __init__(self, host: HostPort) -> None:
        self._host = host
        self._usage = UsageReader()
        self._previous_reading: Reading | None = None
        self._last_error = ""
        self.response_cache = ResponseCache()

    @property
    def last_error(self) -> str:
        """The reason why the last sample could not be stored, or "" if it was stored."""
        return self._last_error

    async def run(self) -> None:
        while True:
            await self.sample()
            await asyncio.sleep(seconds_until_sample(clock.wall()))

    async def sample(self) -> None:
        """Store the metrics for the time since the last call.

        The first call only sets a baseline.
        """
        host = self._host
        error_message = ""
        sources = {
            str(service.spec.service_group): self._get_sources(service)
            for service in host.services.values()
        }
        try:
            await asyncio.to_thread(
                self._read_and_store, sources, self._get_ring_counts(), clock.now(), clock.wall()
            )
        except SteadError as error:
            error_message = f"cannot store metrics: {with_next(error)}"
        if error_message != self._last_error:
            host.journal.write(
                "supervisor",
                self.name,
                error_message or "resumed storing metrics",
                level="warning" if error_message else "info",
            )
        self._last_error = error_message

    def _get_sources(self, service: Service) -> CounterSources:
        """Return a service's counter sources.

        They include its additional processes and, during an update, both the old and the new
        instance.
        """
        processes = [service, *service.processes.values()]
        replaced = service.overlap.replaced_instance
        replaced_run = None  # The old instance, once it no longer receives requests.
        if replaced is not None:
            replaced_run, _state = replaced
        runs = [
            *(process.run for process in processes),
            service.overlap.serving_old_run,
            replaced_run,
        ]
        prepared = service.run.prepared
        requests_dir = None
        if prepared is not None and prepared.receives_routes:  # The service is a reverse proxy.
            requests_dir = self._host.root.service(service.name) / REQUEST_COUNTERS_DIR
        return CounterSources(
            restarts=sum(process.machine.restarts for process in processes),
            pids={
                run.process.start_id: run.process.pid
                for run in runs
                if run is not None and run.process.pid is not None
            },
            requests_dir=requests_dir,
        )

    def _get_ring_counts(self) -> Cell:
        host = self._host
        if not host.sync.is_initial_sync_complete:
            return {}
        serving, failing = count_services(host.census)
        return {
            "serving": serving,
            "failing": failing,
            "unreachable": sum(member.health is MemberHealth.DEAD for member in host.ring.members),
        }

    def _read_and_store(
        self, sources: Mapping[str, CounterSources], ring_counts: Cell, now: float, unix_time: float
    ) -> None:
        usage = self._usage.read(
            {start_id: pid for source in sources.values() for start_id, pid in source.pids.items()}
        )
        previous = self._previous_reading
        previous_services = previous.services if previous is not None else {}
        previous_requests = {
            group: counters.requests for group, counters in previous_services.items()
        }
        services = {}
        for group, source in sources.items():
            instances = {start_id: usage[start_id] for start_id in source.pids if start_id in usage}
            requests = None
            if source.requests_dir is not None:
                requests = read_request_counts(source.requests_dir, previous_requests.get(group))
            services[group] = ServiceCounters(
                restarts=source.restarts, instances=instances, requests=requests
            )
        host_usage, _ = read_host_usage(self._host.root.path)
        reading = Reading(at=now, host=host_usage, ring=ring_counts, services=services)
        self._previous_reading = reading
        if previous is not None and now > previous.at:
            metrics_file = self._host.settings.metrics_path
            interval_middle = unix_time - SAMPLE_S / 2
            add_sample(metrics_file, interval_middle, compute_sample(previous, reading))
