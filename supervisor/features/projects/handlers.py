"""Handle the requests with which `stead status` and the archivers check a project."""

from __future__ import annotations

from supervisor.api.commands.handlers import handler
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.control.client import ProgressCallback
from supervisor.features.projects.core import verdict
from supervisor.features.projects.messages import (
    ArchiverView,
    CheckProject,
    GetArchiverView,
    ProjectReport,
)
from supervisor.features.projects.project_checks import load_projects
from supervisor.features.projects.project_views import (
    build_archiver_view,
    build_view,
    view_projects,
)
from supervisor.fleet.core.project_record import Record
from supervisor.health.symptoms.ring_symptoms import list_symptoms, read_published_symptoms
from supervisor.health.symptoms.symptom_watch import SymptomWatch
from supervisor.model.backups.backup_state import BackupState


@handler()
async def check_project(host: Host, request: CheckProject, _: ProgressCallback) -> ProjectReport:
    return await build_project_report(host, request.service)


async def build_project_report(host: Host, service: str) -> ProjectReport:
    # What the other hosts have published may predate a fix, so the client asks each of them.
    symptoms = await host.parts[SymptomWatch].check()
    published_keys = {symptom.key for symptom in read_published_symptoms(host)}
    symptoms += [symptom for symptom in list_symptoms(host) if symptom.key not in published_keys]
    project = (await view_projects(host)).get(service)
    project = project or build_view(host, service, Record(), BackupState())
    checks = verdict.list_checks(symptoms, project, clock.wall())
    return ProjectReport(checks=checks, backup=project.backup, losses=list(project.losses))


@handler()
async def show_archiver_view(
    host: Host, request: GetArchiverView, _: ProgressCallback
) -> ArchiverView:
    records = {service: record for service, record, _ in await load_projects(host)}
    return build_archiver_view(host, request.service, records.get(request.service, Record()))
