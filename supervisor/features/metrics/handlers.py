"""Serve metrics for `stead metrics` and for the graphs on the web pages."""

from __future__ import annotations

import asyncio

from steadlib.errors import NotFoundError, UsageError
from supervisor.api.commands.handlers import handler
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.control.client import ProgressCallback
from supervisor.base.control.names import parse_service_name
from supervisor.features.metrics.core.rows import HOST, RING
from supervisor.features.metrics.core.series import build_series
from supervisor.features.metrics.core.spans import SPANS
from supervisor.features.metrics.counters import read_host_usage
from supervisor.features.metrics.messages import GetMetrics, Metrics
from supervisor.features.metrics.sampler import Sampler
from supervisor.features.metrics.store import read_cells


@handler()
async def get_metrics(host: Host, request: GetMetrics, _: ProgressCallback) -> Metrics:
    span = SPANS.get(request.span)  # A span is a time range with a fixed step between samples.
    subject = resolve_subject(host, request)
    if span is None:
        raise UsageError(
            f"span {request.span[:40]}", "is not supported", next=f"use one of {', '.join(SPANS)}"
        )
    # The steps are numbered from the Unix epoch. A cell holds the subject's metrics for one step.
    steps = span.get_visible_steps(clock.wall())
    cells = await asyncio.to_thread(read_cells, host.settings.metrics_path, span, steps, subject)
    capacity = {}
    if subject == HOST:
        _usage, host_capacity = await asyncio.to_thread(read_host_usage, host.root.path)
        capacity = dict(host_capacity)
    return Metrics(
        host=host.sys.hostname,
        subject=subject,
        span=span.name,
        start=clock.format_timestamp(steps.start * span.step_s),
        step_s=span.step_s,
        series_by_name=dict(build_series(cells)),
        capacity=capacity,
        sampling_error=host.parts[Sampler].last_error or None,
    )


def resolve_subject(host: Host, request: GetMetrics) -> str:
    """Return the subject of a metrics request, which is the host, the ring or a group.

    A group does not need a local service, because this host's reverse proxy may handle its
    requests.
    """
    if not request.name:
        return RING if request.ring else HOST
    name, group = parse_service_name(request.name)
    if group:
        return f"{name}.{group}"
    if (service := host.services.get(name)) is None:
        raise NotFoundError(
            f"service {name}",
            "is not loaded on this host",
            next="list services with `stead svc status`, or specify a group as SERVICE.GROUP",
        )
    return str(service.spec.service_group)
