"""Report the declared services that this host cannot load, problems with data, and closed ports.

Each *symptom* opens an incident once it has lasted.

No other check knows of a service that is not loaded. One counts if its installation has failed or
is blocked, or if the host cannot follow the declaration at all. The converger, which loads the
services of this host's roles, has both in its report.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from hart.metafiles import port_number
from steadlib.errors import InputError
from supervisor.api.host import Host
from supervisor.api.symptom_source import SymptomSource
from supervisor.base import clock
from supervisor.fleet.converger import Converger
from supervisor.fleet.convergers import Convergers
from supervisor.fleet.core.document import read_document
from supervisor.fleet.core.proxy_sharing import list_proxy_roles
from supervisor.fleet.core.status_types import Convergence
from supervisor.fleet.data.keeper import DataKeeper
from supervisor.gossip.messages import MemberHealth
from supervisor.health.symptoms.core.incidents import HOST_PROBLEM_DELAY_S
from supervisor.health.symptoms.port_watch import PortWatch, WebPort
from supervisor.health.symptoms.symptom_watch import build_join_symptom
from supervisor.model.groups.census import ServiceFailure
from supervisor.model.reverse_proxy import PROXY_GROUP, WEB_SERVER
from supervisor.model.symptom import IncidentKind, Symptom

PEERS_MAX: Final = 2


class FleetSymptoms(SymptomSource):
    name = "fleet symptoms"

    def __init__(self, host: Host, convergers: Convergers) -> None:
        self._host, self._convergers = host, convergers
        self._port_watch = PortWatch(host.root.sup / "fleet-open-ports")

    async def list_symptoms(self) -> list[Symptom]:
        unloaded = [item for owner in self._convergers for item in self._list_unloaded(owner)]
        return [*unloaded, *self._list_data_problems(), *await self._check_ports()]

    async def _check_ports(self) -> list[Symptom]:
        """Test the web ports of the proxies that follow this host's own by ID."""
        host, own_id = self._host, self._host.sys.member_id
        proxy = host.services.get(WEB_SERVER)
        config = (proxy.run.cfg if proxy is not None else None) or {}
        declarations = host.parts[DataKeeper].list_declarations()
        users = [item for item in declarations if list_proxy_roles(item)]
        if not users or not all(item.checks_from_outside for item in users):
            return []
        ids = [member.sys.member_id for member in host.census.serving_members(PROXY_GROUP)]
        others = sorted(set(ids) - {own_id}, key=lambda member_id: (member_id < own_id, member_id))
        peers = (
            host.ring.members.get(bytes.fromhex(member_id)) for member_id in others[:PEERS_MAX]
        )
        # A closed HTTP port is no outage for sites with HTTPS.
        keys = sorted(
            {"http-port" if item.certificates == "none" else "https-port" for item in users}
        )
        ports = [
            WebPort(PROXY_GROUP, peer, port)
            for peer in peers
            if peer is not None and peer.health is MemberHealth.ALIVE
            for key in keys
            if (port := port_number(str(config.get(key))))
        ]
        return await self._port_watch.check(ports, ids)

    def _list_data_problems(self) -> Iterator[Symptom]:
        """Yield the services of this host that lack their data, or a recent backup."""
        host, keeper = self._host, self._host.parts[DataKeeper]
        declared = {name for item in keeper.list_declarations() for name in item.services}
        for name, service in host.services.items():
            group = service.spec.service_group
            obstacle = keeper.find_share_notice(name) or keeper.find_obstacle(service)
            if obstacle is not None and obstacle.needs_operator and service.spec.should_run:
                reason = f"{name} {obstacle.reason}"
                yield build_join_symptom(host.sys.hostname, group, reason, obstacle.next_step)
            status = keeper.build_status(name) if name in declared else None
            if (
                status is not None
                and status.problem
                and status.backup_host in ("", host.sys.member_id)
            ):
                yield Symptom(
                    kind=IncidentKind.BACKUP,
                    group=str(group),
                    failure=ServiceFailure(reason=status.problem, since=round(clock.wall())),
                    next_step=f"stead backup --service {name}",
                    report_after_s=HOST_PROBLEM_DELAY_S,
                )

    def _list_unloaded(self, converger: Converger) -> list[Symptom]:
        host, report = self._host, converger.report
        if not report.problem and report.services.keys() <= host.services.keys():
            return []
        try:
            declaration = read_document(host.records, converger.owner).content.declaration
        except InputError:
            return []
        roles = declaration.list_roles(host.sys.member_id, report.claimed_roles)
        symptoms = []
        for name in declaration.list_services(roles):
            reason, status = report.problem, report.services.get(name)
            if status is not None and (status.is_blocked or status.state is Convergence.FAILED):
                reason = status.reason
            if reason and name not in host.services:
                group, hint = declaration.services[name].parse().service_group, "stead fleet status"
                symptoms.append(build_join_symptom(host.sys.hostname, group, reason, hint))
        return symptoms
