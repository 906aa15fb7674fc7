"""The page of a service group, which shows its state, then its rollouts and configuration.

The members come from the *census*, which lists each group's instances on all hosts.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Final
from urllib.parse import quote

from hart.toml import dumps
from steadlib.errors import ConflictError, NotFoundError, SteadError, UnavailableError
from supervisor.base import clock
from supervisor.base.control.messages import Request
from supervisor.cluster.rollout.core.document import Result
from supervisor.cluster.rollout.core.proposal import find_last_good_state
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.cluster.rollout.freeze import describe_freeze
from supervisor.features.events.events_page import fetch_recent_events
from supervisor.features.incidents.incident_lines import IncidentLine, build_incident_lines
from supervisor.features.metrics import graphs
from supervisor.features.web_base.context import HOSTS_TRIED, PAGE_SIZE, PageContext, parse_number
from supervisor.features.web_base.rendering import format_hostnames
from supervisor.features.web_ui.fleet_status import read_fleet_status
from supervisor.features.web_ui.group_counts import count_instances
from supervisor.features.web_ui.hosts import get_host_line, list_idle_hosts
from supervisor.gossip.messages import MemberHealth
from supervisor.health.summaries.groups_overview import build_member_row, find_pending_release
from supervisor.health.symptoms.ring_symptoms import iter_host_symptoms
from supervisor.model.groups.census import Census, GroupMember
from supervisor.model.groups.jobs import all_jobs
from supervisor.model.messages.config_view import (
    ConfigDiff,
    ConfigVersion,
    ConfigView,
    DiffConfig,
    GetConfigHistory,
    ShowConfig,
)
from supervisor.model.messages.deploy import (
    GetRollout,
    GetRolloutHistory,
    MemberProgress,
    PastRollout,
    RolloutStatus,
)
from supervisor.model.spec.spec import ServiceGroup

if TYPE_CHECKING:
    from supervisor.api.host import Host

CONFIG_TIMEOUT_S: Final = 2.0


async def show(context: PageContext, name: str) -> tuple[str, dict[str, object]]:
    """Return the template name and the template's values for a group's page."""
    host = context.host
    fleet = await read_fleet_status(context)
    idle_hosts = list_idle_hosts(host)
    try:
        status = await context.send(GetRollout(group=name))
    except NotFoundError:
        if name not in idle_hosts and all(row.group != name for row in fleet.groups):
            raise
        status = RolloutStatus(group=name, result="")  # The group runs nowhere.
    name = status.group  # The URL may name only the service.
    service_group = ServiceGroup.parse(name)
    # These are read before the next request, during which another rollout could start.
    rollback_target = _find_rollback_target(host, service_group)
    current_version = host.group_configs.current_version(service_group)
    census = host.census
    reachable_members = census.reachable_members(name)
    past_rollouts: list[PastRollout] = []
    with suppress(NotFoundError):
        past_rollouts = (await context.send(GetRolloutHistory(group=name))).rows
    versions, config_diff = await _fetch_config_history(context, name, reachable_members)
    config_host, active_config = await _fetch_active_config(context, name, reachable_members)
    start = parse_number(context.query("from"))
    rows = _build_member_rows(census, name, status)
    listed = {row.member for row in rows}
    idle_members = [member for member in idle_hosts.get(name, []) if member not in listed]
    rows = [*(_build_idle_row(host, member) for member in idle_members), *rows]
    problems = [problem for problem in fleet.problems if problem.group in (name, "")]
    return "group.html", {
        "group": name,
        "packages": sorted({str(member.pkg.family) for member in census.members(name)}),
        "status": status,
        "rollback_target": rollback_target,
        "current_version": current_version,
        "is_ring_frozen": bool(describe_freeze(host.records, None, clock.wall())),
        "instances": count_instances(name, census.members(name), idle_hosts.get(name, ()), fleet),
        # A fleet's problems include its incidents.
        "problems": problems[:PAGE_SIZE] if fleet.history else [],
        "incident": None if fleet.history else find_incident(host, name, status.result),
        # The quarantine entry of the channel's newest release, if its rollout has failed.
        "failed": next(
            (entry for entry in status.quarantine if entry.release == status.available_release),
            None,
        ),
        # A command also affects the hosts that join before the user confirms it.
        "hosts": f"all hosts (now {format_hostnames([row.host for row in rows]) or 'none'})",
        # One page of member rows. The template appends an offset to `more` to link to other pages.
        "rows": rows[start : start + PAGE_SIZE],
        "total": len(rows),
        "start": start,
        "count": PAGE_SIZE,
        "more": f"/groups/{quote(name)}?from=",
        # A new release in the channel that is waiting for approval.
        "offer": find_pending_release(reachable_members, host.rollouts.get_rollout(service_group)),
        "past": [row for row in past_rollouts if row.result != "open"],
        "versions": versions,
        "changes": config_diff,
        "events": await fetch_recent_events(context, groups=[name]),
        "figures": await graphs.build_group_graphs(context, name),
        # The effective configuration, the host that reported it, and its TOML text.
        "in_force": active_config,
        "in_force_host": config_host,
        "in_force_text": dumps(active_config.config) if active_config else "",
    }


def _find_rollback_target(host: Host, group: ServiceGroup) -> RolloutTarget | None:
    """Return the state to which `stead rollout rollback` returns after a successful rollout."""
    rollout = host.rollouts.get_rollout(group)
    if rollout is None or rollout.result is not Result.DONE or rollout.base_never_served:
        return None
    return find_last_good_state(host.rollouts.revisions(group), rollout.desired)


async def _fetch_config_history(
    context: PageContext, name: str, members: Sequence[GroupMember]
) -> tuple[list[ConfigVersion], ConfigDiff | None]:
    """Return the stored versions, and the diff that `?diff=OLD-NEW` selects or the latest one."""
    versions: list[ConfigVersion] = []
    config_diff = None
    with suppress(NotFoundError, TimeoutError):
        versions = (await context.send(GetConfigHistory(group=name))).rows
        compared = [
            parse_number(version) for version in context.query("diff").split("-") if version
        ]
        request = DiffConfig(group=name, versions=compared)
        async with asyncio.timeout(CONFIG_TIMEOUT_S):
            _, config_diff = await query_member(context, members, request)
    return versions, config_diff


async def _fetch_active_config(
    context: PageContext, name: str, members: Sequence[GroupMember]
) -> tuple[str, ConfigView | None]:
    """Return the hostname of a member and its effective configuration.

    Failures are ignored, because the page is needed most when hosts hang or the configuration
    cannot be rendered.
    """
    with suppress(SteadError, TimeoutError):
        async with asyncio.timeout(CONFIG_TIMEOUT_S):
            return await query_member(context, members, ShowConfig(name))
    return "", None


def _build_member_rows(census: Census, name: str, status: RolloutStatus) -> list[MemberProgress]:
    """Return a row for each member, with unhealthy members first.

    During a rollout, rows that fit on one page stay in the order in which members are updated.
    """
    if status.is_unfinished:  # A rollout is in progress.
        return sorted(status.rows, key=_is_healthy) if len(status.rows) > PAGE_SIZE else status.rows
    members = [
        peer for peer in census.members(name) if peer.host_health is not MemberHealth.DEPARTED
    ]
    members.sort(key=lambda peer: peer.sys.hostname)
    return sorted((build_member_row(peer) for peer in members), key=_is_healthy)


def _build_idle_row(host: Host, member_id: str) -> MemberProgress:
    host_line = get_host_line(host, member_id)
    return MemberProgress(
        host=host_line.name,
        member=member_id,
        step="not running",
        running_description="",
        is_serving=False if host_line.reachable else None,
        reachability="yes" if host_line.reachable else "dead",
        reason="",
    )


def find_incident(host: Host, name: str, rollout_state: str) -> IncidentLine | None:
    jobs = (
        (member, job)
        for member, job in all_jobs(host.records, host.ring.members)
        if str(job.group) == name
    )
    host_symptoms = (symptom for symptom in iter_host_symptoms(host) if symptom.group == name)
    group_census = Census({name: host.census.members(name)})
    lines = build_incident_lines(
        group_census, jobs, {name: rollout_state}, clock.wall(), host_symptoms
    )
    return next(iter(lines), None)


def _is_healthy(row: MemberProgress) -> bool:
    is_reachable = row.reachability == "yes"
    return bool(is_reachable and row.is_serving and row.step != "failed")


async def query_member[Reply](
    context: PageContext, members: Sequence[GroupMember], request: Request[Reply]
) -> tuple[str, Reply] | tuple[str, None]:
    """Send a request to a host that runs the group and return its hostname and reply.

    Such a host knows which values are secret, whereas other hosts would reveal them.
    """
    # Prefer this host, then the hosts that are most likely to be alive.
    nearest = sorted(
        members,
        key=lambda peer: (peer.sys.member_id != context.host.sys.member_id, peer.host_health),
    )
    for member in nearest[:HOSTS_TRIED]:
        # A ring without a key does not allow requests to other hosts.
        with suppress(UnavailableError, ConflictError):
            return member.sys.hostname, await context.send(request, on=member.sys.member_id)
    return "", None
