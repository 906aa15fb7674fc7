"""Build the gateway's JSON views of services and groups from in-memory state.

Configuration is not included. Values that a schema marks as secret are redacted from exports (the
values that a service publishes to its dependents) and from all text, such as quoted hook output.
Group members are described as a service that depends on the group would see them.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from msgspec import Struct

from steadlib.errors import NotFoundError
from steadlib.messages import to_plain
from supervisor.base.text import to_serializable
from supervisor.model.groups.census import Census, GroupMember
from supervisor.model.lifecycle.events import Check, ServiceHealth, ServiceState
from supervisor.model.template_rendering.disclosure import redact_exports
from supervisor.model.template_rendering.secret_values import redact_secrets
from supervisor.model.template_rendering.secrets import list_secret_texts
from supervisor.service.status import build_service_row, describe_status

if TYPE_CHECKING:
    from supervisor.api.host import Host
    from supervisor.service.instance import Service


class HealthResponse(Struct, frozen=True):
    """The HTTP status and body of a health response."""

    status: int
    body: dict[str, object]


def describe_services(
    host: Host, to_wall_time: Callable[[float], float]
) -> list[dict[str, object]]:
    return [build_row(host, loaded, to_wall_time) for _, loaded in sorted(host.services.items())]


def describe_service(
    host: Host, name: str, to_wall_time: Callable[[float], float]
) -> dict[str, object]:
    return build_row(host, find_service(host, name), to_wall_time)


def build_row(
    host: Host, service: Service, to_wall_time: Callable[[float], float]
) -> dict[str, object]:
    """Describe a service like `svc status --json`, with secrets redacted."""
    status = build_service_row(service, to_wall_time)
    if spec_error := host.spec_errors.get(service.name):
        status.because += f"; its spec file is ignored: {spec_error}"
    cleaned: dict[str, object] = redact_secrets(
        {**to_plain(status), "serving": service.machine.serving}, list_secret_texts(service.run)
    )
    return cleaned


def find_service(host: Host, name: str) -> Service:
    """Return a service by name or SERVICE.GROUP, or raise NotFoundError if not loaded."""
    loaded = host.services.get(name.partition(".")[0])
    if loaded is None or name not in (loaded.name, str(loaded.spec.service_group)):
        raise NotFoundError(
            "service", "is not loaded on this host", next="see /v1/services for the loaded services"
        )
    return loaded


def describe_health(host: Host, name: str) -> HealthResponse:
    """Report whether a service should receive traffic, using Habitat's status codes.

    The result depends on the service's state and its last health check.
    """
    service = find_service(host, name)
    if service.job is not None:  # A job is healthy if its last run succeeded.
        is_healthy = service.job.history.last_finished_run is None or service.job.last_run_succeeded
        status, label = (200, "ok") if is_healthy else (503, "its last run did not end well")
    else:
        status, label = classify_health(
            service.machine.state,
            service.machine.health,
            service.machine.last_check,
            has_health_check=service.machine.plan.health_check,
        )
    body = {
        "service": service.name,
        "group": str(service.spec.service_group),
        "status": label,
        "state": str(service.machine.state),
        "serving": service.machine.serving,
        "because": describe_status(service),
    }
    return HealthResponse(status, redact_secrets(body, list_secret_texts(service.run)))


def classify_health(
    state: ServiceState, health: ServiceHealth, last_check: Check | None, *, has_health_check: bool
) -> tuple[int, str]:
    """Return the HTTP status and label for a service's health.

    Until the first check has run, the health is unknown, which never counts as healthy.
    """
    if state is not ServiceState.READY:
        return 503, "not ready"
    if not has_health_check:
        return 200, "ok"
    if health is ServiceHealth.UNHEALTHY or last_check is Check.CRITICAL:
        return 503, "critical"
    if health is ServiceHealth.UNKNOWN or last_check in (None, Check.UNKNOWN):
        return 500, "unknown"
    return 200, "warning" if last_check is Check.WARNING else "ok"


def describe_census(host: Host) -> dict[str, object]:
    """Describe all groups and their members, including those on unreachable hosts.

    A member's `presence` is the state of its host in the ring.
    """
    census = host.census
    return {
        "member": host.sys.member_id,
        "groups": {
            name: {
                "leader": get_leader_id(census, name),
                "members": [describe_member(host, member) for member in members],
            }
            for name, members in census.groups.items()
        },
    }


def get_leader_id(census: Census, group: str) -> str | None:
    member = census.leader(group)
    return member.sys.member_id if member is not None else None


def get_public_exports(host: Host, member: GroupMember) -> dict[str, object]:
    """Return the exports of a member as an unprivileged caller may see them."""
    local_service = host.services.get(member.group.service)
    prepared = None
    if local_service is not None and local_service.spec.service_group == member.group:
        prepared = local_service.run.prepared
    return dict(to_serializable(redact_exports(member, prepared)))


def describe_member(host: Host, member: GroupMember) -> dict[str, object]:
    return {
        "member": member.sys.member_id,
        "host": member.sys.hostname,
        "ip": member.sys.ip,
        "release": str(member.pkg),
        "state": member.state or None,
        "health": member.health or None,
        "serving": member.serving and member.is_reachable,
        "presence": member.host_health.name.lower(),
        "exports": get_public_exports(host, member),
    }
