"""Compute a sample from the difference between two readings of a host's counters.

The interval is measured with the monotonic clock. A counter that first appeared between the
readings is counted from zero. A counter that has decreased, for example because a process left its
service, contributes nothing.

A `Cell` maps metric names to their values for one subject: the host, the ring or a service group.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from msgspec import Struct, field

from supervisor.features.metrics.core.rows import HOST, RING, Cell


class Usage(Struct, frozen=True, kw_only=True):
    """The combined resource usage of all processes of one service instance.

    `started_at` is the start time, on the same clock as `Reading.at`. `cpu_s` is the CPU time in
    seconds, and `memory` is in bytes.
    """

    started_at: float
    cpu_s: float
    memory: int


class ServiceCounters(Struct, frozen=True, kw_only=True):
    """The counters of one service.

    `instances` is keyed by start ID, which identifies one start of a process. `requests` contains
    a reverse proxy's request counts, keyed by each instance's counter file and then by service
    group. It is None unless the service is known to be a reverse proxy.
    """

    restarts: int = 0
    instances: Mapping[str, Usage] = field(default_factory=dict)
    requests: Mapping[str, Mapping[str, Cell]] | None = None


class Reading(Struct, frozen=True, kw_only=True):
    """A snapshot of all counters on a host.

    `host` contains the CPU time since boot (`processor_s`) and the `memory` and `disk` in use,
    where available. `services` is keyed by service group.
    """

    at: float
    host: Cell = field(default_factory=dict)
    ring: Cell = field(default_factory=dict)
    services: Mapping[str, ServiceCounters] = field(default_factory=dict)


def compute_sample(before: Reading, after: Reading) -> dict[str, Cell]:
    """Return the metrics between two readings for the host, the ring and each group.

    Each request is counted for the group that receives it, for the reverse proxy and for the host.
    """
    cells = {HOST: dict(after.host), RING: dict(after.ring)}
    if "processor_s" in after.host:
        cpu_s = after.host["processor_s"]
        previous_cpu_s = before.host.get("processor_s", cpu_s)
        cells[HOST]["processor_s"] = max(0.0, cpu_s - previous_cpu_s)
    for group, current in after.services.items():
        previous = before.services.get(group, ServiceCounters(restarts=current.restarts))
        cells[group] = {
            "processor_s": sum(
                _compute_cpu_delta_s(previous.instances.get(start_id), usage, before.at)
                for start_id, usage in current.instances.items()
            ),
            "memory": sum(usage.memory for usage in current.instances.values()),
            "restarts": max(0, current.restarts - previous.restarts),
        }
    for proxy, current in after.services.items():
        previous_requests = before.services.get(proxy, ServiceCounters()).requests
        # Without a previous reading, the files may contain counts from long ago.
        if previous_requests is None or current.requests is None:
            continue
        for group, name, increase in _iter_request_increases(previous_requests, current.requests):
            # `fromkeys` avoids counting twice if the group is the proxy itself.
            for subject in dict.fromkeys((group, proxy, HOST)):
                cell = cells.setdefault(subject, {})
                cell[name] = cell.get(name, 0.0) + increase
    return {
        subject: {**cell, "seconds": after.at - before.at}
        for subject, cell in cells.items()
        if cell
    }


def _iter_request_increases(
    previous: Mapping[str, Mapping[str, Cell]], current: Mapping[str, Mapping[str, Cell]]
) -> Iterator[tuple[str, str, float]]:
    """Yield (service group, metric name, increase) for each counter in a proxy's files."""
    for file_name, groups in current.items():
        for group, counts in groups.items():
            previous_counts = previous.get(file_name, {}).get(group, {})
            for name, count in counts.items():
                yield group, name, max(0.0, count - previous_counts.get(name, 0.0))


def _compute_cpu_delta_s(earlier: Usage | None, current: Usage, since: float) -> float:
    if earlier is not None:
        return max(0.0, current.cpu_s - earlier.cpu_s)
    # An instance that started before the previous reading was adopted late and has no baseline.
    return current.cpu_s if current.started_at >= since else 0.0
