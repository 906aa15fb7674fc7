"""End an apply with the checks of `stead fleet status --check`.

A fleet that matches its file can still fail its users. The command therefore waits for the
certificates, and has every host check its processes, its protection and its sites.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from stead.fleet.certificates import needs_certificates
from stead.fleet.fleet_file import FleetFile
from stead.fleet.ring import Ring
from stead.hosts.site_settings import DEFAULT_AUTHORITY
from steadlib.cli.console import warn
from steadlib.errors import ServiceError, UnavailableError
from supervisor.base.domain_names import can_be_certified
from supervisor.features.fleet.core.outcome import Finding, Kind, describe
from supervisor.features.fleet.messages import CheckFleet

# A restart, a new route or a new certificate may still be on its way to a host.
PATIENCE_S: Final = 30.0
# The error names the first problems, and `stead status` has the rest.
LINES_MAX: Final = 3


def confirm_fleet(ring: Ring, fleet: FleetFile, revision: int, wait_s: float) -> None:
    """Raise ServiceError if users are not served, or UnavailableError if that is unknown."""
    certificate_error = _await_certificates(ring, fleet)
    patience_s = 0.0 if certificate_error else min(wait_s, PATIENCE_S)
    findings = ring.send(CheckFleet(patience_s=patience_s))
    for line in describe([finding for finding in findings if finding.kind is Kind.NOTICE]):
        warn(line)
    problems = [finding for finding in findings if finding.kind is not Kind.NOTICE]
    if certificate_error and not any(finding.kind is Kind.FAILED for finding in problems):
        raise certificate_error
    if problems:
        raise _build_error(problems, revision)


def _await_certificates(ring: Ring, fleet: FleetFile) -> UnavailableError | None:
    """Wait for the certificates that the hosts order by themselves, and return the first error."""
    if not needs_certificates(fleet):
        return None
    from stead.hosts.certificates import await_certificate  # This import is slow.

    authority, errors = fleet.certificates or DEFAULT_AUTHORITY, []
    for service in fleet.services.values():
        is_served = service.spec.should_run and bool(fleet.list_hosts(service.roles))
        for domain in service.site.domains if is_served else ():
            if can_be_certified(domain) and "*" not in domain:
                try:
                    await_certificate(ring, domain, authority, retry_step="apply the file again")
                except UnavailableError as error:
                    errors.append(error)
    return errors[0] if errors else None


def _build_error(problems: Sequence[Finding], revision: int) -> ServiceError | UnavailableError:
    first = problems[0]
    error_type = ServiceError if first.kind is Kind.FAILED else UnavailableError
    return error_type(
        f"revision {revision} of the fleet",
        f"is deployed, but has not passed its checks: {'; '.join(describe(problems)[:LINES_MAX])}",
        next=first.next_step,
        hosts=sorted({finding.host for finding in problems}),
    )
