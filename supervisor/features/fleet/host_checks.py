"""Check that this host serves what the fleet's declaration asks for.

drift.py compares specs and configurations. These checks examine their effects instead: processes,
closed ports, the tunnel, certificates and the responses of the sites. Each problem is a *finding*:

- FAILED means that users are not served, or that a requested protection is not in force.
- BLOCKED means that a domain lacks its certificate.
- NOTICE is a lesser problem, for which `stead apply` only warns.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final

from msgspec import Struct

from hart.metafiles import port_number
from hart.runtime.allowed_hosts import suggest_separator
from steadlib.http.loopback import is_loopback, is_wildcard
from steadlib.linux.service_user import needs_root
from supervisor.api.host import Host
from supervisor.features.certificates.core.documents import list_requests
from supervisor.features.certificates.messages import CertificateRow
from supervisor.features.certificates.status import build_certificate_rows
from supervisor.features.certificates.validity import describe_certificate_problem, find_certificate
from supervisor.features.fleet.core.declaration import Declaration, DeclaredSite
from supervisor.features.fleet.core.outcome import Finding, Kind
from supervisor.features.symptoms.waits import redact_reason
from supervisor.gossip.discovery.names import normalize_ip
from supervisor.holder import sock_diag
from supervisor.model import reverse_proxy
from supervisor.model.groups.census import GroupMember
from supervisor.model.groups.web_table import choose_web_port
from supervisor.model.messages.service_status import ServiceRow
from supervisor.model.private_network import NETWORK_SERVICE
from supervisor.model.reverse_proxy import MAINTENANCE_KEY, WEB_SERVER
from supervisor.model.settings import format_listen_address
from supervisor.model.timeline.core.entry import EntryCode, EntryKind
from supervisor.model.verdict import is_serving, judge_main_process, label_state
from supervisor.service import site_probe
from supervisor.service.instance import Service
from supervisor.service.isolation.notices import list_isolation_gaps
from supervisor.service.status import build_service_row

PROBE_TIMEOUT_S: Final = 10.0
PROBES_AT_ONCE: Final = 4  # Each one blocks a thread.
APPLY_AGAIN: Final = "apply the file again"


class Site(Struct, frozen=True, kw_only=True):
    """One domain of a declared service. It may also come from the service's configuration."""

    service: str
    group: str
    domain: str
    path: str
    settings: DeclaredSite


class HostChecks:
    """One run of the checks.

    `assigned` names the services of this host's roles, and `applied_at` is the Unix time of the
    declaration's revision.
    """

    def __init__(
        self, host: Host, declaration: Declaration, assigned: list[str], applied_at: float
    ) -> None:
        self._applied_at = applied_at
        self._host, self._declaration, self._name = host, declaration, host.sys.hostname
        loaded = (host.services[name] for name in assigned if name in host.services)
        self._services = [service for service in loaded if service.spec.should_run]

    async def run(self) -> list[Finding]:
        findings = [*self._check_firewall(), *self._check_tunnel(), *self._list_kills()]
        for service in self._services:
            findings += self._check_service(service)
        findings += self._check_listeners(await asyncio.to_thread(read_listeners))
        return [*findings, *await self._check_sites()]

    def _report(self, kind: Kind, text: str, next_step: str, service: str = "") -> Finding:
        return Finding(kind, text, self._name, next_step, service=service)

    def _suggest_why(self, name: str) -> str:
        return f"stead --on {self._name} why {name}"

    # --- Services

    def _check_service(self, service: Service) -> Iterator[Finding]:
        name, row = service.name, _build_row(service)
        # The main process and each further one must serve, unless it is a job or has a schedule.
        parts = () if service.spec.is_job else (row, *map(row.for_process, row.processes or ()))
        for part in parts:
            if not part.schedule and not is_serving(part):
                subject = name if part is row else f"the process {part.service} of {name}"
                state = label_state(part.state, judge_main_process(part))
                text = f"{subject} is {state}: {redact_reason(service, str(part.summary))}"
                yield self._report(Kind.FAILED, text, self._suggest_why(name), name)
        # These are warnings about the service and its data, which do not keep it from serving.
        unenforced_limits = row.less if service.spec.limits else ()
        problems = [row.degraded, row.data, *unenforced_limits]
        if service.spec.isolate and (prepared := service.run.prepared) is not None:
            user = prepared.package.metadata.svc_user
            gaps = [] if needs_root(user) else list_isolation_gaps(prepared.account, user)
            problems += [f"is not fully isolated, because {gap.problem}" for gap in gaps]
        for problem in filter(None, problems):
            text = f"{name}: {redact_reason(service, problem)}"
            yield self._report(Kind.NOTICE, text, self._suggest_why(name), name)

    def _list_kills(self) -> Iterator[Finding]:
        """Yield the stops since the last apply that had to kill a process."""
        for entry in self._host.local_timeline.entries:
            is_kill = (entry.kind, entry.code) == (EntryKind.STOP, EntryCode.PROBLEM)
            if is_kill and entry.at >= self._applied_at:
                advice = "raise stop_timeout_s in its plan, or let it exit on the stop signal"
                service = entry.group.partition(".")[0]
                yield self._report(Kind.NOTICE, f"{entry.text}; {advice}", advice, service)

    def _check_listeners(self, listeners: Mapping[int, Sequence[str]]) -> Iterator[Finding]:
        """Yield the services that pass their own probes on an address that their clients lack."""
        for service in self._services:
            member, name = service.published.last_member, service.name
            if member is None or not member.serving:
                continue
            port = choose_web_port(member.exports)
            addresses = listeners.get(port, ())
            if not addresses or any(map(is_wildcard, addresses)):
                continue
            text = f"{name} listens only on {format_listen_address((addresses[0], port))}"
            advice = "let it listen on all addresses, such as 0.0.0.0"
            if member.web is not None and not any(map(is_loopback, addresses)):
                kind = Kind.FAILED if name in self._declaration.sites else Kind.NOTICE
                text += ", but the reverse proxy connects to 127.0.0.1"
                yield self._report(kind, text, advice, name)
            elif all(map(is_loopback, addresses)) and self._has_remote_clients(member):
                text += ", so no client or proxy on another host can fall back on it; " + advice
                yield self._report(Kind.NOTICE, text, advice, name)

    def _has_remote_clients(self, member: GroupMember) -> bool:
        if is_loopback(member.sys.ip):
            return False
        specs = (service.parse() for service in self._declaration.services.values())
        group = str(member.group)
        clients = [
            spec.service_group
            for spec in specs
            if any(bind.group == group for bind in spec.binds)
            or (spec.name == WEB_SERVER and member.web is not None)
        ]
        return any(
            other.sys.member_id != member.sys.member_id
            for client in clients
            for other in self._host.census.reachable_members(client)
        )

    # --- Protection

    def _check_firewall(self) -> Iterator[Finding]:
        host = self._host
        is_needed = any(service.spec.isolate for service in self._services)
        if is_needed and not host.can_switch_user:
            text = "isolate is not in force, because the supervisor does not run as root"
            yield self._report(Kind.FAILED, text, "run it as root, or set isolate = false")
        elif (is_needed or self._declaration.protection.isolate) and host.firewall.problem:
            notice = host.firewall.problem
            text = f"isolate is not in force and ports may be open, because {notice.problem}"
            yield self._report(Kind.FAILED, text, f"on {self._name}: {notice.fix}")

    def _check_tunnel(self) -> Iterator[Finding]:
        host, declaration = self._host, self._declaration
        hosts_with_roles = [item for item in declaration.hosts.values() if item.roles]
        is_alone = [item.member_id for item in hosts_with_roles] == [host.sys.member_id]
        if not declaration.protection.private_network or not self._services or is_alone:
            return
        tunnel, network = host.services.get(NETWORK_SERVICE), host.census.network
        groups = (str(service.spec.service_group) for service in self._services)
        if not all(network.get_address(group, host.sys.member_id) for group in groups):
            yield self._report(Kind.FAILED, "private-network is not in force", APPLY_AGAIN)
        elif tunnel is None or not is_serving(_build_row(tunnel)):
            text = "the tunnel of the private network is not running"
            yield self._report(Kind.FAILED, text, APPLY_AGAIN)
        elif problem := host.tunnel.problem:
            text, _, advice = problem.partition("; next: ")
            advice = advice or self._suggest_why(NETWORK_SERVICE)
            yield self._report(Kind.FAILED, f"the private network is broken: {text}", advice)

    # --- Sites

    async def _check_sites(self) -> list[Finding]:
        proxy = self._host.services.get(WEB_SERVER)
        if proxy is None or not is_serving(_build_row(proxy)):
            return []  # A declared proxy that does not serve has its own finding.
        group = str(proxy.spec.service_group)
        names = list(list_requests(self._host.records, group))
        rows = {row.name: row for row in build_certificate_rows(self._host, group, names)}
        limit = asyncio.Semaphore(PROBES_AT_ONCE)

        async def check(site: Site) -> list[Finding]:
            async with limit:
                return await self._check_site(site, proxy, rows)

        results = await asyncio.gather(*map(check, self._list_sites()))
        return [finding for findings in results for finding in findings]

    def _list_sites(self) -> Iterator[Site]:
        """Yield the domains that serving members have. Without any, a request would only wait."""
        for name, service in self._declaration.services.items():
            group = str(service.parse().service_group)
            members = self._host.census.serving_members(group)
            table = next((member.web for member in members if member.web is not None), None)
            if table is None:
                continue
            path = "/" if "/" in table.paths else table.paths[0]
            settings = self._declaration.sites.get(name, DeclaredSite())
            for domain in table.domains:
                yield Site(service=name, group=group, domain=domain, path=path, settings=settings)

    async def _check_site(
        self, site: Site, proxy: Service, rows: Mapping[str, CertificateRow]
    ) -> list[Finding]:
        """Check a domain's certificate, and then request its page. `rows` has the certificates."""
        certificate = find_certificate(rows, site.domain)
        row = certificate or rows.get(site.domain)  # Without a certificate, this is its request.
        findings = []
        is_declared = site.domain in site.settings.domains
        needs_certificate = is_declared and self._declaration.certificates != "none"
        if (needs_certificate or certificate is not None) and (
            problem := describe_certificate_problem(site.domain, row)
        ):
            kind = Kind.BLOCKED if certificate is None else Kind.NOTICE
            advice = row.next_step if row is not None else ""
            text = f"certificate for {site.domain}: {problem}"
            findings.append(self._report(kind, text, advice or APPLY_AGAIN, site.service))
        if "*" not in site.domain and (failure := await self._visit(site, proxy, certificate)):
            findings.append(failure)
        return findings

    async def _visit(
        self, site: Site, proxy: Service, certificate: CertificateRow | None
    ) -> Finding | None:
        """Request a site through this host's proxy, and return the first failure."""
        config: Mapping[str, Any] = proxy.run.cfg or {}
        port_key = "http-port" if certificate is None else "https-port"
        port = port_number(str(config.get(port_key))) or 0
        address = site.domain + site.path.rstrip("/")
        if certificate is not None and port and not await _is_served(site, certificate, port):
            text = f"{site.domain} is not served with its current certificate"
            return self._report(Kind.FAILED, text, self._suggest_why(WEB_SERVER), site.service)
        if config.get("sites", {}).get(site.service, {}).get(MAINTENANCE_KEY):
            return None  # The proxy shows the maintenance page on purpose.
        request = partial(site_probe.request_page, site.domain, PROBE_TIMEOUT_S, path=site.path)
        response = await asyncio.to_thread(request, is_secure=certificate is not None, port=port)
        if error := reverse_proxy.describe_routing_error(site.group, response):
            advice = f"stead logs {WEB_SERVER}"
            return self._report(Kind.FAILED, f"{address} {error}", advice, site.service)
        checks_page = site.path == "/" and site.settings.checks_home_page
        if checks_page and (error := reverse_proxy.describe_page_error(response)):
            advice = (
                f"stead logs {site.service}; or, if this response is intended, set "
                f"check-home-page = false in [service.{site.service}]"
            )
            service = self._host.services.get(site.service)
            if response.status == 400 and service is not None:
                how = f'in [config."{site.group}".env]'
                hint = suggest_separator(service.run.cfg or {}, site.settings.domains, how)
                advice = hint + advice
            return self._report(Kind.FAILED, f"{address} {error}", advice, site.service)
        return None


def read_listeners() -> dict[int, list[str]]:
    """Return the addresses of the listening TCP sockets by port, or nothing if that fails."""
    addresses: dict[int, list[str]] = {}
    with suppress(OSError):
        for listener in sock_diag.iter_sockets(socket.IPPROTO_TCP, sock_diag.LISTENING):
            addresses.setdefault(listener.port, []).append(normalize_ip(listener.address))
    return addresses


def _build_row(service: Service) -> ServiceRow:
    """Return a service's status. Its times are left on the monotonic clock."""
    return build_service_row(service, to_wall_time=float)


async def _is_served(site: Site, certificate: CertificateRow, port: int) -> bool:
    """Return whether the proxy presents a certificate. One that this host cannot read is not."""
    read = partial(site_probe.read_served_fingerprint, site.domain, PROBE_TIMEOUT_S, port)
    return await asyncio.to_thread(read) == certificate.fingerprint
