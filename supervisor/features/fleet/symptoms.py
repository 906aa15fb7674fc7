"""Report the declared services that this host cannot load, as symptoms that open incidents.

No other check knows of a service that is not loaded. One counts if its installation has failed or
is blocked, or if the host cannot follow the declaration at all. The converger, which loads the
services of this host's roles, has both in its report.
"""

from __future__ import annotations

from steadlib.errors import InputError
from supervisor.api.host import Host
from supervisor.features.fleet.converger import Converger
from supervisor.features.fleet.core.document import read_document
from supervisor.features.fleet.core.state import Convergence
from supervisor.features.symptoms.core.incidents import Symptom
from supervisor.features.symptoms.symptom_watch import SymptomSource, build_join_symptom


class FleetSymptoms(SymptomSource):
    name = "fleet symptoms"

    def __init__(self, host: Host, converger: Converger) -> None:
        self._host, self._converger = host, converger

    async def list_symptoms(self) -> list[Symptom]:
        host, report = self._host, self._converger.report
        if not report.problem and report.services.keys() <= host.services.keys():
            return []
        try:
            declaration = read_document(host.records).content.declaration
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
