"""Periodically check the services, their waits and other features, and publish the symptoms.

A `Symptom` is a currently observed failure. The published record has the stored name `findings`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from steadlib.limits import HOST_WATCH_S
from supervisor.api.host import Host
from supervisor.api.symptom_source import SymptomSource
from supervisor.base import clock
from supervisor.base.part import HostPart
from supervisor.gossip.concurrency.conflicts import list_open_conflicts
from supervisor.health.symptoms.core import symptom_encoding
from supervisor.health.symptoms.core.incidents import UNHEALTHY_DELAY_S
from supervisor.health.symptoms.crash_and_error_watch import ServiceWatch
from supervisor.model.groups.census import ServiceFailure
from supervisor.model.storage.announced_services import read_announced_services
from supervisor.model.symptom import RING_GROUP, IncidentKind, Symptom
from supervisor.model.template_rendering.secret_values import redact_secrets
from supervisor.model.template_rendering.secrets import list_secret_texts
from supervisor.ring import lock_notices
from supervisor.ring.conflict_notices import NEXT_STEP, describe_conflict

if TYPE_CHECKING:
    from supervisor.model.spec.spec import ServiceGroup
    from supervisor.service.host_interfaces import HostPort


SYNC_TIMEOUT_S: Final = 60.0  # The maximum wait for the ring's state before the first check.


class SymptomWatch(HostPart):
    """The component that runs the checks and publishes their symptoms to the ring."""

    name = "symptom monitoring"

    def __init__(
        self, host: Host, other_checks: Sequence[Callable[[], Iterable[Symptom]]] = ()
    ) -> None:
        self._host, self._other_checks = host, other_checks
        self._symptoms: dict[str, Symptom] = {}
        self.service_watch = ServiceWatch(host)
        self._lock = asyncio.Lock()

    def facts(self) -> dict[str, bytes]:
        """Return the records that this host publishes, by name."""
        if not self._symptoms:
            return {}
        hostname = self._host.sys.hostname
        return {
            symptom_encoding.FACT_NAME: symptom_encoding.encode_symptoms(
                self._symptoms.values(), hostname
            )
        }

    async def run(self) -> None:
        await self._host.sync.wait_for_initial_sync(SYNC_TIMEOUT_S)
        while True:
            await self.check()
            await asyncio.sleep(HOST_WATCH_S)

    async def check(self) -> list[Symptom]:
        """Run all checks now, and publish and return their symptoms."""
        async with self._lock:
            await self._run_checks()
            return list(self._symptoms.values())

    async def _run_checks(self) -> None:
        host = self._host
        symptoms: list[Symptom] = []
        for part in host.parts:
            if isinstance(part, SymptomSource):
                symptoms += await part.list_symptoms()
        symptoms += check_unapplied_changes(host)
        symptoms += check_conflicts(host)
        symptoms += check_lock(host)
        # The services that the host's bootstrap loads matter only if a load has failed.
        if host.load_errors:
            bootstrap_services = await asyncio.to_thread(read_announced_services, host.root.sup)
            symptoms += check_joins(host, bootstrap_services)
        else:
            symptoms += check_joins(host, ())
        # A wait is not reported if the checks above already report its service.
        reported = {(symptom.group, symptom.topic) for symptom in symptoms if symptom.host}
        reported.discard((RING_GROUP, ""))  # This group is not a service.
        symptoms += [
            symptom
            for check in self._other_checks
            for symptom in check()
            if reported.isdisjoint({(symptom.group, ""), (symptom.group, symptom.topic)})
        ]
        symptoms += await self.service_watch.check()
        before = self._symptoms
        self._symptoms = {symptom.key: self._keep_start_time(symptom) for symptom in symptoms}
        if before != self._symptoms:
            host.sync.publish()
            host.changed.notify_all()

    def _keep_start_time(self, symptom: Symptom) -> Symptom:
        previous = self._symptoms.get(symptom.key)
        if previous is None:
            return symptom
        return replace(symptom, failure=replace(symptom.failure, since=previous.failure.since))


# --- Find the services on this host that cannot join their service groups
#
# A service appears in the census, the ring's list of group members, only after its first start has
# been prepared. Until then, other hosts learn about its problems only through these checks.


def check_joins(host: HostPort, bootstrap_services: Collection[str]) -> Iterator[Symptom]:
    """Yield a `Symptom` for each service that is blocked before its first start or failed to load.

    A failed load counts only for the services in `bootstrap_services`, which a host bootstrap loads
    with no operator there to see the error. Waiting for another service counts only if the group is
    already serving on other hosts.
    """
    hostname = host.sys.hostname
    for name, service in host.services.items():
        group, preparation = service.spec.service_group, service.preparation
        is_in_census = service.published.last_member is not None
        if service.is_down or service.spec.is_job or is_in_census or not preparation.blocked_reason:
            continue
        if preparation.awaits_permit:
            continue  # `check_lock` reports this.
        if not preparation.is_waiting or any(
            member.serving for member in host.census.reachable_members(group)
        ):
            reason = redact_secrets(preparation.blocked_reason, list_secret_texts(service.run))
            yield build_join_symptom(hostname, group, reason, f"stead --on {hostname} why {name}")
    for group, reason in host.load_errors.items():
        if group.service in bootstrap_services and group.service not in host.services:
            yield build_join_symptom(
                hostname,
                group,
                reason,
                f"fix the error, then replace {hostname} or rerun its bootstrap",
            )


def build_join_symptom(hostname: str, group: ServiceGroup, reason: str, next_step: str) -> Symptom:
    failure = ServiceFailure(
        reason=f"the host cannot join the group: {reason}", since=round(clock.wall())
    )
    return Symptom(
        kind=IncidentKind.UNHEALTHY,
        group=str(group),
        host=hostname,
        failure=failure,
        next_step=next_step,
        report_after_s=UNHEALTHY_DELAY_S,
    )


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
        published = service.published
        notices_by_group[group] = lock_notices.list_service_notices(
            host.ring, group, published.last_member, lacks_delegation=published.lacks_delegation
        )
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
