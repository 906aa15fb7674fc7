"""Visit each site at its addresses in DNS and on each host, and each published port.

A host is visited at the address of its SSH login. If DNS leads to the fleet through a load
balancer, a host's ports may be closed to this machine.
"""

from __future__ import annotations

import time
from collections.abc import Mapping
from contextlib import closing
from typing import Final

from msgspec.structs import replace

from stead.fleet.outside import rules
from stead.fleet.outside.rules import Response
from stead.hosts import visitor
from stead.hosts.host import map_concurrently
from stead.hosts.login import Login
from stead.hosts.ssh import Ssh
from steadlib.errors import SteadError
from steadlib.http.loopback import is_loopback
from supervisor.base import clock
from supervisor.features.fleet.core.entrances import Entrances, PublicPort, PublicSite
from supervisor.features.fleet.verdict.core.judgement import Verdict, judge_visits
from supervisor.features.fleet.verdict.core.observations import Observation
from supervisor.features.fleet.verdict.core.requirements import Need, Requirement

TIMEOUT_S: Final = 10.0
RETRY_DELAY_S: Final = 0.5
ADDRESSES_MAX: Final = 8  # A CDN can have many more.

type Results = dict[Requirement, Observation | None]


def visit_fleet(entrances: Entrances, *, has_logins: bool) -> Verdict:
    """Make the visits. `has_logins` says that this machine reaches the hosts over SSH."""
    results = Visits(entrances, has_logins=has_logins).run()
    now = clock.wall()
    return judge_visits({key: result or now for key, result in results.items()}, now)


def find_route(entry: str) -> str:
    """Return the name at which this machine reaches the ports of an SSH host, or ""."""
    try:
        with closing(Ssh(Login.parse(entry))) as ssh:
            return ssh.find_direct_address()
    except SteadError:
        return ""


class Visits:
    def __init__(self, entrances: Entrances, *, has_logins: bool) -> None:
        self._entrances = entrances
        visited = {host for site in entrances.sites for host in site.hosts}
        visited |= {port.host for port in entrances.ports}
        labels = [
            label for label in sorted(visited) if has_logins and "@" in entrances.hosts[label].entry
        ]
        routes = map_concurrently(labels, lambda label: find_route(entrances.hosts[label].entry))
        self._routes: Mapping[str, str] = dict(zip(labels, routes, strict=True))
        addresses = map_concurrently(routes, lambda name: visitor.resolve(name) if name else set())
        self._addresses: Mapping[str, set[str]] = dict(zip(labels, addresses, strict=True))

    def run(self) -> Results:
        entrances, results = self._entrances, dict[Requirement, Observation | None]()
        if not self._routes and all(is_loopback(host.address) for host in entrances.hosts.values()):
            return results  # The fleet runs on this machine alone.
        for site_results in map_concurrently(entrances.sites, self._visit_by_dns):
            results |= site_results
        fronted = {item.topic for item, objection in results.items() if objection is None}
        for host_results in map_concurrently(
            self._routes, lambda host: self._visit_host(host, fronted)
        ):
            results |= host_results
        return results

    # --- At the addresses in DNS

    def _visit_by_dns(self, site: PublicSite) -> Results:
        """Visit the addresses that no visit to a host covers. There may be none."""
        requirement = Requirement(Need.VISIT, site.group, topic=site.domain)
        if "*" in site.domain:
            return {}
        is_reserved = visitor.is_reserved(site.domain)
        # A developer's own resolver can know a name below `test`, which public DNS never does.
        if is_reserved and not (self._routes and site.domain.endswith(".test")):
            return {}
        addresses = visitor.resolve(site.domain)
        if not addresses:
            is_certain = not visitor.needs_proxy(site.domain)
            objection = rules.report_unresolved(site, is_certain=is_certain)
            return {} if is_reserved else {requirement: objection}
        covered = {address for host in site.hosts for address in self._addresses.get(host, ())}
        # A machine without IPv6 cannot test such an address, unless there is no other one.
        usable = set(filter(visitor.has_route, addresses)) or addresses
        others = sorted(usable - covered)[:ADDRESSES_MAX]
        objections = map_concurrently(others, lambda address: self._visit_address(site, address))
        return {requirement: next(filter(None, objections), None)} if others else {}

    def _visit_address(self, site: PublicSite, address: str) -> Observation | None:
        entrances = self._entrances
        urls = [self._build_url(site)]
        if entrances.has_front:  # It has the usual ports, and may add TLS.
            urls = [f"{scheme}://{site.domain}{site.path}" for scheme in ("https", "http")]
        for url in urls:
            response = request(address, url)
            if not response.error:
                break
        is_own = any(entrances.hosts[host].address == address for host in site.hosts)
        is_certain = not (site.is_restricted or visitor.needs_proxy(site.domain))
        return rules.judge_dns_response(
            site,
            address,
            response,
            is_own=is_own,
            has_front=entrances.has_front,
            is_certain=is_certain,
        )

    def _build_url(self, site: PublicSite) -> str:
        scheme, port = "http", self._entrances.http_port
        if site.fingerprint:
            scheme, port = "https", self._entrances.https_port
        suffix = "" if port == visitor.PORTS[scheme] else f":{port}"
        return f"{scheme}://{site.domain}{suffix}{site.path}"

    # --- At a host's own address

    def _visit_host(self, host: str, fronted: set[str]) -> Results:
        """Visit a host's sites and ports. The `fronted` domains work through other addresses."""
        entrances, results = self._entrances, dict[Requirement, Observation | None]()
        sites = [site for site in entrances.sites if host in site.hosts]
        web_ports = {entrances.http_port} if sites else set()  # It redirects, if there is TLS.
        web_ports |= {entrances.https_port for site in sites if site.fingerprint}
        is_certain = not any(
            site.is_restricted or visitor.needs_proxy(site.domain) for site in sites
        )
        objections = (
            self._try_port(host, port, is_certain=is_certain)
            for port in sorted(web_ports, reverse=True)
        )
        closed = next(filter(None, objections), None)
        for site in sites:
            requirement = Requirement(Need.VISIT, site.group, host, site.domain)
            if closed is None and "*" in site.domain:
                results[requirement] = None  # It has no name to request.
            elif closed is None:
                response = request(self._routes[host], self._build_url(site))
                results[requirement] = rules.judge_host_response(site, host, response)
            elif site.domain not in fronted or self._is_in_dns(site, host):
                results[requirement] = closed
        for port in entrances.ports:
            if port.host == host:
                results |= self._visit_port(port)
        return results

    def _is_in_dns(self, site: PublicSite, host: str) -> bool:
        return not self._addresses[host].isdisjoint(visitor.resolve(site.domain))

    def _visit_port(self, port: PublicPort) -> Results:
        if self._entrances.has_front and not self._routes[port.host]:
            return {}
        requirement = Requirement(Need.VISIT, port.group, port.host, f"port {port.port}")
        objection = self._try_port(
            port.host, port.port, is_certain=not visitor.needs_proxy(self._routes[port.host])
        )
        return {requirement: objection and replace(objection, group=port.group)}

    def _try_port(self, host: str, port: int, *, is_certain: bool) -> Observation | None:
        if not (route := self._routes[host]):
            return rules.report_no_route(host)
        if error := visitor.try_connection(route, port):
            return rules.report_closed_port(host, port, error, is_certain=is_certain)
        return None


def request(address: str, url: str) -> Response:
    """Request a page. An error that may be passing gets a second attempt."""
    visit = visitor.visit(address, url, {}, TIMEOUT_S)
    if not visit.closed_port and (visit.error or visit.status >= 500):
        time.sleep(RETRY_DELAY_S)
        visit = visitor.visit(address, url, {}, TIMEOUT_S)
    return Response(status=visit.status, error=visit.error, fingerprint=visit.fingerprint)
