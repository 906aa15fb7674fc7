"""Find the changes that were accepted, but are not in effect."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from supervisor.base import clock
from supervisor.features.symptoms.core.incidents import (
    RING_GROUP,
    UNHEALTHY_DELAY_S,
    IncidentKind,
    Symptom,
)
from supervisor.gossip.concurrency.conflicts import list_open_conflicts
from supervisor.model.groups.census import ServiceFailure
from supervisor.ring import lock_notices
from supervisor.ring.conflict_notices import NEXT_STEP, describe_conflict

if TYPE_CHECKING:
    from supervisor.service.host_interfaces import HostPort


def check_conflicts(host: HostPort) -> Iterator[Symptom]:
    """Yield a `Symptom` for each change that lost to a concurrent one."""
    for conflict in list_open_conflicts(host.records):
        yield Symptom(
            kind=IncidentKind.DEGRADED,
            group=conflict.group or RING_GROUP,
            topic=f"conflict {conflict.id[:8]}",
            failure=ServiceFailure(reason=describe_conflict(conflict), since=round(clock.wall())),
            next_step=NEXT_STEP,
            report_after_s=UNHEALTHY_DELAY_S,  # Most conflicts are settled automatically by then.
        )


def check_lock(host: HostPort) -> Iterator[Symptom]:
    """Yield a `Symptom` for each thing that the ring lock keeps from being in effect."""
    notices_by_group = {RING_GROUP: lock_notices.list_ring_notices(host.ring)}
    for service in host.services.values():
        group = str(service.spec.service_group)
        member = service.published.last_member
        notices_by_group[group] = lock_notices.list_service_notices(host.ring, group, member)
    for group, group_notices in notices_by_group.items():
        for notice in group_notices:
            yield Symptom(
                kind=IncidentKind.DEGRADED,
                group=group,
                topic="ring lock",
                failure=ServiceFailure(reason=notice.reason, since=round(clock.wall())),
                next_step=notice.next_step,
                report_after_s=UNHEALTHY_DELAY_S,
            )


def check_unapplied_changes(host: HostPort) -> Iterator[Symptom]:
    """Yield a `Symptom` for each problem with a configuration, rollout, restart or health check.

    The symptoms name no host, so that the members of a group share one incident.
    """
    hostname, now = host.sys.hostname, round(clock.wall())
    for name, service in host.services.items():
        group = str(service.spec.service_group)
        if service.spec.should_run and (reason := service.configuration.missing_version_reason):
            yield Symptom(
                kind=IncidentKind.DEGRADED,
                group=group,
                topic="configuration",
                failure=ServiceFailure(reason=f"{hostname}: {reason}", since=now),
                next_step=f"reconnect a host that has it, or run stead config apply {group} FILE",
                report_after_s=UNHEALTHY_DELAY_S,
            )
        reason = host.rollout_driver.describe_outdated(service.spec.service_group)
        if service.spec.should_run and reason:
            yield Symptom(
                kind=IncidentKind.DEGRADED,
                group=group,
                topic="stored rollout",
                failure=ServiceFailure(reason=f"{hostname}: {reason}", since=now),
                next_step=(
                    "reconnect a host that has the later rollouts, or run "
                    f"stead --on {hostname} rollout start {group} --release {service.release}"
                ),
                report_after_s=UNHEALTHY_DELAY_S,
            )
        if reason := service.reconfiguration.delay.incident_reason:
            yield Symptom(
                kind=IncidentKind.DEGRADED,
                group=group,
                topic="repeated restarts",
                failure=ServiceFailure(reason=f"{hostname}: {reason}", since=now),
                next_step="repair or unload the member that keeps changing; stead events shows it",
            )
        if reason := service.monitor.warning:
            yield Symptom(
                kind=IncidentKind.DEGRADED,
                group=group,
                topic="health warning",
                failure=ServiceFailure(reason=f"{hostname}: {reason}", since=now),
                next_step=f"stead --on {hostname} svc status {name}",
                report_after_s=UNHEALTHY_DELAY_S,
            )
        if service.turn.is_stalled:
            yield Symptom(
                kind=IncidentKind.DEGRADED,
                group=group,
                topic="restart",
                failure=ServiceFailure(reason=f"{hostname}: {service.turn.wait_reason}", since=now),
                next_step=f"repair that host, or run stead --on {hostname} svc restart {name}",
            )
