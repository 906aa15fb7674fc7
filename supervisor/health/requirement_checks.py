"""Test the requirements that only this host can test, and report the results.

drift.py compares specs and configurations. These checks examine their effects instead. A check
yields a *finding* for each problem, and passes if it yields none, or only notices:

    FAILED        Users are not served, or a requested protection is not in force.
    BLOCKED       A domain lacks its certificate.
    PENDING       Something is starting or stopping.
    UNREACHABLE   The test cannot be made now.
    NOTICE        This is about the past, and contradicts no requirement.

A *requirement* is one thing that the fleet file demands, such as "shop can connect to postgresql",
and its `need` is its kind. Disks, memory and the clock are watched in symptoms/ instead.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property
from typing import Final

from msgspec.structs import replace

from steadlib.linux.firewalls import find_firewall
from supervisor.api.host import Host
from supervisor.base.text import shorten_line
from supervisor.fleet.core.apply_outcome import Finding, Kind
from supervisor.fleet.core.document import Document
from supervisor.fleet.core.owners import FLEET_FILE, name_application
from supervisor.fleet.core.service_statuses import REASON_MAX
from supervisor.fleet.fleet_view import FleetView
from supervisor.health import isolation_checks, network_risks, port_checks, process_checks
from supervisor.health.bind_checks import BindChecks
from supervisor.health.core.evidence import CheckReport
from supervisor.health.core.requirements import (
    HOST_NEEDS,
    Need,
    Requirement,
    derive_for_host,
    list_domains,
)
from supervisor.health.database_checks import DatabaseChecks
from supervisor.health.evidence_gathering import list_change_times
from supervisor.health.rollout_alarm_checks import check_guards
from supervisor.health.site_checks import SiteChecks
from supervisor.health.success_cache import Successes
from supervisor.model.reverse_proxy import WEB_SERVER
from supervisor.model.timeline.core.entry import EntryCode, EntryKind
from supervisor.service.instance import Service

FINDINGS_MAX: Final = 12  # The most important ones must fit into one ring record.


class HostChecks:
    """One run of the checks on a host with these roles."""

    def __init__(
        self,
        host: Host,
        document: Document,
        roles: Sequence[str],
        successes: Successes,
        databases: DatabaseChecks,
    ) -> None:
        self._host, self._document, self._roles = host, document, roles
        self._declaration = document.content.declaration
        self._successes, self._databases = successes, databases
        self._listeners = port_checks.Listeners()
        successes.begin_run()
        self._sites = SiteChecks(host, self._declaration, successes)
        self._binds = BindChecks(host, successes)

    @cached_property
    def _change_times(self) -> dict[str, float]:
        return list_change_times(FleetView(self._host, self._document))

    async def run(self) -> CheckReport:
        host = self._host
        self._listeners = await asyncio.to_thread(port_checks.read_listeners)
        requirements = self._list_requirements()
        results = await asyncio.gather(*map(self._check, requirements))
        findings, passed = [*self._list_kills(), *self._list_network_risks()], []
        for requirement, result in zip(requirements, results, strict=True):
            service = requirement.group.partition(".")[0]
            findings += [
                replace(item, need=requirement.need, service=service, topic=requirement.topic)
                for item in result or ()
            ]
            if result is not None and all(item.kind is Kind.NOTICE for item in result):
                passed.append(requirement.digest)
        return CheckReport(
            findings=tuple(
                replace(finding, text=shorten_line(finding.text, REASON_MAX))
                for finding in sorted(findings)[:FINDINGS_MAX]
            ),
            passed=tuple(passed),
            revision_id=self._document.content.id,
            idle_ports=port_checks.list_idle_ports(host.services.values(), self._listeners),
            addresses=self._listeners.addresses,
            idle_servers=await self._databases.list_idle_servers(self._declaration),
            firewall=find_firewall(),
        )

    def _list_requirements(self) -> list[Requirement]:
        if not self._roles:
            return []
        domains = list_domains(self._declaration, self._host.census)
        has_proxy = WEB_SERVER in self._host.services
        requirements = derive_for_host(self._declaration, self._roles, domains, has_proxy=has_proxy)
        return [item for item in requirements if item.need in HOST_NEEDS]

    async def _check(self, requirement: Requirement) -> list[Finding] | None:
        """Return a requirement's findings, or None if its service is not ready for the test."""
        host, need = self._host, requirement.need
        if need is Need.FIREWALL:
            return list(isolation_checks.check_firewall(host, self._list_services()))
        if need is Need.TUNNEL:
            return self._check_tunnel()
        if need is Need.SITE:
            return await self._sites.check(requirement.group, requirement.topic)
        service = host.services.get(requirement.group.partition(".")[0])
        if service is None or not service.spec.should_run:
            return None
        if need is Need.BIND:  # A client that fails may do so for this very reason.
            findings = await self._binds.check(service, requirement.topic, self._listeners)
            return findings or await self._databases.check_client(service, requirement.topic)
        if not process_checks.is_up(service):
            return None
        if need is Need.GUARDS:
            return await check_guards(host, service, self._successes)
        if need is Need.PROCESSES:
            await service.data_notices.search_image()
        return list(self._check_running(need, service))

    def _check_tunnel(self) -> list[Finding] | None:
        services = self._list_services()
        for service in services:
            declared = self._declaration.services[service.name].parse()
            if service.spec.private_network != declared.private_network:
                return None  # Its rollout has yet to succeed, which the settings' check reports.
        return list(isolation_checks.check_tunnel(self._host, self._declaration, services))

    def _check_running(self, need: Need, service: Service) -> Iterable[Finding]:
        if need is Need.PROCESSES:
            return process_checks.check_processes(service, self._change_times.get(service.name, 0))
        if need is Need.PORTS:
            return port_checks.check_addresses(service, self._listeners)
        assert need is Need.CONFINEMENT, need
        return isolation_checks.check_confinement(service)

    def _list_services(self) -> list[Service]:
        names = self._declaration.list_services(self._roles)
        loaded = (self._host.services[name] for name in names if name in self._host.services)
        return [service for service in loaded if service.spec.should_run]

    def _list_network_risks(self) -> Iterator[Finding]:
        host, declaration = self._host, self._declaration
        if declaration.owner == FLEET_FILE or not self._roles:
            return
        labels = {item.member_id: key.rpartition("@")[2] for key, item in declaration.hosts.items()}
        detours = host.tunnel.list_detours() if declaration.protection.private_network else []
        yield from network_risks.describe_detours(detours, labels, host.census.network.port)
        for service in self._list_services():
            yield from network_risks.describe_rejections(
                service.spec,
                host.firewall.list_rejections(service.name),
                is_application=service.name == name_application(declaration.owner),
            )

    def _list_kills(self) -> Iterator[Finding]:
        """Yield the stops since the last apply that had to kill a process."""
        applied_at = max((revision.at for revision in self._document.history), default=0.0)
        for entry in self._host.local_timeline.entries:
            is_kill = (entry.kind, entry.code) == (EntryKind.STOP, EntryCode.PROBLEM)
            if is_kill and entry.at >= applied_at:
                advice = "raise stop_timeout_s in its plan, or let it exit on the stop signal"
                yield Finding(
                    Kind.NOTICE, entry.text, "", advice, service=entry.group.partition(".")[0]
                )
