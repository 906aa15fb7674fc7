"""Check a domain's certificate, and request its page through this host's reverse proxy.

A *site* is a service with domains. Each problem is a *finding*: FAILED if visitors get an error,
BLOCKED if a certificate probably needs an operator, or PENDING while one is being ordered. A
certificate's *request* is the ring's record that asks for it, and exists before the certificate.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping
from functools import cached_property, partial
from typing import Any, Final

from msgspec import Struct

from hart.metafiles import port_number
from hart.runtime.allowed_hosts import suggest_separator
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.certificates.core.documents import (
    AUTHORITIES,
    INTERNAL_CA,
    authority_key,
    list_requests,
    read_authority,
)
from supervisor.certificates.core.schedule import Stage
from supervisor.certificates.messages import CertificateRow
from supervisor.certificates.status import build_certificate_rows, get_request
from supervisor.certificates.validity import (
    describe_certificate_problem,
    find_certificate,
    has_failed_order,
)
from supervisor.fleet.core.apply_outcome import Finding, Kind
from supervisor.fleet.core.declaration import Declaration, DeclaredSite
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.secrets.certificate_authority import is_switch_pending
from supervisor.health.process_checks import is_up, report
from supervisor.health.success_cache import Successes
from supervisor.model import reverse_proxy
from supervisor.model.groups.config import hash_text
from supervisor.model.reverse_proxy import MAINTENANCE_KEY, WEB_SERVER
from supervisor.model.site_access import NO_PASSWORD_YET, PASSWORD_KEY, add_restrictions, get_rules
from supervisor.service import site_probe
from supervisor.service.instance import Service

PROBE_TIMEOUT_S: Final = 10.0
PROBES_AT_ONCE: Final = 4  # Each one blocks a thread.
REVISIT_S: Final = 60.0  # A site that works gets one background request in this time from a host.
APPLY_AGAIN: Final = "apply the file again"


class SiteDomain(Struct, frozen=True, kw_only=True):
    """One domain of a declared service. It may also come from the service's configuration."""

    service: str
    group: str
    domain: str
    path: str
    settings: DeclaredSite


def read_certificates(host: Host, proxy_group: str) -> dict[str, CertificateRow]:
    names = list(list_requests(host.records, proxy_group))
    return {row.name: row for row in build_certificate_rows(host, proxy_group, names)}


class SiteChecks:
    def __init__(self, host: Host, declaration: Declaration, successes: Successes) -> None:
        self._host, self._declaration, self._successes = host, declaration, successes
        self._proxy = host.services.get(WEB_SERVER)
        self._limit = asyncio.Semaphore(PROBES_AT_ONCE)

    @cached_property
    def _certificates(self) -> Mapping[str, CertificateRow]:
        assert self._proxy is not None
        return read_certificates(self._host, str(self._proxy.spec.service_group))

    async def check(self, group: str, domain: str) -> list[Finding] | None:
        """Return a domain's findings, or None if a request would only wait for a service."""
        members = self._host.census.serving_members(group)
        if self._proxy is None or not is_up(self._proxy) or not members:
            return None
        tables = [member.web for member in members if member.web and domain in member.web.domains]
        if not tables:
            return [Finding(Kind.FAILED, f"{domain} is not routed to it", "", APPLY_AGAIN)]
        service, paths = group.partition(".")[0], tables[0].paths
        site = SiteDomain(
            service=service,
            group=group,
            domain=domain,
            path="/" if "/" in paths else paths[0],
            settings=self._declaration.sites.get(service, DeclaredSite()),
        )
        certificate = find_certificate(self._certificates, domain)
        findings = self._check_certificate(site, certificate)
        findings += _describe_rules(service, self._proxy)
        key = (site, certificate and certificate.fingerprint, tuple(item.pkg for item in members))
        if "*" in domain or self._successes.is_recent(key, REVISIT_S):
            return findings
        async with self._limit:
            failure = await self._visit(site, self._proxy, certificate)
        if failure is not None:
            return [*findings, failure]
        self._successes.record(key)
        return findings

    def _check_certificate(
        self, site: SiteDomain, certificate: CertificateRow | None
    ) -> list[Finding]:
        """Report a missing or expired certificate. A failing renewal is an incident of its own."""
        if certificate is not None and self._has_expired(certificate):
            text = f"the certificate for {site.domain} has expired: {certificate.state}"
            advice = certificate.next_step or f"stead certificate list {certificate.group}"
            return [Finding(Kind.FAILED, text, "", advice)]
        is_declared = site.domain in site.settings.domains
        if not is_declared or self._declaration.certificates == "none":
            return []
        if certificate is not None:
            return self._check_authority(certificate)
        request = self._certificates.get(site.domain)
        if not (problem := describe_certificate_problem(site.domain, request)):
            return []
        advice = request.next_step if request is not None else ""
        text = f"certificate for {site.domain}: {problem}"
        return [Finding(Kind.BLOCKED, text, "", advice or APPLY_AGAIN)]

    def _has_expired(self, certificate: CertificateRow) -> bool:
        request = get_request(self._host, certificate.group, certificate.name)
        return request.expires_at <= clock.wall()

    def _check_authority(self, certificate: CertificateRow) -> list[Finding]:
        """Report that a certificate is not, or would not be, ordered as the file says."""
        assert self._proxy is not None
        if is_switch_pending(self._host, self._declaration):
            return []  # The fleet's own findings say why.
        declared, group = self._declaration.certificates, str(self._proxy.spec.service_group)
        authority = read_authority(self._host.records.get(authority_key(group)))
        directory = authority.directory if authority is not None else "none"
        # A project accepts the CA that another owner or an operator has chosen for the hosts.
        is_project = self._declaration.owner != FLEET_FILE
        mismatch, advice = (Kind.NOTICE, "") if is_project else (Kind.FAILED, APPLY_AGAIN)
        declared = declared or (reverse_proxy.DEFAULT_AUTHORITY if is_project else "")
        if declared and directory != AUTHORITIES.get(declared, declared):
            text = f"the certificate authority is {directory} instead of {declared}"
            return [Finding(mismatch, text, "", advice)]
        trust_hash = hash_text(authority.trust_anchor if authority is not None else "")
        if directory != INTERNAL_CA and self._declaration.trust_hash not in ("", trust_hash):
            text = "the hosts do not verify the certificate authority with certificates-trust"
            return [Finding(mismatch, text, "", advice)]
        is_from_other_authority = certificate.authority not in (None, directory)
        if authority is not None and is_from_other_authority and certificate.stage != Stage.DONE:
            kind = Kind.BLOCKED if has_failed_order(certificate) else Kind.PENDING
            text = f"the certificate for {certificate.name} is still that of the former CA"
            return [Finding(kind, f"{text}: {certificate.state}", "", certificate.next_step)]
        return []

    async def _visit(
        self, site: SiteDomain, proxy: Service, certificate: CertificateRow | None
    ) -> Finding | None:
        """Request a site through this host's proxy, and return the first failure."""
        config: Mapping[str, Any] = proxy.run.cfg or {}
        port_key = "http-port" if certificate is None else "https-port"
        port = port_number(str(config.get(port_key))) or 0
        address = site.domain + site.path.rstrip("/")
        if certificate is not None and port and not await _is_served(site, certificate, port):
            text = f"{site.domain} is not served with its current certificate"
            return report(Kind.FAILED, text, proxy)
        if get_rules(config, site.service).get(MAINTENANCE_KEY):
            return None  # The proxy shows the maintenance page on purpose.
        request = partial(site_probe.request_page, site.domain, PROBE_TIMEOUT_S, path=site.path)
        response = await asyncio.to_thread(request, is_secure=certificate is not None, port=port)
        if error := reverse_proxy.describe_routing_error(site.group, response):
            return Finding(Kind.FAILED, f"{address} {error}", "", f"stead logs {WEB_SERVER}")
        checks_page = site.path == "/" and site.settings.checks_home_page
        if checks_page and (error := reverse_proxy.describe_page_error(response)):
            advice = self._advise_on_page(site, response.status)
            return Finding(Kind.FAILED, f"{address} {error}", "", advice)
        return None

    def _advise_on_page(self, site: SiteDomain, status: int) -> str:
        advice = (
            f"stead logs {site.service}; or, if this response is intended, set "
            f"check-home-page = false in [service.{site.service}]"
        )
        service = self._host.services.get(site.service)
        if status != 400 or service is None:
            return advice
        how = f'in [config."{site.group}".env]'
        return suggest_separator(service.run.cfg or {}, site.settings.domains, how) + advice


def _describe_rules(service: str, proxy: Service) -> Iterator[Finding]:
    """Yield a notice for each rule that keeps all visitors out on purpose."""
    required = proxy.host.site_restrictions.list_required()
    rules = get_rules(add_restrictions(proxy.run.cfg or {}, required), service)
    if rules.get(PASSWORD_KEY) == NO_PASSWORD_YET:
        advice = f"stead password --service {service}"
        yield Finding(Kind.NOTICE, "its site has no password yet", "", advice)
    if rules.get(MAINTENANCE_KEY):
        advice = f"stead maintenance off --service {service}"
        yield Finding(Kind.NOTICE, "its site shows the maintenance page", "", advice)


async def _is_served(site: SiteDomain, certificate: CertificateRow, port: int) -> bool:
    """Return whether the proxy presents a certificate. One that this host cannot read is not."""
    read = partial(site_probe.read_served_fingerprint, site.domain, PROBE_TIMEOUT_S, port)
    return await asyncio.to_thread(read) == certificate.fingerprint
