"""Visit each site at its addresses in DNS and on each host, and each published port.

A host is visited at the address of its SSH login. Without a login, it is visited at its name in the
file or its address in the ring, and only for what DNS does not lead to. If DNS leads to the fleet
through a load balancer, a host's ports may be closed to this machine.

A *site* is a domain that the fleet serves. Its `fingerprint` is that of its TLS certificate, if it
has one. `has_front` says that a load balancer or a CDN is in front of the hosts.

Each visit results in an *objection*, or in None if it has succeeded. An objection that is not
`is_certain` may be due to this machine's network, and counts as unverified instead of failed.
Two objections are only risks: a closed HTTP port that would only redirect, and the missing DNS
record of a first deployment whose hosts all respond at the addresses of their logins.
"""

from __future__ import annotations

import time
from contextlib import closing, suppress
from ipaddress import ip_address
from typing import Final
from urllib.parse import urlsplit

from msgspec import Struct
from msgspec.structs import replace

from stead.apply.outside import response_rules
from stead.apply.outside.response_rules import Response
from stead.hosts import visitor
from stead.hosts.host import map_concurrently
from stead.hosts.login import Login
from stead.hosts.ssh import Ssh
from steadlib.errors import SteadError
from steadlib.http.loopback import is_loopback
from supervisor.base import clock
from supervisor.fleet.core.entrances import Entrances, PublicHost, PublicPort, PublicSite
from supervisor.health.core.judgement import Verdict, judge_visits
from supervisor.health.core.observations import Observation
from supervisor.health.core.requirements import Need, Requirement

TIMEOUT_S: Final = 10.0
RETRY_DELAY_S: Final = 0.5
ADDRESSES_MAX: Final = 8  # A CDN can have many more.

type Results = dict[Requirement, Observation | None]


class Route(Struct, frozen=True, kw_only=True):
    """How this machine reaches a host's own ports. `name` is empty if it has no direct way."""

    name: str
    addresses: frozenset[str] = frozenset()  # Those at which the host's sites are visited.
    is_private: bool = False  # Whether visitors may well use another address.


def visit_fleet(entrances: Entrances, *, has_logins: bool, may_lack_dns: bool = False) -> Verdict:
    """Make the visits. `has_logins` says that this machine reaches the hosts over SSH."""
    results = Visits(entrances, has_logins=has_logins).run()
    if may_lack_dns:
        results |= _excuse_missing_records(entrances, results)
    return _judge(results)


def _excuse_missing_records(entrances: Entrances, results: Results) -> Results:
    """Return a risk for each site that DNS lacks, if each of its hosts has passed its visit."""
    passed = {requirement for requirement, objection in results.items() if objection is None}
    excused: Results = {}
    for site in entrances.sites:
        by_dns = Requirement(Need.VISIT, site.group, topic=site.domain)
        is_served = all(replace(by_dns, host=host) in passed for host in site.hosts)
        if is_served and results.get(by_dns) and not visitor.resolve(site.domain):
            excused[by_dns] = response_rules.report_awaited_record(site)
    return excused


def visit_balancer(url: str) -> Verdict:
    """Connect to a load balancer. The hosts report whether it reaches their services."""
    parts, objection = urlsplit(url), None
    name = parts.hostname or ""
    if error := visitor.try_connection(name, parts.port or visitor.PORTS[parts.scheme]):
        is_certain = not visitor.needs_proxy(name)
        objection = response_rules.report_closed_balancer(url, error, is_certain=is_certain)
    return _judge({Requirement(Need.VISIT, topic=url): objection})


def _judge(results: Results) -> Verdict:
    now = clock.wall()
    # A success is reported as the time at which it was observed.
    return judge_visits({key: result or now for key, result in results.items()}, now)


def _rank(objection: Observation | None) -> tuple[bool, bool]:
    return _is_failure(objection), objection is not None


def _is_failure(objection: Observation | None) -> bool:
    return objection is not None and objection.need is not None


def find_route(entry: str) -> str:
    """Return the name at which this machine reaches the ports of an SSH host, or ""."""
    try:
        with closing(Ssh(Login.parse(entry))) as ssh:
            return ssh.find_direct_address()
    except SteadError:
        return ""


def find_listed_route(host: PublicHost) -> Route:
    """Return the route to a host without a login: its name in the file if DNS knows it."""
    name = host.entry if "." in host.entry else ""  # Any other is a member's name or ID.
    if "@" in host.entry:
        login = Login.parse(host.entry)
        # Another port may be forwarded to the host by a gateway.
        name = login.host.strip("[]") if login.port in ("", "22") else ""
    if name and visitor.resolve(name):
        return Route(name=name)
    return Route(name=host.address, is_private=_is_private(host.address))


def _is_private(address: str) -> bool:
    with suppress(ValueError):
        return not (is_loopback(address) or ip_address(address).is_global)
    return True


class Visits:
    def __init__(self, entrances: Entrances, *, has_logins: bool) -> None:
        self._entrances = entrances
        self._logins = {
            label for label, host in entrances.hosts.items() if has_logins and "@" in host.entry
        }
        visited = {label for label in entrances.hosts if self._list_sites(label)}
        labels = sorted(visited | {port.host for port in entrances.ports})
        self._routes = dict(zip(labels, map_concurrently(labels, self._find_route), strict=True))

    def _list_sites(self, host: str) -> list[PublicSite]:
        """Return the sites to visit at a host's own address."""
        sites = [site for site in self._entrances.sites if host in site.hosts]
        if host in self._logins:
            return sites
        return [site for site in sites if "*" in site.domain and not self._entrances.has_front]

    def _find_route(self, label: str) -> Route:
        host = self._entrances.hosts[label]
        if label not in self._logins:
            return find_listed_route(host)
        name = find_route(host.entry)
        return Route(name=name, addresses=frozenset(visitor.resolve(name) if name else ()))

    def run(self) -> Results:
        entrances, results = self._entrances, dict[Requirement, Observation | None]()
        if not self._logins and all(is_loopback(host.address) for host in entrances.hosts.values()):
            return results  # The fleet runs on this machine alone.
        for site_results in map_concurrently(entrances.sites, self._visit_by_dns):
            results |= site_results
        fronted = {item.topic for item, objection in results.items() if not _is_failure(objection)}
        for host_results in map_concurrently(
            self._routes, lambda host: self._visit_host(host, fronted)
        ):
            results |= host_results
        return results

    # --- At the addresses in DNS

    def _visit_by_dns(self, site: PublicSite) -> Results:
        """Visit the addresses that no visit to a host covers. There may be none."""
        requirement = Requirement(Need.VISIT, site.group, topic=site.domain)
        # DNS may lead to a host whose failure has been reported, which would be no news.
        if "*" in site.domain or not site.is_complete:
            return {}
        is_reserved = visitor.is_reserved(site.domain)
        # A developer's own resolver can know a name below `test`, which public DNS never does.
        if is_reserved and not (self._logins and site.domain.endswith(".test")):
            return {}
        addresses = visitor.resolve(site.domain)
        if not addresses:
            is_certain = not visitor.needs_proxy(site.domain)
            objection = response_rules.report_unresolved(site, is_certain=is_certain)
            return {} if is_reserved else {requirement: objection}
        routes = (self._routes[host] for host in site.hosts if host in self._routes)
        covered = {address for route in routes for address in route.addresses}
        # A machine without IPv6 cannot test such an address, unless there is no other one.
        usable = set(filter(visitor.has_route, addresses)) or addresses
        others = sorted(usable - covered)[:ADDRESSES_MAX]
        objections = map_concurrently(others, lambda address: self._visit_address(site, address))
        return {requirement: max(objections, key=_rank)} if others else {}

    def _visit_address(self, site: PublicSite, address: str) -> Observation | None:
        entrances = self._entrances
        urls = [self._build_url(site)]
        if entrances.has_front:  # It has the usual ports, and may add TLS.
            urls = [f"{scheme}://{site.domain}{site.path}" for scheme in ("https", "http")]
        for url in urls:
            response = request(address, url)
            if not response.error:
                break
        hosts = (entrances.hosts[label] for label in site.hosts)
        is_own = any(address in (host.address, *host.other_addresses) for host in hosts)
        is_certain = not (site.is_restricted or visitor.needs_proxy(site.domain))
        objection = response_rules.judge_dns_response(
            site,
            address,
            response,
            is_own=is_own,
            has_front=entrances.has_front,
            is_certain=is_certain,
        )
        if objection is None and site.fingerprint and not entrances.has_front:
            return self._try_redirect(address, address)
        return objection

    def _try_redirect(self, host: str, address: str) -> Observation | None:
        port = self._entrances.http_port
        error = visitor.try_connection(address, port)
        return response_rules.report_closed_redirect(host, port, error) if error else None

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
        sites = self._list_sites(host)
        web_ports = {
            entrances.https_port if site.fingerprint else entrances.http_port for site in sites
        }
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
                response = request(self._routes[host].name, self._build_url(site))
                results[requirement] = response_rules.judge_host_response(site, host, response)
            elif site.domain not in fronted or self._is_in_dns(site, host):
                results[requirement] = closed
        needs_redirect = closed is None and web_ports == {entrances.https_port}
        if needs_redirect and (risk := self._try_redirect(host, self._routes[host].name)):
            results[Requirement(Need.VISIT, host=host, topic="redirect")] = risk
        for port in entrances.ports:
            if port.host == host:
                results |= self._visit_port(port)
        return results

    def _is_in_dns(self, site: PublicSite, host: str) -> bool:
        return not self._routes[host].addresses.isdisjoint(visitor.resolve(site.domain))

    def _visit_port(self, port: PublicPort) -> Results:
        requirement = Requirement(Need.VISIT, port.group, port.host, f"port {port.port}")
        is_certain = not visitor.needs_proxy(self._routes[port.host].name)
        objection = self._try_port(port.host, port.port, is_certain=is_certain)
        return {requirement: objection and replace(objection, group=port.group)}

    def _try_port(self, host: str, port: int, *, is_certain: bool) -> Observation | None:
        route = self._routes[host]
        if not route.name:
            return response_rules.report_no_route(host)
        if error := visitor.try_connection(route.name, port):
            error += f" at the private address {route.name}" if route.is_private else ""
            is_certain = is_certain and not route.is_private
            return response_rules.report_closed_port(host, port, error, is_certain=is_certain)
        return None


def request(address: str, url: str) -> Response:
    """Request a page. An error that may be passing gets a second attempt."""
    visit = visitor.visit(address, url, {}, TIMEOUT_S)
    if not visit.closed_port and (visit.error or visit.status >= 500):
        time.sleep(RETRY_DELAY_S)
        visit = visitor.visit(address, url, {}, TIMEOUT_S)
    return Response(status=visit.status, error=visit.error, fingerprint=visit.fingerprint)
