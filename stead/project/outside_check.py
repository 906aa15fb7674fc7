"""Visit a project's site from this machine: at each host, and wherever its DNS records lead."""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from msgspec.structs import replace

from stead.hosts import visitor
from stead.hosts.host import map_concurrently
from stead.hosts.visitor import Visit, is_reserved, needs_proxy, resolve
from stead.project import site_rules
from stead.project.endpoints import Endpoint
from stead.project.hosts import Host, Hosts
from steadlib.errors import SteadError
from supervisor.features.doctor.capabilities.messages import GetCapabilities
from supervisor.features.projects.checks import Check, CheckKind, build_closed_port_check
from supervisor.model.spec.publication import PUBLIC_SOURCES
from supervisor.model.verdict import Level

RETRY_DELAY_S: Final = 0.5


class OutsideCheck:
    """One round of visits to a project's endpoints."""

    def __init__(
        self, hosts: Hosts, endpoints: Sequence[Endpoint], *, judges_page: bool, timeout_s: float
    ) -> None:
        domains = {item.name: item.has_tls for item in endpoints if not item.port}
        self._ports = {item.name: item for item in endpoints if item.port}
        self._hosts, self._project, self._domains = hosts, hosts.project, domains
        self._judges_page, self._timeout_s = judges_page, timeout_s
        self._names = [name for name in domains if "*" not in name]

    def run(self) -> list[Check]:
        if not (self._names or self._ports) or not self._project.checks_from_outside:
            return []
        hosts = self._hosts.configured
        routes = dict(map_concurrently(hosts, lambda host: (host, host.ssh.find_direct_address())))
        known = {ip for address in routes.values() if address for ip in resolve(address)}
        fronts = [
            name
            for name in self._names
            if not is_reserved(name) and known.isdisjoint(resolve(name))
        ]
        front_checks = map_concurrently(fronts, self._check_front)
        has_front = any(check.result is Level.PASSED for check in front_checks)
        results = map_concurrently(
            hosts, lambda host: self._check_host(host, routes[host], has_front=has_front)
        )
        return [*front_checks, *(check for checks in results for check in checks)]

    def _check_front(self, domain: str) -> Check:
        """Visit a domain that leads elsewhere: to a load balancer, or still to an older site."""
        outcome = self._visit(domain, domain)
        check = self._judge(domain, outcome, "at its address in DNS")
        if check.result is Level.PASSED:
            return check
        advice = f"check that {domain} leads to the hosts, and that their web ports are open"
        return replace(check, result=Level.UNVERIFIED, advice=advice, command="")

    def _check_host(self, host: Host, address: str, *, has_front: bool) -> list[Check]:
        login = self._hosts.get_recorded_login(host)
        no_route = Check(
            kind=CheckKind.PORT,
            result=Level.UNVERIFIED,
            host=login,
            saw=f"this machine has no direct route to {host.label}, so its ports were not tested",
            advice="open the site from a visitor's network",
        )
        if not address:
            return [] if has_front else [no_route]
        if self._ports:
            return [self._check_port(host, address, self._ports[host.ssh.login.host])]
        checks = []
        for domain in self._names:
            outcome = self._visit(address, domain)
            if outcome.closed_port:
                check = self._report_closed(host, outcome.closed_port, outcome.error)
                if has_front or self._project.allowed_networks or needs_proxy(domain):
                    return [replace(no_route, saw=check.saw)]  # It may be open to visitors.
                return [check]
            checks.append(replace(self._judge(domain, outcome, f"on {host.label}"), host=login))
        plain_port = visitor.PORTS["http"]
        if all(self._domains.values()) and visitor.try_connection(address, plain_port):
            check = self._report_closed(host, plain_port, "redirects and certificates need it")
            checks.append(replace(check, result=Level.AT_RISK))
        return checks

    def _check_port(self, host: Host, address: str, endpoint: Endpoint) -> Check:
        """Visit the application's own port, which need not be public, nor speak HTTP."""
        outcome = visitor.visit(address, f"http://{endpoint}/", {}, visitor.CONNECT_TIMEOUT_S)
        if outcome.closed_port:
            check = self._report_closed(host, endpoint.port, outcome.error)
            is_public = not PUBLIC_SOURCES.isdisjoint(self._project.published_networks)
            is_failure = is_public and not needs_proxy(endpoint.name)
            return check if is_failure else replace(check, result=Level.UNVERIFIED)
        check = self._judge(str(endpoint), outcome, f"on {host.label}")
        # A server returns 400 if it expects TLS, or the name of a load balancer.
        if outcome.error or outcome.status == 400:
            saw = f"{endpoint} accepts connections"
            check = replace(check, result=Level.PASSED, saw=saw, command="")
        return replace(check, host=self._hosts.get_recorded_login(host))

    def _visit(self, address: str, domain: str) -> Visit:
        url = f"{'https' if self._domains[domain] else 'http'}://{domain}/"
        scope = self._domains if self._judges_page else {}
        outcome = visitor.visit(address, url, scope, self._timeout_s)
        if self._judge(domain, outcome, "").result is Level.FAILED:
            time.sleep(RETRY_DELAY_S)
            return visitor.visit(address, url, scope, self._timeout_s)
        return outcome

    def _judge(self, domain: str, outcome: Visit, place: str) -> Check:
        check = site_rules.judge_visit(self._project, outcome, place, judges_page=self._judges_page)
        return replace(check, subject=domain)

    def _report_closed(self, host: Host, port: int, detail: str) -> Check:
        firewall = None
        with suppress(SteadError):  # The advice is useful without the firewall's name.
            firewall = host.send(GetCapabilities()).firewall
        saw = f"port {port} of {host.label} cannot be reached from this machine ({detail})"
        login = self._hosts.get_recorded_login(host)
        return build_closed_port_check(login, port, firewall.name if firewall else "", saw)
