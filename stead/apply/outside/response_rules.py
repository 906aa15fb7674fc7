"""Judge what a visit from outside has found. Each function returns an objection, or None.

A response proves that DNS leads to the fleet only if it comes from one of the hosts' addresses,
has the fleet's certificate, or the file declares a load balancer or a CDN in front.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from supervisor.fleet.core.entrances import PublicSite
from supervisor.health.core.observations import Observation, ProblemKind
from supervisor.health.core.requirements import Need
from supervisor.model.reverse_proxy import is_page_error

OPT_OUT: Final = (
    "if this machine is not meant to reach it, set check-from-outside = false in [fleet]"
)


class Response(Struct, frozen=True, kw_only=True):
    """What came back from an address. Without a `status`, `error` says why."""

    status: int = 0
    error: str = ""
    fingerprint: str = ""


def _object(reason: str, advice: str, *, host: str = "", is_certain: bool = True) -> Observation:
    return Observation(
        kind=ProblemKind.CHECK_FAILED if is_certain else ProblemKind.UNVERIFIED,
        need=Need.VISIT,
        host=host,
        reason=reason,
        next_step=f"{advice}; or, {OPT_OUT}",
    )


def report_closed_port(host: str, port: int, error: str, *, is_certain: bool) -> Observation:
    """`is_certain` is false if the port may be open to visitors, and closed to this machine."""
    reason = f"port {port} cannot be reached from this machine ({error})"
    advice = f"allow TCP port {port} in the provider's firewall and in that of the host"
    return _object(reason, advice, host=host, is_certain=is_certain)


def report_closed_redirect(host: str, port: int, error: str) -> Observation:
    """Report the closed HTTP port of sites that all have HTTPS. That is only a risk."""
    reason = (
        f"port {port} cannot be reached from this machine ({error}), and redirects and "
        "certificates need it"
    )
    advice = f"allow TCP port {port} in the provider's firewall and in that of the host"
    return Observation(kind=ProblemKind.NOTICE, host=host, reason=reason, next_step=advice)


def report_closed_balancer(url: str, error: str, *, is_certain: bool) -> Observation:
    reason = f"the load balancer at {url} cannot be reached from this machine ({error})"
    return _object(reason, "check its listeners and its security group", is_certain=is_certain)


def report_no_route(host: str) -> Observation:
    reason = "this machine has no direct route to it, so its public ports were not tested"
    advice = "run the command in a network that reaches the host"
    return _object(reason, advice, host=host, is_certain=False)


def report_unresolved(site: PublicSite, *, is_certain: bool) -> Observation:
    reason = f"{site.domain} has no address in DNS"
    advice = f"add a DNS record that points {site.domain} to the hosts"
    return _object(reason, advice, is_certain=is_certain)


def report_awaited_record(site: PublicSite) -> Observation:
    """Report a new site that all of its hosts serve, and that only lacks its DNS record."""
    reason = f"{site.domain} has no address in DNS yet, so visitors cannot find it"
    advice = f"add a DNS record that points {site.domain} to the hosts"
    return Observation(kind=ProblemKind.NOTICE, reason=reason, next_step=advice)


def judge_host_response(site: PublicSite, host: str, response: Response) -> Observation | None:
    """Judge the response at a host's own address. The host itself has judged the page."""
    advice = "check which program receives the host's web ports"
    if response.error:
        return _object(f"{site.domain} fails from outside ({response.error})", advice, host=host)
    if response.fingerprint != site.fingerprint:
        return _object(f"another server responds for {site.domain}", advice, host=host)
    return None


def judge_dns_response(
    site: PublicSite,
    address: str,
    response: Response,
    *,
    is_own: bool,
    has_front: bool,
    is_certain: bool,
) -> Observation | None:
    """Judge the response at an address from DNS. `is_own` says that a host of the site has it."""
    place = f"{site.domain} points to {address}"
    advice = f"point {site.domain} to the hosts, and open their web ports"
    if response.error:
        reason = f"{place}, which fails ({response.error})"
        return _object(reason, advice, is_certain=is_certain)
    has_own_certificate = bool(site.fingerprint) and response.fingerprint == site.fingerprint
    if not (is_own or has_front or has_own_certificate):
        reason = f"{place}, which responds, but is not known to lead to this fleet"
        advice = f"point {site.domain} to the hosts, or list your CDN in trusted-proxies"
        return _object(reason, advice, is_certain=False)
    if site.checks_page and is_page_error(response.status):
        reason = f"{place}, which returns HTTP {response.status}"
        return _object(reason, "check that the load balancer reaches the hosts")
    return None
