"""The job that backs up a project. It runs on the host that stores the project's data."""

from __future__ import annotations

from functools import partial

from msgspec.structs import asdict

from hart.runtime.backing_services import BACKING_SERVICES
from stead.agent.group_settings import export_group
from stead.agent.project_records import load_record
from stead.agent.unconverted.archive_host import ProjectArchiveHost
from stead.agent.unconverted.data_set import open_data_set
from stead.agent.unconverted.packages import find_packages
from steadlib.errors import ConflictError
from supervisor.backups import databases
from supervisor.backups.backup_job import record_run, run_steps
from supervisor.backups.backup_manifest import APPLICATION, BackupSettings
from supervisor.backups.backup_subject import Subject
from supervisor.client.local_supervisor import send
from supervisor.model.lifecycle.job_outcome import JobOutcome
from supervisor.model.messages.service_status import GetStatus

OUTDATED_ADVICE = "correct the hosts in stead.toml (git pull), and run `stead up` to stop this host"


def run_job(service: str, *, test: bool, only_first: bool = False) -> None:
    """Back up a project. With `only_first`, skip a generation that already has a backup."""
    data = open_data_set(service)
    with data.lock():
        record = load_record(service)
        if only_first and not data.read_state().needs_first_backup(record.generation):
            return
        with record_run(data, is_first=only_first):
            if record.restoring:
                raise ConflictError(service, "has an unfinished restore", next="stead restore")
            subject = Subject(
                data=data,
                generation=record.generation,
                packages=find_packages(service),
                collect_settings=partial(collect_backup_settings, service),
                archive=ProjectArchiveHost(data),
                archives_log=record.archives_log,
                test_command=record.format_command(service, "backup --test"),
                outdated_advice=OUTDATED_ADVICE,
            )
            run_steps(subject, test=test, is_scheduled=not only_first and is_scheduled_run(service))


def is_scheduled_run(service: str) -> bool:
    """Return whether the schedule has started this run of the job, as opposed to a user."""
    rows = (row for row in send(GetStatus()) if row.service == f"{service}-backup")
    return any(
        run.due and run.outcome == JobOutcome.BEGUN for row in rows for run in row.runs or ()
    )


def collect_backup_settings(service: str) -> BackupSettings:
    """Collect the settings of the application and its database servers, and the deployed commit."""
    kinds = [kind for kind in BACKING_SERVICES if databases.is_loaded(f"{service}-{kind}")]
    row = next((row for row in send(GetStatus()) if row.service == service), None)
    record = load_record(service)
    packages = find_packages(service)
    releases = {name: str(package.ident) for name, package in packages.items()}
    deployment = record.find_deployment(releases.get(APPLICATION))
    return BackupSettings(
        **asdict(export_group(f"{service}.default")),
        groups={kind: export_group(f"{service}-{kind}.default") for kind in kinds},
        commit=deployment.commit if deployment else "",
        is_dirty=deployment is None or deployment.dirty,
        releases=releases,
        is_isolated=row.is_isolated if row else record.is_isolated,
    )
