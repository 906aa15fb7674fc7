"""End an apply with the verdict that `stead status` shows.

A fleet that matches its file can still fail its users. The command therefore waits for the
certificates, and succeeds only if every requirement is met.

An *unmet* requirement has either failed, as an unhealthy service has, or could not be verified.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from stead.apply.external_status_checks import NO_VERDICT, add_visits, lacks_verdict
from stead.apply.ring import Ring
from stead.files.fleet_file import FleetFile
from stead.hosts.operator_confirmation import RingHost, await_confirmation
from stead.hosts.site_settings import DEFAULT_AUTHORITY
from stead.plan.certificates import needs_certificates
from stead.plan.unconfirmed_operators import list_unconfirmed_hosts
from steadlib.cli.console import warn
from steadlib.errors import ServiceError, UnavailableError
from supervisor.base.domain_names import can_be_certified
from supervisor.fleet.core.owners import describe_revision
from supervisor.fleet.core.status_types import Problem
from supervisor.fleet.messages import CheckFleetStatus, FleetStatus
from supervisor.health.core.observations import ProblemKind
from supervisor.health.core.problem_summaries import is_failure, is_unmet
from supervisor.model.messages.lock import GetLock

# The error names the first problems, and `stead status` has the rest.
PROBLEMS_MAX: Final = 3


def check_requirements(ring: Ring, fleet: FleetFile, revision: int, wait_s: float) -> FleetStatus:
    """Wait for the file's certificates, and then do what `require_verdict` does."""
    return require_verdict(ring, revision, wait_s, _await_certificates(ring, fleet))


def require_verdict(
    ring: Ring, revision: int, wait_s: float, certificate_error: UnavailableError | None = None
) -> FleetStatus:
    """Return the hosts' status. Raise ServiceError for a failure, or else UnavailableError."""
    status = ring.send(CheckFleetStatus(wait_s=0.0 if certificate_error else wait_s))
    # A host with Stead 0.5.0 gives no verdict and does not wait, so its failures may be temporary.
    # If it has none, the remaining steps run before `check_visits` reports the missing verdict.
    if lacks_verdict(status) and _list_unmet(status):
        raise _build_error(
            [NO_VERDICT, *_list_unmet(status)], describe_revision(ring.owner, revision)
        )
    if certificate_error and any(map(is_failure, status.problems)):
        # The certificate may have been issued just now, and be on its way to the proxies.
        status = ring.send(CheckFleetStatus(wait_s=wait_s))
    for problem in status.problems:
        if problem.kind == ProblemKind.NOTICE:
            _warn_about(problem)
    unmet = _list_unmet(status)
    if certificate_error and unmet and not is_failure(unmet[0]):
        raise certificate_error
    if unmet:
        raise _build_error(unmet, describe_revision(ring.owner, revision))
    return status


def check_visits(ring: Ring, status: FleetStatus, revision: int, *, is_first: bool) -> None:
    """Raise an error, as `check_requirements` does, unless this machine reaches the fleet.

    `is_first` says that no site has served before, so that the DNS records may be yet to come.
    """
    visited = add_visits(status, has_logins=ring.client.has_logins, may_lack_dns=is_first)
    for problem in visited.problems:
        if problem.kind == ProblemKind.NOTICE and problem not in status.problems:
            _warn_about(problem)
    if unmet := _list_unmet(visited):
        raise _build_error(unmet, describe_revision(ring.owner, revision))


def await_operators(ring: Ring) -> None:
    """Raise UnavailableError unless the hosts confirm the ring's operators in time."""

    def fetch_unconfirmed() -> list[RingHost]:
        state = ring.fetch_state()
        return list_unconfirmed_hosts(ring.send(GetLock()), state.fleet.declaration, state)

    await_confirmation(
        fetch_unconfirmed,
        outcome="the rest of the file is applied",
        next_step="start an unreachable host, or remove it with stead host remove HOST, and apply "
        "the file again; for any other, see stead ring operators",
    )


def _warn_about(problem: Problem) -> None:
    warn("; next: ".join(filter(None, (problem.text, problem.next_step))))


def _list_unmet(status: FleetStatus) -> list[Problem]:
    return sorted(filter(is_unmet, status.problems), key=lambda problem: not is_failure(problem))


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


def _build_error(problems: Sequence[Problem], subject: str) -> ServiceError | UnavailableError:
    first = problems[0]
    error_type = ServiceError if is_failure(first) else UnavailableError
    lines = "; ".join(problem.text for problem in problems[:PROBLEMS_MAX])
    return error_type(
        subject,
        f"is deployed, but has not passed its checks: {lines}",
        next=first.next_step,
        hosts=sorted({host for problem in problems for host in problem.hosts}),
    )
