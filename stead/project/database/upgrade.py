"""Give a running PostgreSQL server the version and the extensions in stead.toml.

If the new release cannot open the data files, the project is closed to writes, backed up, and
restored with that release. The restore's cutover either commits or returns to the former server.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress

from hart.runtime.postgresql_variant import POSTGRESQL
from stead.hosts import running_jobs
from stead.hosts.confirmation import confirm_plan
from stead.hosts.host import map_concurrently
from stead.hosts.operations import RunJob
from stead.hosts.update_check import format_package
from stead.project import job_scopes, postgresql_rules
from stead.project.agent_protocol.database_operations import (
    CheckDumpable,
    DescribePostgresql,
    PostgresqlRelease,
)
from stead.project.agent_protocol.operations import ListBackups
from stead.project.hosts import Host, Hosts
from stead.project.recovery import restore_project
from stead.project.restoring.restore import RestoreOptions
from stead.project.steps import (
    application,
    backing_services,
    backups,
    isolation,
    postgresql_releases,
    settings,
    states,
)
from stead.project.up import RunContext, check_can_deploy, start_generation_if_outdated
from stead.project_location import PROJECT_FILE
from steadlib.cli.console import say
from steadlib.errors import ConflictError, ServiceError, SteadError
from supervisor.fleet.core.project_record import Deployment
from supervisor.model.messages.service import RestartService, StartService


def apply_settings(context: RunContext, deployment: Deployment) -> None:
    """Change the server before a deployment, whose migrations may depend on the change."""
    hosts, request = context.hosts, context.request
    project, host = hosts.project, hosts.data_host
    is_stated = project.postgresql.version or project.postgresql.extensions
    row = host.services.get(f"{project.service}-{POSTGRESQL}")
    if not is_stated or row is None or not row.release or context.builder is None:
        return
    current = host.call(DescribePostgresql(row.release))
    if current.variant.satisfies(project.postgresql):
        return
    check_can_deploy(hosts, deployment, request)
    if not request.force:
        states.reject_outdated_settings(hosts, deployment, request.command_name)
    start_generation_if_outdated(context)
    target = postgresql_rules.choose_target(project, current.variant)
    new = host.call(
        DescribePostgresql(postgresql_releases.install_variant(hosts, context.builder, target))
    )
    change = f"change {row.service} from {describe(current)} to {describe(new)}"
    jobs = job_scopes.select_project(hosts)
    if postgresql_rules.keeps_data_files(current, new):
        plan = [change, f"restart {row.service}, which closes its connections"]
        confirm_plan(plan, yes=hosts.assume_yes, notes=running_jobs.plan(jobs))
        running_jobs.finish(jobs)
        backing_services.switch_release(host, row.service, new.ident)
    else:
        check_can_move_data(hosts)
        plan = [change, f"stop {project.service} until its data is backed up and restored"]
        plan += isolation.plan_restarts(hosts)
        confirm_plan(plan, yes=hosts.assume_yes, notes=running_jobs.plan(jobs))
        running_jobs.finish(jobs)
        backup_id = move_data(context, deployment, new.ident)
        say(
            f"{row.service} runs {new.variant}; backup {backup_id} has the last state of "
            f"{current.variant} for 30 days; to return to it, see"
            " docs/guides/databases.md"
        )
    map_concurrently(hosts.connected, Host.refresh_services)


def describe(release: PostgresqlRelease) -> str:
    return " + ".join((format_package(release.ident), *release.extensions))


def check_can_move_data(hosts: Hosts) -> None:
    project, record = hosts.project, hosts.project_record
    hosts.require_all_connected("a database upgrade needs every host")
    if hosts.leaving or any(host.id not in record.hosts for host in hosts.configured):
        obstacle = "its hosts change"
    elif record.unfinished_restore or record.restoring:
        obstacle = "a restore is unfinished"
    elif backups.get_job_name(project.service) not in hosts.data_host.services:
        obstacle = 'it has no backup job, as with backup-at = "never"'
    elif problem := backups.read_backup_state(hosts)[0].problem:
        raise ConflictError(
            project.service,
            f"cannot move to another PostgreSQL server, because its last backup failed: {problem}",
            next=f"fix the problem, then run: {project.format_command('backup')}",
        )
    else:
        return
    raise ConflictError(
        project.service,
        f"cannot move to another PostgreSQL server while {obstacle}",
        next=(
            f"first run {project.format_command('up')} with backups enabled and with the former "
            f"PostgreSQL settings in {PROJECT_FILE}"
        ),
    )


def move_data(context: RunContext, deployment: Deployment, release: str) -> str:
    """Restore a final backup into a server of `release`, and return the backup's ID."""
    hosts = context.hosts
    application.await_rollout(hosts)
    with close_to_writes(hosts):
        hosts.data_host.call(CheckDumpable(hosts.project.service))
        backup_id = create_backup(hosts)
        hosts.server_releases[POSTGRESQL] = release
        retry_command = hosts.project.format_command("up")
        options = RestoreOptions(retry_command=retry_command, backup_id=backup_id)
        was_confirmed, hosts.assume_yes = hosts.assume_yes, True
        restore_project(context, deployment, options)
        hosts.assume_yes = was_confirmed
    hosts.server_releases.clear()
    return backup_id


@contextmanager
def close_to_writes(hosts: Hosts) -> Iterator[None]:
    """Stop the application and lock out other clients, and undo that if the block fails.

    Any later deployment, including that of a restore, admits the clients again.
    """
    host, name = hosts.data_host, f"{hosts.project.service}-{POSTGRESQL}"
    group, wait_s = f"{name}.default", backing_services.READY_TIMEOUT_S
    paused = job_scopes.select_application(hosts)
    active = paused.list_active()
    clients = settings.read_applied_config(host, group).get("clients", ["all"])
    generation = hosts.project_record.generation
    try:
        paused.stop(active)
        host.send(StartService(name=name, wait_s=wait_s))
        settings.apply_config(hosts, host, group, {"clients": []})
        host.send(RestartService(name=name, wait_s=wait_s))  # This ends the open sessions.
        map_concurrently(hosts.connected, Host.refresh_services)
        yield
    except SteadError as error:
        if hosts.project_record.generation != generation:  # The cutover was not rolled back.
            error.cause += f"\n{name} may already run the new version, with all data"
            raise
        outcome = "is still stopped; to start it, deploy the former PostgreSQL settings"
        with suppress(SteadError):
            host.send(StartService(name=name, wait_s=wait_s))
            settings.apply_config(hosts, host, group, {"clients": clients})
            paused.start(active)
            outcome = "is running again" if active else outcome
        error.cause += f"\n{hosts.project.service} {outcome}"
        if isinstance(error, ServiceError):  # A restore's advice would discard later writes.
            error.next = f"fix the problem, then run: {hosts.project.format_command('up')}"
        raise


def create_backup(hosts: Hosts) -> str:
    host, service = hosts.data_host, hosts.project.service
    job = backups.get_job_name(service)
    host.say("creating a backup")
    if host.services[job].desired == "down":
        host.send(StartService(name=job, wait_s=0))
    earlier_ids = {backup.id for backup in host.call(ListBackups(service))}
    try:
        host.call(RunJob(job, []))
    except ServiceError as error:
        error.cause = backups.read_backup_state(hosts)[0].problem or error.cause
        raise
    # A scheduled backup without a dump may have followed.
    for backup in reversed(host.call(ListBackups(service))):
        if backup.id not in earlier_ids and not backup.needs_log:
            return backup.id
    raise ServiceError(job, "has saved no new dump", next=hosts.project.format_command("backup"))
