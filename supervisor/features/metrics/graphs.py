"""Build the metrics graphs for the ring, host, service and group pages.

The home page never queries other hosts. The other pages wait up to RESPONSE_TIMEOUT_S seconds and
report which hosts returned no metrics and why. Every operator may see all metrics, so cached
responses from other hosts are shared between operators.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Final

from msgspec import Struct

from steadlib.errors import DeniedError, NotFoundError, SteadError
from supervisor.base import clock
from supervisor.features.metrics.core.graph import (
    Graph,
    build_graphs,
    format_step_times,
    locate_times,
)
from supervisor.features.metrics.core.series import Series, from_wire, parse_measurement, sum_series
from supervisor.features.metrics.core.spans import HOUR, SPANS, Span
from supervisor.features.metrics.messages import GetMetrics
from supervisor.features.metrics.sampler import Sampler
from supervisor.features.web_base.context import PageContext
from supervisor.features.web_base.rendering import format_hostnames
from supervisor.model.groups.census import GroupMember
from supervisor.model.messages.deploy import GetRolloutHistory

# A group page queries up to this many members and this many reverse proxies.
QUERIED_HOSTS_MAX: Final = 16
RESPONSE_TIMEOUT_S: Final = 2.0
WEB_SERVER: Final = "web-server"  # The package name of the reverse proxy.
PRESERVED_PARAMS: Final = ("q", "zone", "attention", "from")


class HostMetrics(Struct, frozen=True, kw_only=True):
    """The metrics from one host. If they are missing, `error` gives the reason."""

    series: Series
    capacity: Mapping[str, float | None]
    error: str = ""


class Panel(Struct, frozen=True, kw_only=True):
    """The graphs for one subject. `errors` describes the hosts that sent no metrics."""

    caption: str
    graphs: Sequence[Graph]
    errors: Sequence[str]


class MetricsSection(Struct, frozen=True, kw_only=True):
    """The metrics section of a page.

    `as_table` means that the user asked for a table of all values. `query_params` holds the page's
    other query parameters. `rollout_steps` holds the positions at which rollouts began.
    """

    span: str
    spans: Sequence[str]
    time_labels: Sequence[str]
    panels: Sequence[Panel]
    as_table: bool
    query_params: Mapping[str, str]
    rollout_steps: Sequence[float]


async def build_ring_graphs(context: PageContext) -> MetricsSection:
    this_host = context.host.sys
    ring_metrics = await _get_cached_metrics(context, this_host.member_id, ring=True)
    host_metrics = await _get_cached_metrics(context, this_host.member_id)
    return _build_section(
        context,
        {
            f"Ring, as seen from {this_host.hostname}": [(this_host.hostname, ring_metrics)],
            f"This host ({this_host.hostname})": [(this_host.hostname, host_metrics)],
        },
    )


async def build_host_graphs(
    context: PageContext, member: str, hostname: str, service: str = ""
) -> MetricsSection:
    """Return the graphs for a host, or for one of its services."""
    return _build_section(
        context, {"": [(hostname, await _get_cached_metrics(context, member, name=service))]}
    )


async def build_group_graphs(context: PageContext, group: str) -> MetricsSection:
    """Return the graphs for a group, summed over its members.

    They include the requests that reverse proxies have counted for the group.
    """
    census = context.host.census
    members = census.reachable_members(group)
    proxies: list[GroupMember] = []
    if any(peer.web is not None for peer in members):  # The group has domains.
        for group_members in census.groups.values():
            if group_members[0].pkg.name == WEB_SERVER:
                proxies += [peer for peer in group_members if peer.is_reachable]
    hostnames = {
        peer.sys.member_id: peer.sys.hostname
        for peer in (*members[:QUERIED_HOSTS_MAX], *proxies[:QUERIED_HOSTS_MAX])
    }
    responses = await asyncio.gather(
        *(_get_cached_metrics(context, member, name=group) for member in hostnames)
    )
    responders = {
        member
        for member, response in zip(hostnames, responses, strict=True)
        if response.series or not response.error
    }
    caption = f"Sum of {_describe_coverage(members, responders, 'member')}"
    if proxies:
        proxy_coverage = _describe_coverage(proxies, responders, "reverse proxy host")
        caption += f"; requests from {proxy_coverage}"
    subjects = {caption: [*zip(hostnames.values(), responses, strict=True)]}
    return _build_section(context, subjects, await _list_rollout_times(context, group))


async def _list_rollout_times(context: PageContext, group: str) -> list[float]:
    try:
        history = await context.send(GetRolloutHistory(group=group))
    except NotFoundError:
        return []
    return [datetime.fromisoformat(row.at).timestamp() for row in history.rows if row.at]


def _describe_coverage(members: Sequence[GroupMember], responders: set[str], noun: str) -> str:
    count = sum(member.sys.member_id in responders for member in members)
    plural = "" if len(members) == 1 else "s"
    total = f"{len(members)} reachable {noun}{plural}"
    return f"{count} of {total}" if count < len(members) else total


def _get_span(context: PageContext) -> Span:
    return SPANS.get(context.query("table") or context.query("span"), HOUR)


async def _get_cached_metrics(
    context: PageContext, member: str, *, name: str = "", ring: bool = False
) -> HostMetrics:
    span = _get_span(context)
    cache = context.host.parts[Sampler].response_cache
    cache_key = member, span.name, name, ring
    metrics: HostMetrics | None = cache.get(cache_key, clock.now())
    if metrics is None:
        metrics = await _fetch_metrics(
            context, member, GetMetrics(name=name, ring=ring, span=span.name)
        )
        if member != context.host.sys.member_id:
            cache.keep(cache_key, metrics, clock.now())
    return metrics


async def _fetch_metrics(context: PageContext, member: str, request: GetMetrics) -> HostMetrics:
    try:
        async with asyncio.timeout(RESPONSE_TIMEOUT_S):
            reply = await context.send(
                request, on=member if member != context.host.sys.member_id else ""
            )
    except TimeoutError:
        return HostMetrics(
            series={}, capacity={}, error=f"no response within {RESPONSE_TIMEOUT_S:g} s"
        )
    except SteadError as error:
        cause = f"{error.thing} {error.cause}" if isinstance(error, DeniedError) else error.cause
        return HostMetrics(
            series={},
            capacity={},
            error=cause,
        )
    capacity = {name: parse_measurement(value) for name, value in reply.capacity.items()}
    return HostMetrics(
        series=from_wire(reply.series_by_name, SPANS[request.span].steps),
        capacity=capacity,
        error=reply.sampling_error or "",
    )


def _build_section(
    context: PageContext,
    subjects: Mapping[str, Sequence[tuple[str, HostMetrics]]],
    rollout_times: Sequence[float] = (),
) -> MetricsSection:
    """Build the metrics section from a mapping of captions to (hostname, metrics) pairs."""
    span = _get_span(context)
    start_time = span.get_visible_steps(clock.wall()).start * span.step_s
    times = format_step_times(span, start_time)
    panels: list[Panel] = []
    for caption, responses in subjects.items():
        hosts_by_error = dict[str, list[str]]()
        for hostname, response in responses:
            hosts_by_error.setdefault(response.error, []).append(hostname)
        capacity: Mapping[str, float | None] = {}
        if len(responses) == 1:
            _, only_response = responses[0]
            capacity = only_response.capacity
        total_series = sum_series([response.series for _, response in responses])
        graphs = build_graphs(total_series, capacity, times)
        errors = [
            f"No current metrics from {format_hostnames(hostnames)}: {error}"
            for error, hostnames in hosts_by_error.items()
            if error
        ]
        panels.append(Panel(caption=caption, graphs=graphs, errors=errors))
    query_params = {name: context.query(name) for name in PRESERVED_PARAMS if context.query(name)}
    return MetricsSection(
        span=span.name,
        spans=[*SPANS],
        time_labels=times,
        panels=panels,
        as_table=bool(context.query("table")),
        query_params=query_params,
        rollout_steps=locate_times(span, start_time, rollout_times),
    )
