"""Look up the services that a command names, and build their status rows."""

from __future__ import annotations

from steadlib.errors import ErrorCode, NotFoundError
from steadlib.spelling import did_you_mean
from supervisor.api.commands import deploy_view, name_suggestions
from supervisor.api.commands.services import bundle
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.control.names import parse_service_name
from supervisor.model.messages.service_status import INVALID_SPEC, ServiceRow
from supervisor.model.spec.spec import ServiceSpec
from supervisor.service.instance import Service
from supervisor.service.status import build_service_row


def expand_service_names(host: Host, name: str) -> list[str]:
    """Expand a service or bundle name into service names, in start order.

    Raise NotFoundError if the name is unknown.
    """
    if name in host.services or name in host.spec_errors:
        return [name]
    if bundle_services := bundle.list_bundle_services(host, name)[::-1]:  # Reverse the stop order.
        return bundle_services
    raise build_unknown_service_error(host, name)


def resolve_service_name(host: Host, text: str) -> str:
    """Return the service name from `SERVICE` or `SERVICE.GROUP`.

    Raise NotFoundError if the service is loaded in a different group.
    """
    name, group = parse_service_name(text)
    service = host.services.get(name)
    if group and service is not None and group != service.spec.group:
        raise NotFoundError(
            f"service {name}.{group}",
            f"is not loaded; {name} is in group {service.spec.service_group}",
            next="stead svc status",
            error_code=ErrorCode.SERVICE_NOT_LOADED,
            service=f"{name}.{group}",
        )
    return name


def build_unknown_service_error(host: Host, name: str) -> NotFoundError:
    """Build the error for an unknown service, suggesting the closest known name."""
    instances = sorted(
        spec.name for spec in host.specs.read_changes().specs.values() if spec.ident.name == name
    )
    hint = (
        f"; services that run this package: {', '.join(instances)}"
        if instances
        else did_you_mean(name, name_suggestions.list_service_names(host))
    )
    return NotFoundError(
        f"service {name}",
        f"is not loaded{hint}",
        next=(
            "list services with `stead svc status`, or load this one with `stead svc load "
            f"ORIGIN/{name}`"
        ),
        error_code=ErrorCode.SERVICE_NOT_LOADED,
        service=name,
    )


def require_spec(host: Host, name: str) -> ServiceSpec:
    """Read a service's spec from disk.

    Raise NotFoundError if it does not exist, or FormatError if it is unreadable.
    """
    spec = host.specs.get(name)
    if spec is None:
        raise build_unknown_service_error(host, name)
    return spec


# Status rows


def build_row(service: Service) -> ServiceRow:
    offset = clock.wall() - clock.now()  # This converts monotonic times to wall-clock times.
    return build_service_row(service, lambda at: at + offset)


def build_row_with_spec_error(host: Host, name: str) -> ServiceRow:
    """Return a service's status row, including any error in its spec file.

    If the error prevented the service from loading, the row contains only the error.
    """
    service = host.services.get(name)
    spec_error = host.spec_errors.get(name)
    if service is None:
        reason = f"its spec file cannot be read: {spec_error}"
        return ServiceRow(
            service=name,
            state=INVALID_SPEC,
            because=reason,
            summary=reason,
            restarts_after_failures=0,
            held_back=None,
            spec_error=spec_error,
        )
    row = build_row(service)
    group = service.spec.service_group
    is_update_quarantined = row.available is not None and row.quarantined == row.available
    quarantine_reason = row.quarantine_reason if is_update_quarantined else None
    row.held_back = deploy_view.get_channel_delay(host, group) or quarantine_reason or None
    if spec_error:
        # If the spec was loaded, only part of it is ignored.
        spec_note = (
            spec_error
            if name in host.specs.read_changes().specs
            else f"its spec file is ignored: {spec_error}"
        )
        row.because = f"{row.because}; {spec_note}"
    row.spec_error = spec_error
    return row
