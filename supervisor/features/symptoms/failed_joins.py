"""Find the services on this host that cannot join their service groups.

A service appears in the census, the ring's list of group members, only after its first start has
been prepared. Until then, other hosts learn about its problems only through these checks.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import TYPE_CHECKING

from supervisor.base import clock
from supervisor.features.symptoms.core.incidents import UNHEALTHY_DELAY_S, IncidentKind, Symptom
from supervisor.model.groups.census import ServiceFailure
from supervisor.model.template_rendering.secret_values import redact_secrets
from supervisor.model.template_rendering.secrets import list_secret_texts

if TYPE_CHECKING:
    from supervisor.model.spec.spec import ServiceGroup
    from supervisor.service.host_interfaces import HostPort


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
            yield _build_symptom(hostname, group, reason, f"stead --on {hostname} why {name}")
    for group, reason in host.load_errors.items():
        if group.service in bootstrap_services and group.service not in host.services:
            yield _build_symptom(
                hostname,
                group,
                reason,
                f"fix the error, then replace {hostname} or rerun its bootstrap",
            )


def _build_symptom(hostname: str, group: ServiceGroup, reason: str, next_step: str) -> Symptom:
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
