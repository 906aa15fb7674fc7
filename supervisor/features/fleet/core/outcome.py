"""Judge a revision by the reports of all hosts."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from enum import IntEnum, auto
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from steadlib.listing import summarize_names
from supervisor.features.fleet.core.declaration import Declaration
from supervisor.features.fleet.core.state import Convergence, FleetHost, FleetService
from supervisor.model.groups.census import Census
from supervisor.model.groups.change_outcome import ChangeOutcome, ChangeState
from supervisor.model.spec.spec import ServiceGroup

# How long an obstacle must last to end the wait. Each host retries at least once in this time.
PATIENCE_S: Final = 20.0
NOT_SERVING: Final = FleetService(
    state=Convergence.PENDING, reason="is not serving, or waits to restart"
)


class Kind(IntEnum):
    """A reason why a fleet has not converged. The first kind decides the outcome."""

    UNDOING = auto()
    UNDONE = auto()
    FAILED = auto()
    BLOCKED = auto()
    PENDING = auto()
    UNREACHABLE = auto()
    TOO_OLD = auto()
    MANUAL = auto()
    NOTICE = auto()


# The state of the change before and after PATIENCE_S.
STATES: Final = {
    Kind.UNDOING: (ChangeState.FAILING, ChangeState.FAILING),
    Kind.UNDONE: (ChangeState.ROLLED_BACK, ChangeState.ROLLED_BACK),
    Kind.FAILED: (ChangeState.FAILING, ChangeState.FAILED),
    Kind.BLOCKED: (ChangeState.PENDING, ChangeState.UNCONFIRMED),
    Kind.PENDING: (ChangeState.PENDING, ChangeState.PENDING),
    Kind.UNREACHABLE: (ChangeState.UNCONFIRMED, ChangeState.UNCONFIRMED),
    Kind.TOO_OLD: (ChangeState.UNCONFIRMED, ChangeState.UNCONFIRMED),
    Kind.MANUAL: (ChangeState.UNCONFIRMED, ChangeState.UNCONFIRMED),
    Kind.NOTICE: (ChangeState.APPLIED, ChangeState.APPLIED),
}


class Finding(Struct, frozen=True, order=True):
    kind: Kind
    text: str
    host: str  # For a service without any host, this is the name of the service.
    next_step: str = ""


def require_serving(
    declaration: Declaration,
    hosts: Sequence[FleetHost],
    list_serving: Callable[[ServiceGroup], list[str]],
) -> None:
    """Count a service that has its declared spec as pending while it does not serve."""
    converged = FleetService(state=Convergence.CONVERGED)
    for name, service in declaration.services.items():
        spec = service.parse()
        if spec.is_job or not spec.should_run:
            continue
        serving = set(list_serving(spec.service_group))
        for host in hosts:
            if host.services.get(name) == converged and host.member_id not in serving:
                host.services[name] = NOT_SERVING


def explain_failures(declaration: Declaration, hosts: Sequence[FleetHost], census: Census) -> None:
    """Give the cause for each service that does not serve because it has failed."""
    by_id = {host.member_id: host.services for host in hosts}
    for name, service in declaration.services.items():
        for member in census.reachable_members(service.parse().service_group):
            services = by_id.get(member.sys.member_id, {})
            if member.failure is not None and services.get(name) == NOT_SERVING:
                services[name] = replace(NOT_SERVING, reason=member.failure.reason)


def list_findings(declaration: Declaration, hosts: Sequence[FleetHost]) -> list[Finding]:
    """Return what keeps the hosts from matching the declaration, most important first."""
    known = {host.member_id for host in hosts}
    findings = [
        Finding(Kind.UNREACHABLE, "not in the ring", name, "stead ring members")
        for name, host in declaration.hosts.items()
        if host.member_id not in known
    ]
    for host in hosts:
        findings += _examine_host(declaration, host)
    roles = {role for host in hosts for role in host.roles}
    roles.update(*(host.roles for host in declaration.hosts.values()))
    for name in declaration.services.keys() - declaration.list_services(roles):
        findings.append(Finding(Kind.NOTICE, "no host has one of its roles", name))
    return sorted(findings)


def _examine_host(declaration: Declaration, host: FleetHost) -> Iterator[Finding]:
    is_needed = bool(host.roles or (host.services and host.is_reachable))
    if not host.is_reachable:
        hint = "start the host, which then converges by itself, or remove it from the file"
        yield Finding(
            Kind.UNREACHABLE if is_needed else Kind.NOTICE, "unreachable", host.name, hint
        )
    elif not host.is_supported:
        text, hint = "Stead is too old for a fleet file", "upgrade Stead on that host"
        yield Finding(Kind.TOO_OLD if is_needed else Kind.NOTICE, text, host.name, hint)
    elif host.problem:
        kind = Kind.FAILED if is_needed else Kind.NOTICE
        yield Finding(kind, host.problem, host.name, f"stead --on {host.name} why fleet")
    elif not host.is_current:
        yield Finding(Kind.PENDING, "waiting for the declaration", host.name, "stead ring status")
    else:
        assigned = declaration.list_services(host.roles)
        for name, service in host.services.items():
            if service.state is not Convergence.CONVERGED:
                kind = _classify(service, is_assigned=name in assigned)
                hint = service.next_step or f"stead --on {host.name} why {name}"
                yield Finding(kind, f"{name}: {service.reason}", host.name, hint)


def _classify(service: FleetService, *, is_assigned: bool) -> Kind:
    if service.state is Convergence.FAILED:
        return Kind.UNDONE if service.is_undone else Kind.FAILED
    if service.state is Convergence.PENDING:
        if service.is_blocked:
            return Kind.BLOCKED
        return Kind.UNDOING if service.is_undone else Kind.PENDING
    return Kind.MANUAL if service.state is Convergence.MANUAL and is_assigned else Kind.NOTICE


def describe(findings: Sequence[Finding]) -> list[str]:
    """Return one line for each distinct finding, with the hosts that share it."""
    hosts: dict[str, list[str]] = {}
    for finding in findings:
        hosts.setdefault(finding.text, []).append(finding.host)
    return [f"{summarize_names(names)}: {text}" for text, names in hosts.items()]


def summarize_progress(findings: Sequence[Finding]) -> str:
    """Return the most important finding that may still change, or an empty string."""
    lines = describe([finding for finding in findings if finding.kind <= Kind.PENDING])
    if len(lines) > 1:
        return f"{lines[0]} (and {len(lines) - 1} more)"
    return "".join(lines)


def judge(subject: str, findings: Sequence[Finding], lasted_s: float) -> ChangeOutcome:
    """Return the outcome. The first finding has had its kind for `lasted_s`."""
    if not findings:
        return ChangeOutcome(ChangeState.APPLIED, subject)
    early, late = STATES[findings[0].kind]
    lines, hosts = [], {}
    for kind in sorted({finding.kind for finding in findings} - {Kind.NOTICE}):
        similar = [finding for finding in findings if finding.kind is kind]
        lines += describe(similar)[:3]
        hosts[kind.name.lower()] = sorted({finding.host for finding in similar})
    state = late if lasted_s >= PATIENCE_S else early
    return ChangeOutcome(state, subject, "; ".join(lines), findings[0].next_step, data=hosts)
