"""Run the periodic checks of this host's projects, and publish what other hosts need for theirs."""

from supervisor.features.projects import project_views
from supervisor.features.projects.archive_checks import check_archivers, load_archives
from supervisor.features.projects.port_watch import PortWatch
from supervisor.features.projects.project_checks import check_projects, load_projects
from supervisor.features.symptoms.core.incidents import Symptom
from supervisor.features.symptoms.symptom_watch import SymptomSource
from supervisor.service.capabilities.probes import find_firewall
from supervisor.service.host_interfaces import HostPort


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
