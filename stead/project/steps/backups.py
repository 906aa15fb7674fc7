"""Set up a project's backup job, its key and its access to the backup location.

The job runs on the data host, which is the one host that stores the project's data. The project
record is the project's state as stored on the hosts. Messages and stored state call the backup
location `place`, and the schedule `backup_at`.
"""

from __future__ import annotations

from contextlib import ExitStack, closing, suppress
from typing import Final

from stead.hosts import local_backup_keys, running_jobs
from stead.hosts.backup_access import BUCKET_ADVICE, SftpServer, read_bucket_credentials
from stead.hosts.backup_schedule import BACKUPS_DISABLED, HOURLY_CRON
from stead.hosts.host import map_concurrently
from stead.hosts.operations import RunJob
from stead.project.agent_protocol.operations import (
    BackupKey,
    ConfigureBackups,
    GetBackupStatus,
    SetBackupCredentials,
    SetBackupLogin,
)
from stead.project.hosts import Host, Hosts
from stead.project.steps import archivers
from stead.project_location import PROJECT_FILE
from steadlib.cli.console import say, warn
from steadlib.errors import DeniedError, SteadError, UsageError
from steadlib.schedules.schedule import CRON_SHORTCUTS, Schedule
from supervisor.base import clock
from supervisor.model.backups.backup_location import DEFAULT_LOCATION, BackupPlace
from supervisor.model.backups.backup_state import BackupState
from supervisor.model.backups.keys import generate_key
from supervisor.model.messages.service import (
    LoadOptions,
    LoadService,
    StartService,
    StopService,
    UnloadService,
)
from supervisor.model.spec.spec import JobMode
from supervisor.model.storage.project_paths import BACKUP_PACKAGE

JOB_TIMEOUT_S: Final = 12 * 3600


def get_job_name(service: str) -> str:
    return f"{service}-backup"


def require_kept_key(hosts: Hosts) -> None:
    """Refuse a new backup location if only the hosts would keep the key that opens it."""
    project = hosts.project
    has_location = bool(project.backup_location) and project.backup_schedule != BACKUPS_DISABLED
    if not has_location or local_backup_keys.can_keep_key():
        return
    if read_backup_state(hosts)[0].place == project.backup_location:
        return
    host_key = hosts.data_host.call(BackupKey(project.service))
    supplied_keys = local_backup_keys.read_supplied_keys()
    if not host_key and not supplied_keys:
        raise local_backup_keys.build_unkept_key_error(project.service)
    if host_key and host_key not in (
        *supplied_keys,
        *local_backup_keys.read_local_keys(project.service),
    ):
        raise UsageError(
            f"the backup key of {project.service}",
            "may exist only on the hosts, so the backups could not be read after their loss",
            next="run this command in a terminal on your own machine, which saves the key; or set "
            f"{local_backup_keys.KEY_VARIABLE} to that key",
        )


def distribute_backup_key(hosts: Hosts, restored_key: str = "") -> None:
    """Store the backup key on every host and on this machine, so that it outlives the hosts."""
    service = hosts.project.service
    stored_keys = map_concurrently(hosts.connected, lambda host: host.call(BackupKey(service)))
    keys_by_host = dict(
        zip(hosts.connected, stored_keys, strict=True)
    )  # A host without a key has "".
    state, _ = read_backup_state(hosts)
    has_backups = bool(state.place)
    offered_keys = [*filter(None, [restored_key]), *local_backup_keys.read_supplied_keys()]
    if restored_key and not has_backups:
        key = restored_key  # The hosts' key has never been used, so the restored key replaces it.
    else:
        # Prefer the data host's key, because it encrypts the existing backups. Generate a key only
        # if there is none anywhere.
        keys_by_preference = (keys_by_host[hosts.data_host], *stored_keys, *offered_keys)
        key = next(filter(None, keys_by_preference), "") or generate_key()
    local_backup_keys.save_local_key(service, key)
    is_generated = not any(keys_by_host.values()) and not offered_keys
    if is_generated:
        path = local_backup_keys.get_backup_keys_path(service)
        say(f"saved the backup encryption key to {path}; keep a copy in a safe place")
    map_concurrently(
        [host for host in hosts.configured if keys_by_host[host] != key],
        lambda host: host.call(BackupKey(service=service, key=key)),
    )


def read_backup_state(hosts: Hosts, host: Host | None = None) -> tuple[BackupState, float]:
    """Return the backup state and the current time of a host, by default the data host."""
    status = (host or hosts.data_host).call(GetBackupStatus(hosts.project.service))
    return BackupState.from_wire(
        {**status.state, **status.extra, "notes": status.notes}
    ), status.now


def grant_access(hosts: Hosts, location: BackupPlace) -> None:
    """Give the data host access to a backup location."""
    host, service = hosts.data_host, hosts.project.service
    if location.kind == "bucket" and read_bucket_credentials():
        host.call(SetBackupCredentials(service=service, credentials=read_bucket_credentials()))
    if location.kind == "host":
        authorize_on_sftp_server(hosts, location)


def authorize_on_sftp_server(hosts: Hosts, location: BackupPlace) -> None:
    """Use the user's own SSH login to let the data host store backups on an SFTP server."""
    with closing(SftpServer(location)) as server:
        request = SetBackupLogin(
            service=hosts.project.service, config=server.config, host_keys=server.read_host_keys()
        )
        server.authorize(hosts.data_host.call(request))


def choose_schedule(setting: str, current: str, now_s: float) -> str:
    """Return the value of `backup-at`, or else an hourly schedule.

    A project keeps the minute of its first deployment, which spreads the load of several projects.
    """
    if setting:
        return setting
    return current if HOURLY_CRON.fullmatch(current) else f"{int(now_s // 60 - 1) % 60} * * * *"


def schedule_backups(hosts: Hosts) -> None:
    """Load the backup job on the data host only, and set up the archivers."""
    project, host = hosts.project, hosts.data_host
    location = project.backup_location or DEFAULT_LOCATION
    job = get_job_name(project.service)
    cron = choose_schedule(project.backup_schedule, hosts.project_record.backup_at, clock.wall())
    hosts_to_unload = [
        other
        for other in hosts.configured
        if job in other.services and (other is not host or cron == BACKUPS_DISABLED)
    ]
    map_concurrently(hosts_to_unload, lambda other: unload_job(other, job, hosts.job_wait_s))
    if cron == BACKUPS_DISABLED:
        # Clear the schedule, or the hosts would report the job as missing.
        if hosts.project_record.backup_at:
            hosts.update_record(backup_at="")
        archivers.turn_off(hosts)
        return
    # Record the schedule first, so that the host reports the missing job if the setup fails.
    if job not in host.services:
        hosts.update_record(backup_at=cron)
    distribute_backup_key(hosts)
    state, _ = read_backup_state(hosts)
    is_new_location = state.place != location
    has_bucket_credentials = bool(read_bucket_credentials())
    # A missing repository elsewhere may only be unmounted, so it is not created again.
    has_had_damage = bool(state.problem or hosts.project_record.unfinished_restore)
    may_be_deleted = has_had_damage and location == DEFAULT_LOCATION
    if may_be_deleted and not is_new_location:
        with suppress(SteadError):  # The backup job reports a repository that cannot be opened.
            host.call(ConfigureBackups(service=project.service, place=location))
    if is_new_location or has_bucket_credentials:
        grant_access(hosts, BackupPlace.parse(location))
        configure_location(hosts, location)
    ensure_job_scheduled(hosts, job, cron)
    archivers.set_up(hosts, BackupPlace.parse(location))
    if is_new_location:
        announce_location(hosts, location, cron)
    state, now_s = read_backup_state(hosts)
    if warning := get_backup_warning(hosts, state, now_s):
        warn(f"{warning}; next: {project.format_command('backup')}")


def run_backup(hosts: Hosts, host: Host) -> None:
    """Make a backup on a host that has the job, even if `stead down` has stopped that."""
    job = get_job_name(hosts.project.service)
    if job not in host.services:
        return
    with ExitStack() as cleanup:
        if host.services[job].desired == "down":
            host.send(StartService(name=job, wait_s=0))
            cleanup.callback(host.send, StopService(name=job))
        host.call(RunJob(job, []))


def repeat_backup(hosts: Hosts) -> None:
    """Make another backup if the last one has failed, or if the archiver may have begun one."""
    host, job = hosts.data_host, get_job_name(hosts.project.service)
    if job not in host.services:
        return
    if hosts.project_record.archives_log or read_backup_state(hosts)[0].problem:
        host.say("making a backup that includes the new volumes")
        with suppress(SteadError):  # `schedule_backups` warns about a failure.
            host.call(RunJob(job, []))  # This first waits for a run in progress.


def ensure_job_scheduled(hosts: Hosts, job: str, cron: str) -> None:
    """Load and start the backup job on the data host, unless it already runs on this schedule."""
    host = hosts.data_host
    if (
        job in host.services
        and hosts.project_record.backup_at == cron
        and host.services[job].desired != "down"
    ):
        return
    # A former data host that still has the job must not be chosen to run it instead.
    jobs = JobMode.EACH_HOST
    options = LoadOptions(name=job, cron=cron, run_timeout_s=JOB_TIMEOUT_S, jobs=jobs)
    host.send(LoadService(ident=BACKUP_PACKAGE, options=options, force=True))
    host.send(StartService(name=job, wait_s=0))
    hosts.update_record(backup_at=cron)


def announce_location(hosts: Hosts, location: str, cron: str) -> None:
    frequency = "hourly " if HOURLY_CRON.fullmatch(cron) else ""
    message = f"{frequency}backups of {hosts.data_host.label} are stored in {location}"
    if not hosts.project.backup_location and not hosts.project_record.copy_host:
        message += (
            f"; they will be lost if that host is lost, so set backup-to in {PROJECT_FILE} to "
            "store them elsewhere"
        )
    say(message)


def get_backup_warning(hosts: Hosts, state: BackupState, now_s: float) -> str:
    """Return any warning about the backups, based on the schedule that the host is using."""
    cron = hosts.project_record.backup_at or "@daily"
    return state.get_warning(Schedule(cron=CRON_SHORTCUTS.get(cron.strip(), cron)), now_s)


def unload_job(host: Host, job: str, wait_s: float) -> None:
    running_jobs.finish(running_jobs.Scope({host: [job]}, wait_s))
    host.send(UnloadService(name=job))


def configure_location(hosts: Hosts, location: str) -> None:
    project = hosts.project
    try:
        hosts.data_host.call(ConfigureBackups(service=project.service, place=location))
    except SteadError as error:
        if isinstance(error, DeniedError):
            error.next = (
                f"to restore the existing backups: {project.format_command('restore')}; "
                f"otherwise set a different backup-to in {PROJECT_FILE}"
            )
        elif BackupPlace.parse(location).kind == "bucket":
            error.next = f"{BUCKET_ADVICE}; then run {project.format_command('up')} once"
        error.cause += f"; {project.service} is running, but without backups"
        raise
