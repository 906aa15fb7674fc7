"""Run the periodic checks of this host's projects, and publish what other hosts need for theirs."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from steadlib.linux.firewalls import find_firewall
from supervisor.api.symptom_source import SymptomSource
from supervisor.features.projects import project_views
from supervisor.features.projects.archive_checks import check_archivers, load_archives
from supervisor.features.projects.project_checks import StoredProject, check_projects, load_projects
from supervisor.fleet.core.project_record import Record
from supervisor.fleet.former_projects import list_backup_services, note_conversion
from supervisor.gossip.membership.members import RingMember
from supervisor.gossip.messages import MemberHealth
from supervisor.health.symptoms.port_watch import PortWatch, WebPort
from supervisor.model.reverse_proxy import WEB_SERVER
from supervisor.model.symptom import Symptom
from supervisor.service.host_interfaces import HostPort

if TYPE_CHECKING:
    from supervisor.service.host_interfaces import HostPort


class ProjectWatch(SymptomSource):
    name = "project monitoring"

    def __init__(self, host: HostPort) -> None:
        self._host = host
        self._port_watch = PortWatch(host.root.sup / "open-ports")
        self._fact = b""

    def facts(self) -> dict[str, bytes]:
        return {project_views.FACT_NAME: self._fact} if self._fact else {}

    async def list_symptoms(self) -> list[Symptom]:
        host = self._host
        stored = await load_projects(host)
        # A fleet checks a converted project. Until its backups end, the archivers need its fact.
        checked = [item for item in stored if not note_conversion(host, item[0])]
        projects = [
            item for item in stored if item in checked or list_backup_services(host, item[0])
        ]
        archives = await load_archives(host, projects)
        symptoms = await self._check_ports(checked)
        symptoms += check_projects(host, checked)
        symptoms += check_archivers(host, checked, archives)
        fact = b""
        if projects:
            copies = project_views.list_own_copies(host, projects, archives)
            fact = project_views.encode_fact(projects, find_firewall(), copies)
        if fact != self._fact:
            self._fact = fact
            host.sync.publish()
            host.changed.notify_all()
        return symptoms

    async def _check_ports(self, projects: Sequence[StoredProject]) -> list[Symptom]:
        ports = [
            WebPort(f"{service}.default", peer, record.web_port)
            for service, record, _ in projects
            for peer in self._list_peers(service, record)
        ]
        ids = {entry.member_id for _, record, _ in projects for entry in record.hosts.values()}
        return await self._port_watch.check(ports, ids)

    def _list_peers(self, service: str, record: Record) -> Iterator[RingMember]:
        """Yield the project's other hosts whose proxies are ready for its visitors."""
        host = self._host
        application = host.census.reachable_members(f"{service}.default")
        has_domains = any(member.web and member.web.domains for member in application)
        if not has_domains or not record.checks_from_outside:
            return
        peer_ids = {entry.member_id for entry in record.hosts.values() if not entry.departed}
        for proxy in host.census.serving_members(f"{WEB_SERVER}.default"):
            if proxy.sys.member_id in peer_ids - {host.sys.member_id}:
                peer = host.ring.members.get(bytes.fromhex(proxy.sys.member_id))
                if peer is not None and peer.health is MemberHealth.ALIVE:
                    yield peer
