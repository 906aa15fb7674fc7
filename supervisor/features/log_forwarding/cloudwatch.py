"""Forward service logs, the decision journal and metrics to CloudWatch Logs.

Forwarding is enabled with `sup run --cloudwatch LOG_GROUP`. The log streams are
`HOST/SERVICE.GROUP` for each service, `HOST/decisions` and `HOST/metrics`. Missing streams are
created. The log group is not, because its owner must choose the retention period.

No log lines are lost while AWS is unreachable (see forwarding.py). The failure is reported
once and the upload is retried. Metrics describe the current state, so missed ones are not sent
later.
"""

from __future__ import annotations

import asyncio
import json
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from msgspec import Struct

from steadlib.clouds.registry import Feature
from steadlib.errors import SteadError
from steadlib.limits import KIB
from supervisor.base import clock
from supervisor.base.part import HostPart
from supervisor.features.log_forwarding.forwarding import ForwardedLogs, list_service_logs
from supervisor.features.log_forwarding.log_events import LogEvent, build_batch
from supervisor.model.lifecycle.events import UP_STATES, ServiceHealth, ServiceState

if TYPE_CHECKING:
    from supervisor.service.host_interfaces import HostPort
    from supervisor.service.instance import Service


# The polling interval, which results in at most 720 API calls per hour for each log.
CLOUDWATCH_POLL_S: Final = 5.0
CLOUDWATCH_RETRY_S: Final = 15.0  # The polling interval after a failure.
# The interval between metric reports. CloudWatch stores one value per minute.
CLOUDWATCH_METRICS_S: Final = 60.0
# The number of log bytes read at once. A batch is limited to 1 MiB, including 26 bytes of overhead
# per line.
CLOUDWATCH_READ_BYTES: Final = 512 * KIB
CLOUDWATCH_SHUTDOWN_S: Final = 5.0  # The timeout for sending the final lines at shutdown.
# This name cannot collide with a service group, whose name always contains a dot.
DECISIONS_STREAM = "decisions"
NAMESPACE: Final = "Stead"
# These dimensions allow alarms on a whole group or on a single host.
DIMENSIONS: Final = (("ring", "group"), ("ring", "group", "host"))


class CloudWatch(HostPart):
    """The component that forwards this host's logs and metrics to one log group."""

    name = "cloudwatch"

    def __init__(self, host: HostPort, log_group: str) -> None:
        self._host = host
        cloud = host.clouds.get_provider(Feature.LOGS, "cloudwatch")
        self._sink = cloud.log_sink(log_group)
        self._logs = ForwardedLogs(host.root.sup / "cloudwatch", read_size=CLOUDWATCH_READ_BYTES)
        self._reported_restarts: dict[str, int] = {}
        self._metrics_due_at = clock.now()
        self._send_lock = asyncio.Lock()
        self.last_error = ""  # The error of the last upload, or "" if it succeeded.

    async def run(self) -> None:
        """Forward logs and metrics until cancelled."""
        self._logs.prepare()
        while True:
            await self.send_pending()
            await asyncio.sleep(CLOUDWATCH_RETRY_S if self.last_error else CLOUDWATCH_POLL_S)

    async def close(self) -> None:
        """Send the remaining lines, because the host may be about to be terminated."""
        if self.last_error:
            return
        with suppress(TimeoutError):
            async with asyncio.timeout(CLOUDWATCH_SHUTDOWN_S):
                await self.send_pending()

    async def send_pending(self) -> None:
        """Send all pending log lines, and the metrics if they are due."""
        async with self._send_lock:
            try:
                await self._send_logs()
                if clock.now() >= self._metrics_due_at:
                    self._metrics_due_at = clock.now() + CLOUDWATCH_METRICS_S
                    await self._send_metrics()
            except (SteadError, OSError) as error:
                if not self.last_error:
                    self._host.journal.write(
                        "supervisor", "cloudwatch", f"{error}; retrying", level="warning"
                    )
                self.last_error = str(error)
            else:
                self.last_error = ""

    async def _send_logs(self) -> None:
        logs = {DECISIONS_STREAM: self._host.settings.journal}
        for service_log in list_service_logs(self._host):
            name = service_log.group
            if service_log.process:
                name = f"{name}.{service_log.process}"
            if (
                service_log.is_second_instance
            ):  # The log of the second instance in a zero-downtime update.
                name = f"{name}-2"
            logs[name] = service_log.path
        self._logs.keep_only(logs)
        for name, log in logs.items():
            with suppress(OSError):  # The log does not exist yet.
                # Start tracking the log so that its lines are retained even if AWS is unreachable.
                self._logs.read_pending(name, log)
        self._logs.finish_initial_scan()
        for name, log in logs.items():
            await self._send_log(name, log)

    async def _send_log(self, name: str, log: Path) -> None:
        while True:
            try:
                lines = self._logs.read_pending(name, log)
            except OSError:  # The log or its directory does not exist yet.
                return
            if not lines:
                return
            events, line_count = build_batch(lines, int(clock.wall() * 1000))
            await self._send_events(name, events)
            self._logs.mark_accepted(name, line_count)

    async def _send_metrics(self) -> None:
        now_ms = int(clock.wall() * 1000)
        readings = [
            read_service_metrics(service)
            for service in self._host.services.values()
            if service.job is None
        ]
        ring, host = self._host.settings.ring.name, self._host.sys.hostname
        lines = [
            format_metric_line(
                reading,
                ring=ring,
                host=host,
                at_ms=now_ms,
                restarts_before=self._reported_restarts.get(reading.group, reading.restarts),
            )
            for reading in readings
        ]
        if lines:
            await self._send_events(
                "metrics", [{"timestamp": now_ms, "message": line} for line in lines]
            )
        self._reported_restarts = {reading.group: reading.restarts for reading in readings}

    async def _send_events(self, name: str, events: list[LogEvent]) -> None:
        """Send events to a log stream. Raise SteadError or OSError if they are not accepted."""
        if rejection_reason := await self._sink.send(f"{self._host.sys.hostname}/{name}", events):
            self._host.journal.write(
                "supervisor", "cloudwatch", f"{name}: {rejection_reason}", level="warning"
            )


def read_service_metrics(service: Service) -> ServiceReading:
    machine = service.machine
    return ServiceReading(
        group=str(service.spec.service_group),
        up=machine.state in UP_STATES,
        ready=machine.state is ServiceState.READY,
        healthy=machine.known_health is ServiceHealth.HEALTHY,
        restarts=machine.restarts_after_failures,
    )


# --- Format the state of services in CloudWatch's embedded metric format
#
# CloudWatch extracts the metrics from log lines. See "Specification: Embedded metric format" in the
# CloudWatch user guide.


class ServiceReading(Struct, frozen=True, kw_only=True):
    """A snapshot of one service's state.

    `restarts` is the number of restarts caused by failures since the service was loaded.
    """

    group: str
    up: bool
    ready: bool
    healthy: bool
    restarts: int


def format_metric_line(
    reading: ServiceReading, *, ring: str, host: str, at_ms: int, restarts_before: int
) -> str:
    """Format a reading as a log line that counts the restarts since the previous line."""
    values = {
        "up": int(reading.up),
        "ready": int(reading.ready),
        "healthy": int(reading.healthy),
        "restarts": max(0, reading.restarts - restarts_before),
    }
    directive = {
        "Namespace": NAMESPACE,
        "Dimensions": [list(names) for names in DIMENSIONS],
        "Metrics": [{"Name": name, "Unit": "Count"} for name in values],
    }
    return json.dumps(
        {
            "_aws": {"Timestamp": at_ms, "CloudWatchMetrics": [directive]},
            "ring": ring or "none",
            "group": reading.group,
            "host": host,
            **values,
        }
    )
