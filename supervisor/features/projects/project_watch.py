"""Run the periodic checks of this host's projects, and publish what other hosts need for theirs."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from steadlib.errors import SteadError
from steadlib.files import write_atomic
from supervisor.base import clock
from supervisor.features.doctor.capabilities.probes import find_firewall
from supervisor.features.projects import project_views
from supervisor.features.projects.archive_checks import check_archivers, load_archives
from supervisor.features.projects.core.verdict import PORT_TOPIC
from supervisor.features.projects.project_checks import StoredProject, check_projects, load_projects
from supervisor.features.projects.record import Record
from supervisor.features.symptoms.core.incidents import IncidentKind, Symptom
from supervisor.features.symptoms.symptom_watch import SymptomSource
from supervisor.gossip.membership.members import RingMember
from supervisor.gossip.messages import MemberHealth
from supervisor.model.groups.census import ServiceFailure
from supervisor.model.reverse_proxy import WEB_SERVER
from supervisor.service.host_interfaces import HostPort

if TYPE_CHECKING:
    from supervisor.service.host_interfaces import HostPort


CONNECT_TIMEOUT_S: Final = 4.0
REPORT_AFTER_S: Final = 30.0  # Two checks, and longer than the ring needs to notice a lost host.
FILE_NAME: Final = "open-ports"  # One line `MEMBER_ID ADDRESS PORT` for each port that was open.


class ProjectWatch(SymptomSource):
    name = "project monitoring"

    def __init__(self, host: HostPort) -> None:
        self._host = host
        self._port_watch = PortWatch(host)
        self._fact = b""

    def facts(self) -> dict[str, bytes]:
        return {project_views.FACT_NAME: self._fact} if self._fact else {}

    async def list_symptoms(self) -> list[Symptom]:
        host = self._host
        projects = await load_projects(host)
        archives = await load_archives(host, projects)
        symptoms = await self._port_watch.check(projects)
        symptoms += check_projects(host, projects)
        symptoms += check_archivers(host, projects, archives)
        fact = b""
        if projects:
            copies = project_views.list_own_copies(host, projects, archives)
            fact = project_views.encode_fact(projects, find_firewall(), copies)
        if fact != self._fact:
            self._fact = fact
            host.sync.publish()
            host.changed.notify_all()
        return symptoms


# --- Notice when the reverse proxy on another host of a project stops accepting connections
#
# A host cannot test its own firewall, so the hosts test each other. A port that has never been open
# to this host is no failure, because a firewall may admit only a load balancer.


async def accepts_connections(address: str, port: int) -> bool:
    try:
        async with asyncio.timeout(CONNECT_TIMEOUT_S):
            _, writer = await asyncio.open_connection(address, port)
    except OSError:
        return False
    writer.close()
    return True


class PortWatch:
    """The periodic test of the other hosts' web ports."""

    def __init__(self, host: HostPort) -> None:
        self._host, self._path = host, host.root.sup / FILE_NAME
        self._known_open: set[str] = set()
        with suppress(OSError, UnicodeError):
            self._known_open = set(self._path.read_text().splitlines())

    async def check(self, projects: Sequence[StoredProject]) -> list[Symptom]:
        known_before = set(self._known_open)
        results = await asyncio.gather(
            *(
                self._check_peer(service, peer, record.web_port)
                for service, record, _ in projects
                for peer in self._list_peers(service, record)
            )
        )
        if self._known_open != known_before:
            ids = {entry.member_id for _, record, _ in projects for entry in record.hosts.values()}
            self._known_open = {key for key in self._known_open if key.partition(" ")[0] in ids}
            text = "".join(f"{key}\n" for key in sorted(self._known_open))
            with suppress(OSError, SteadError):  # A full disk is an incident of its own.
                await asyncio.to_thread(write_atomic, self._path, text.encode())
        return [symptom for symptom in results if symptom is not None]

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

    async def _check_peer(self, service: str, peer: RingMember, port: int) -> Symptom | None:
        name, address = peer.announcement.name, peer.announcement.host
        key = f"{peer.id.hex()} {address} {port}"
        if await accepts_connections(address, port):
            self._known_open.add(key)
            return None
        if key not in self._known_open:
            return None
        reason = f"port {port} of {name} can no longer be reached from the other hosts"
        return Symptom(
            kind=IncidentKind.DEGRADED,
            group=f"{service}.default",
            host=name,
            topic=PORT_TOPIC,
            failure=ServiceFailure(reason=reason, since=round(clock.wall())),
            next_step=f"allow TCP port {port} in the firewalls of {name}",
            report_after_s=REPORT_AFTER_S,
        )
