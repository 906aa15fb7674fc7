"""Export the host's metrics in the Prometheus text format.

This module keeps no counters. On each scrape it reads those of the services, the ring and the
gateway (this HTTP server). Label values are fixed strings or the names of local services, never
client input, so the number of series is bounded. Each metric is documented by its HELP line.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from prometheus_client import CollectorRegistry, ProcessCollector, generate_latest
from prometheus_client.core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    HistogramMetricFamily,
    Metric,
)
from prometheus_client.registry import Collector

from supervisor.api.commands import deploy_view
from supervisor.cluster.rollout.core.status import ROLLOUT_STATES
from supervisor.features.gateway.counts import GatewayCounts
from supervisor.gossip.messages import MemberHealth
from supervisor.model.lifecycle.events import UP_STATES, ServiceHealth, ServiceState
from supervisor.ring.status import (
    RingView,
    count_network_errors,
    count_rejected_packets,
    health_counts,
    record_counts,
)
from supervisor.service.quarantine import find_current_quarantine
from supervisor.service.status import list_problems

if TYPE_CHECKING:
    from supervisor.api.host import Host
    from supervisor.service.instance import Service

# prometheus_client has a constant for this only since version 0.23.
CONTENT_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"
SERVICE_LABELS: Final = ("service", "group")
# The states outside UP in which a service has a process.
OTHER_RUNNING_STATES: Final = (ServiceState.RUNNING, ServiceState.DRAINING, ServiceState.STOPPING)
# The help texts of the `stead_service_*` gauges that are either 0 or 1.
SERVICE_FLAG_HELP: Final = {
    "wanted": "1 if the service should be running: it is not a job and was not stopped by a user.",
    "up": "1 if the service's process is running.",
    "ready": "1 if the service has passed its readiness probe.",
    "serving": (
        "1 if the service is available to binds: it is ready and passes its health check, if any."
    ),
    "degraded": "1 if the service is running but degraded.",
    "quarantined": "1 if a release of the service is quarantined.",
    "job_failed": "1 if the last run of the job failed.",
}


class HostCollector(Collector):
    """A collector for one host, created anew for each scrape."""

    def __init__(self, host: Host, gateway: GatewayCounts) -> None:
        self.host, self.gateway = host, gateway

    def collect(self) -> Iterator[Metric]:
        yield from collect_services(
            [
                instance
                for service in self.host.services.values()
                for instance in (service, *service.processes.values())
            ]
        )
        yield from collect_groups(self.host)
        yield from collect_rollouts(self.host)
        yield from collect_ring(self.host.ring)
        yield from collect_process(self.host, self.gateway)


def scrape(host: Host, gateway: GatewayCounts) -> bytes:
    registry = CollectorRegistry()
    ProcessCollector(registry=registry)
    registry.register(HostCollector(host, gateway))
    return generate_latest(registry)


def _get_service_flags(instance: Service) -> dict[str, bool]:
    """Return the value of each gauge in SERVICE_FLAG_HELP."""
    machine = instance.machine
    return {
        "wanted": instance.spec.should_run
        and not instance.spec.is_job
        and not instance.is_unloading,
        "up": machine.state in UP_STATES or machine.state in OTHER_RUNNING_STATES,
        "ready": machine.state is ServiceState.READY,
        "serving": machine.serving,
        "degraded": bool(list_problems(instance)),
        "quarantined": find_current_quarantine(instance) is not None,
        "job_failed": (
            instance.job is not None
            and instance.failure_reporter.get_for_run(instance.job.history.last_finished_run)
            is not None
        ),
    }


def collect_services(instances: list[Service]) -> Iterator[Metric]:
    families = {
        name: GaugeMetricFamily(f"stead_service_{name}", text, labels=SERVICE_LABELS)
        for name, text in SERVICE_FLAG_HELP.items()
    }
    health = GaugeMetricFamily(
        "stead_service_health",
        "1 for the service's current health status.",
        labels=(*SERVICE_LABELS, "health"),
    )
    state = GaugeMetricFamily(
        "stead_service_state",
        "1 for the service's current state.",
        labels=(*SERVICE_LABELS, "state"),
    )
    release = GaugeMetricFamily(
        "stead_service_release_info",
        "Current release of the service.",
        labels=(*SERVICE_LABELS, "release"),
    )
    failures = GaugeMetricFamily(
        "stead_service_failures", "Number of consecutive failed starts.", labels=SERVICE_LABELS
    )
    restarts = CounterMetricFamily(
        "stead_service_restarts", "Total number of restarts.", labels=SERVICE_LABELS
    )
    failure_restarts = CounterMetricFamily(
        "stead_service_restarts_after_failures",
        "Total number of restarts after a failure.",
        labels=SERVICE_LABELS,
    )
    for instance in sorted(instances, key=lambda service: service.name):
        machine = instance.machine
        labels = (instance.name, str(instance.spec.service_group))
        for name, is_set in _get_service_flags(instance).items():
            families[name].add_metric(labels, float(is_set))
        current_health = machine.known_health
        for health_value in ServiceHealth:
            health.add_metric((*labels, str(health_value)), float(health_value is current_health))
        for state_value in ServiceState:
            state.add_metric((*labels, str(state_value)), float(state_value is machine.state))
        if instance.release is not None:
            release.add_metric((*labels, str(instance.release)), 1.0)
        failures.add_metric(labels, machine.consecutive_failures)
        restarts.add_metric(labels, machine.restarts)
        failure_restarts.add_metric(labels, machine.restarts_after_failures)
    yield from (*families.values(), health, state, release, failures, restarts, failure_restarts)


def collect_groups(host: Host) -> Iterator[Metric]:
    """Yield member counts for the groups of local services.

    Other groups are excluded because other hosts control their names.
    """
    members = GaugeMetricFamily(
        "stead_group_members",
        "Number of members across the ring for each group that runs on this host.",
        labels=("group", "serving"),
    )
    census = host.census
    for group in sorted({str(service.spec.service_group) for service in host.services.values()}):
        current_members = [
            member
            for member in census.members(group)
            if member.host_health is not MemberHealth.DEPARTED
        ]
        serving = len(census.serving_members(group))
        members.add_metric((group, "yes"), serving)
        members.add_metric((group, "no"), len(current_members) - serving)
    yield members


def collect_rollouts(host: Host) -> Iterator[Metric]:
    """Yield metrics for the latest rollout of each local service's group."""
    state = GaugeMetricFamily(
        "stead_group_rollout",
        "1 for the state of the group's current or latest rollout.",
        labels=("group", "state"),
    )
    quarantined = GaugeMetricFamily(
        "stead_group_quarantined_releases",
        "Number of releases quarantined after a failed rollout.",
        labels=("group",),
    )
    for group in sorted(
        {service.spec.service_group for service in host.services.values()}, key=str
    ):
        if (rollout := host.rollouts.get_rollout(group)) is not None:
            current_state = deploy_view.get_situation(host, rollout).state
            for state_name in ROLLOUT_STATES:
                state.add_metric((str(group), state_name), float(state_name == current_state))
            quarantined.add_metric((str(group),), len(rollout.quarantine))
    yield from (state, quarantined)


def collect_ring(ring: RingView) -> Iterator[Metric]:
    yield from _collect_ring_contents(ring)
    yield from _collect_ring_traffic(ring)
    yield from _collect_ring_health(ring)


def _collect_ring_contents(ring: RingView) -> Iterator[Metric]:
    node = ring.node
    members = GaugeMetricFamily(
        "stead_ring_members",
        "Number of ring members by health, as seen by this member.",
        labels=("health",),
    )
    for health, count in health_counts(node.members).items():
        members.add_metric((health,), count)
    records = GaugeMetricFamily(
        "stead_ring_records",
        "Number of records by kind. Withdrawn records are retained temporarily.",
        labels=("kind",),
    )
    counts = record_counts(node.records)
    for kind, count in (
        ("documents", counts.documents),
        ("facts", counts.facts),
        ("withdrawn", counts.withdrawn),
    ):
        records.add_metric((kind,), count)
    yield members
    yield records
    yield GaugeMetricFamily(
        "stead_ring_record_bytes",
        "Total size of all record bodies in bytes, including history.",
        value=counts.bytes,
    )


def _collect_ring_traffic(ring: RingView) -> Iterator[Metric]:
    node = ring.node
    refused = CounterMetricFamily(
        "stead_ring_refused",
        "Total number of dropped packets, streams and records, by reason.",
        labels=("reason",),
    )
    for reason, count in count_rejected_packets(ring).items():
        refused.add_metric((reason,), count)
    errors = CounterMetricFamily(
        "stead_ring_network_errors",
        "Total number of send and connect failures, by system error.",
        labels=("error",),
    )
    for error, count in count_network_errors(ring).items():
        errors.add_metric((error,), count)
    packets = CounterMetricFamily("stead_ring_packets", "Datagrams.", labels=("direction",))
    for direction in ("sent", "received"):
        packets.add_metric((direction,), node.counters.get(direction, 0))
    events = CounterMetricFamily(
        "stead_ring_events",
        "Total number of gossip protocol events on this member.",
        labels=("event",),
    )
    for name, count in sorted(node.counters.items()):
        # The excluded counters have their own metrics above.
        if not name.startswith("refused ") and name not in ("sent", "received"):
            events.add_metric((name,), count)
    yield from (refused, errors, packets, events)


def _collect_ring_health(ring: RingView) -> Iterator[Metric]:
    node = ring.node
    yield GaugeMetricFamily(
        "stead_ring_news_waiting",
        "Number of items in the gossip broadcast queue.",
        value=node.broadcasts.count,
    )
    yield GaugeMetricFamily(
        "stead_ring_health_score",
        "Local health score: 0 is healthy, and higher values slow down failure detection.",
        value=node.local_health_score,
    )
    yield GaugeMetricFamily(
        "stead_ring_encrypted", "1 if the ring has an encryption key.", value=float(ring.encrypted)
    )
    yield GaugeMetricFamily(
        "stead_ring_departed",
        "1 if this host has left the ring.",
        value=float(bool(ring.departure_reason)),
    )
    failing_sources = sum(bool(source.error) for source in ring.discovery_statuses)
    yield GaugeMetricFamily(
        "stead_ring_discovery_troubles",
        "Number of failing peer discovery sources.",
        value=failing_sources,
    )


def collect_process(host: Host, gateway: GatewayCounts) -> Iterator[Metric]:
    info = GaugeMetricFamily(
        "stead_info", "Version and member ID of this supervisor.", labels=("version", "member")
    )
    info.add_metric((host.sys.version, host.sys.member_id), 1.0)
    yield info
    yield GaugeMetricFamily(
        "stead_specs_ignored",
        "Number of spec files that cannot be read.",
        value=len(host.spec_errors),
    )
    yield GaugeMetricFamily(
        "stead_journal_lines_lost",
        "Number of journal lines that could not be written and are not yet reported in the "
        "journal.",
        value=host.journal.lost_count,
    )
    calls = CounterMetricFamily(
        "stead_aws_calls",
        "Total number of AWS API calls by permission, including retries.",
        labels=("permission",),
    )
    for permission, count in sorted(host.clouds.api_call_counts.items()):
        calls.add_metric((permission,), count)
    yield calls
    lag = HistogramMetricFamily(
        "stead_loop_lag_seconds", "Event loop lag in seconds, sampled once per second."
    )
    lag.add_metric((), buckets=gateway.lag.cumulative(), sum_value=gateway.lag.total_s)
    yield lag
    requests = CounterMetricFamily(
        "stead_gateway_requests", "Requests by route and status.", labels=("route", "status")
    )
    for (route, status), count in sorted(gateway.requests.items()):
        requests.add_metric((route, str(status)), count)
    yield requests
    yield CounterMetricFamily(
        "stead_gateway_connections_refused",
        "Total number of connections refused because of the connection limit or a failed TLS "
        "handshake.",
        value=gateway.refused,
    )
    if gateway.certificate_expiry:
        yield GaugeMetricFamily(
            "stead_gateway_certificate_end_seconds",
            "Expiry time of the gateway's certificate as a Unix timestamp.",
            value=gateway.certificate_expiry,
        )
