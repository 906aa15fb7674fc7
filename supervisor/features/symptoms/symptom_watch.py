"""Periodically check services, certificates, projects and waits, and publish the symptoms.

A `Symptom` is a currently observed failure. The published record has the stored name `findings`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from steadlib.limits import HOST_WATCH_S
from supervisor.base import clock
from supervisor.base.part import HostPart
from supervisor.features.certificates.core import documents, schedule
from supervisor.features.certificates.restriction import is_served_elsewhere
from supervisor.features.certificates.status import (
    build_certificate_rows,
    get_request,
    groups_with_certificates,
)
from supervisor.features.projects import project_views
from supervisor.features.projects.archive_checks import check_archivers, load_archives
from supervisor.features.projects.port_watch import PortWatch
from supervisor.features.projects.project_checks import check_projects, load_projects
from supervisor.features.symptoms.core import findings
from supervisor.features.symptoms.core.incidents import IncidentKind, Symptom
from supervisor.features.symptoms.failed_joins import check_joins
from supervisor.features.symptoms.service_watch import ServiceWatch
from supervisor.features.symptoms.unapplied_changes import (
    check_conflicts,
    check_lock,
    check_unapplied_changes,
)
from supervisor.model.groups.census import ServiceFailure
from supervisor.model.storage.announced_services import read_announced_services
from supervisor.service.capabilities.probes import find_firewall

if TYPE_CHECKING:
    from supervisor.service.host_interfaces import HostPort

# The delay before reporting a problem that may be transient. It allows for several retries.
TRANSIENT_DELAY_S: Final = 900.0
SYNC_TIMEOUT_S: Final = 60.0  # The maximum wait for the ring's state before the first check.
TRANSIENT_PROBLEMS: Final = (schedule.ProblemKind.UNAVAILABLE, schedule.ProblemKind.HOST)


class SymptomWatch(HostPart):
    """The component that runs the checks and publishes their symptoms to the ring."""

    name = "certificate and project monitoring"

    def __init__(
        self, host: HostPort, other_checks: Sequence[Callable[[], Iterable[Symptom]]] = ()
    ) -> None:
        self._host, self._other_checks = host, other_checks
        self._symptoms: dict[str, Symptom] = {}
        self.service_watch = ServiceWatch(host)
        self._port_watch = PortWatch(host)
        self._projects_fact = b""
        self._lock = asyncio.Lock()

    def facts(self) -> dict[str, bytes]:
        """Return the records that this host publishes, by name."""
        facts = {project_views.FACT_NAME: self._projects_fact} if self._projects_fact else {}
        if self._symptoms:
            hostname = self._host.sys.hostname
            facts[findings.FACT_NAME] = findings.encode_symptoms(self._symptoms.values(), hostname)
        return facts

    async def run(self) -> None:
        await self._host.sync.wait_for_initial_sync(SYNC_TIMEOUT_S)
        while True:
            await self.check()
            await asyncio.sleep(HOST_WATCH_S)

    async def check(self) -> list[Symptom]:
        """Run all checks now, and publish and return their symptoms."""
        async with self._lock:
            await self._run_checks()
            return list(self._symptoms.values())

    async def _run_checks(self) -> None:
        host = self._host
        projects = await load_projects(host)
        archives = await load_archives(host, projects)
        symptoms = await self._port_watch.check(projects)
        symptoms += check_projects(host, projects)
        symptoms += check_archivers(host, projects, archives)
        symptoms += check_certificates(host)
        symptoms += check_unapplied_changes(host)
        symptoms += check_conflicts(host)
        symptoms += check_lock(host)
        # The services that the host's bootstrap loads matter only if a load has failed.
        if host.load_errors:
            bootstrap_services = await asyncio.to_thread(read_announced_services, host.root.sup)
            symptoms += check_joins(host, bootstrap_services)
        else:
            symptoms += check_joins(host, ())
        # A wait is not reported if the checks above already report its service.
        reported = {(symptom.group, symptom.topic) for symptom in symptoms if symptom.host}
        symptoms += [
            symptom
            for check in self._other_checks
            for symptom in check()
            if reported.isdisjoint({(symptom.group, ""), (symptom.group, symptom.topic)})
        ]
        symptoms += await self.service_watch.check()
        before = (self._symptoms, self._projects_fact)
        self._projects_fact = b""
        if projects:
            copies = project_views.list_own_copies(host, projects, archives)
            self._projects_fact = project_views.encode_fact(projects, find_firewall(), copies)
        self._symptoms = {symptom.key: self._keep_start_time(symptom) for symptom in symptoms}
        if before != (self._symptoms, self._projects_fact):
            host.sync.publish()
            host.changed.notify_all()

    def _keep_start_time(self, symptom: Symptom) -> Symptom:
        previous = self._symptoms.get(symptom.key)
        if previous is None:
            return symptom
        return replace(symptom, failure=replace(symptom.failure, since=previous.failure.since))


def check_certificates(host: HostPort) -> Iterator[Symptom]:
    """Yield a `Symptom` for each certificate in use that is missing or has a warning."""
    loaded_groups = {str(service.spec.service_group) for service in host.services.values()}
    for group in loaded_groups.intersection(groups_with_certificates(host)):
        for row in build_certificate_rows(
            host, group, list(documents.list_requests(host.records, group))
        ):
            is_valid = row.expires and not row.warning  # `expires` is set once it has been issued.
            if not row.in_use or is_valid or is_served_elsewhere(host, group, row.name):
                continue
            name = row.name
            problem = get_request(host, group, name).problem
            warning = row.warning or f"is missing: {row.state}"
            is_user_supplied = row.is_uploaded  # Stead cannot renew such a certificate.
            is_lasting = problem is not None and problem.kind not in TRANSIENT_PROBLEMS
            needs_operator = is_user_supplied or is_lasting
            if is_user_supplied:
                command = f"stead certificate add {group} '{name}' --chain FILE --key FILE"
            else:
                command = f"stead certificate list {group}"
            yield Symptom(
                kind=IncidentKind.CERTIFICATE,
                group=group,
                topic=name,
                failure=ServiceFailure(
                    reason=f"the certificate for {name} {warning}", since=round(clock.wall())
                ),
                next_step=row.next_step or command,
                report_after_s=0.0 if needs_operator else TRANSIENT_DELAY_S,
            )
