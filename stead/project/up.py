"""Run the steps of `stead up`, which `host add`, `host remove` and `restore` also use.

A project's hosts form a ring. The project record holds the project's state and deployment history,
and is stored on the hosts.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import dataclass
from functools import partial

from msgspec import UNSET, Struct, UnsetType, field
from msgspec.structs import replace

from hart.ident import Ident
from hart.image.rules import UnsavedData
from stead.clones import compare_commits, replaces_newer_commit
from stead.files.project_directory import ProjectDirectory
from stead.hosts import install, running_jobs
from stead.hosts.backup_schedule import BACKUPS_DISABLED
from stead.hosts.build import Builder
from stead.hosts.build_source import PlanChoice
from stead.hosts.confirmation import confirm_plan
from stead.hosts.generated_volumes import add_volumes
from stead.hosts.login import Login
from stead.hosts.replies import PackageUpdate
from stead.missing_lines import MissingLine
from stead.project import (
    commit,
    data_rules,
    desired_state,
    image_data,
    job_scopes,
    protection,
    queries,
)
from stead.project.agent_protocol.operations import DescribePackage, GetBackupStatus, KeepPackages
from stead.project.agent_protocol.replies import Package
from stead.project.backups import lineage
from stead.project.data_rules import reject_split_data
from stead.project.hosts import Hosts
from stead.project.restoring import restore, reverted_hosts
from stead.project.steps import (
    abandoned_hosts,
    application,
    backing_services,
    backups,
    capabilities,
    claims,
    connect,
    data,
    isolation,
    missing_lines,
    operators,
    packages,
    private_network,
    refresh,
    removal,
    ring,
    server_logins,
    settings,
    states,
    web,
)
from stead.project.steps.build import preview_package
from stead.project.steps.postgresql_releases import warn_about_mismatch
from stead.project_location import PROJECT_FILE
from steadlib.cli.console import say, warn
from steadlib.errors import ConflictError, NotFoundError, ServiceError, UnavailableError
from steadlib.git import FETCH_COMMAND, find_outdated_submodules
from steadlib.limits import JOB_WAIT_S
from steadlib.spelling import did_you_mean
from supervisor.base import clock
from supervisor.fleet.core.project_record import Deployment, Member, Record
from supervisor.model.backups import generations
from supervisor.model.backups.backup_state import BackupState


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    """The options of a command, as opposed to the settings in stead.toml.

    If `should_build` is false, the running release is kept. `force` allows deploying an older
    commit, and `may_abandon_data` allows removing a host that has data.

    `hosts_to_purge` lists the hosts on which everything is deleted, and `hosts_to_forget` those
    that are permanently lost. `unlisted_hosts` lists the hosts to remove that do not appear in
    stead.toml.
    """

    command_name: str = "up"  # The name of the command, for messages.
    should_build: bool = True
    plan_choice: PlanChoice | None = None
    should_refresh: bool = False  # Whether to rebuild outdated runtimes and databases.
    assume_yes: bool = False
    force: bool = False
    may_abandon_data: bool = False
    job_wait_s: float = JOB_WAIT_S
    hosts_to_purge: Sequence[str] = ()
    restore_options: restore.RestoreOptions | None = None
    hosts_to_forget: Sequence[str] = ()
    unlisted_hosts: Sequence[str] = ()
    hosts_to_add: Sequence[str] = ()
    checks_protection: bool = True  # Removing a host exposes nothing, and may be urgent.
    adds_volumes: bool = False  # Whether it adds the volumes without which backups fail.


class RunContext(Struct, frozen=True, kw_only=True):
    """The context of a command that holds the locks on all hosts.

    `used_ports` is the set of ports that were in use when the command started, or that belong to
    other services.
    """

    hosts: Hosts
    checkout: ProjectDirectory
    request: Request
    builder: Builder | None
    used_ports: set[int]
    port_owners: claims.Claims = field(default_factory=dict)
    updates: Sequence[PackageUpdate] = ()  # The runtimes and databases that have been rebuilt.


class Result(Struct, kw_only=True):
    service: str
    release: str
    commit: str | None
    has_uncommitted_changes: bool
    hosts: list[str]
    addresses: list[str]
    backup: str | UnsetType = UNSET  # The ID of the restored backup.
    resumed: bool | UnsetType = UNSET  # Whether an earlier restore was only completed.
    moments: dict[str, str] | UnsetType = UNSET  # The time of each kind of restored data.


def up(
    checkout: ProjectDirectory,
    request: Request,
    before_deployment: Callable[[RunContext, Deployment], None] = lambda *_: None,
) -> Result:
    """Deploy, and deploy again if the image of a generated plan turns out to need volumes."""
    result, unsaved = deploy_once(checkout, request, before_deployment)
    has_one_host = len(result.hosts) == 1  # Several hosts cannot share a volume.
    if unsaved and has_one_host and add_volumes(checkout.path, result.service, unsaved):
        second_request = Request(
            assume_yes=request.assume_yes,
            force=request.force,
            job_wait_s=request.job_wait_s,
            adds_volumes=True,
        )
        result, unsaved = deploy_once(checkout, second_request, lambda *_: None)
    if unsaved:
        raise image_data.build_error(result.service, unsaved)
    return result


def deploy_once(
    checkout: ProjectDirectory,
    request: Request,
    before_deployment: Callable[[RunContext, Deployment], None],
) -> tuple[Result, UnsavedData | None]:
    """Set up the hosts, build and deploy, and then remove the hosts that are leaving."""
    with build_and_lock(checkout, request) as (context, deployment):
        hosts = context.hosts
        working_tree = deployment
        before_deployment(context, deployment)
        deployment = run_deployment(context, deployment)
        finish_deployment(hosts, checkout, request)
        mark_restore_finished(hosts)
        states.record_state(hosts, request.command_name, working_tree)
        private_network.require_links(hosts)
        warn_about_unplaced_processes(hosts)
        for warning in capabilities.list_host_warnings(hosts):
            warn(warning)
        web.await_domains(hosts)
        # The status checks would delay the start of every deployment.
        from stead.project.health.confirmation import confirm_deployment

        addresses = confirm_deployment(hosts, deployment.release)
        removal.require_expulsions(hosts)
        operators.await_operators(hosts, "the project is deployed")
        unsaved = image_data.find_unsaved(hosts) if request.should_build else None
        # Unsaved data fails the command too, unless a second deployment follows.
        if request.command_name == "up" and not unsaved:
            install.require_upgrades(hosts.failed_upgrades, "the project is deployed")
        return build_result(hosts, deployment, addresses), unsaved


@contextmanager
def build_and_lock(
    checkout: ProjectDirectory, request: Request
) -> Iterator[tuple[RunContext, Deployment]]:
    """Set up the hosts, build the checkout, and hold the locks on all hosts during the block."""
    desired_state.validate_spec(checkout.project)
    with Hosts(checkout.project, checkout.path, assume_yes=request.assume_yes) as hosts:
        hosts.job_wait_s = request.job_wait_s
        builder, ports = connect.connect(
            hosts,
            checkout,
            needs_builder=request.should_build,
            before_new_hosts=lambda: check_can_add_hosts(hosts, request),
            plan_choice=request.plan_choice,
            may_skip_build=request.restore_options is not None,
        )
        hosts.refuse_if_in_fleet()  # A build would only delay this.
        if not (checkout.path / PROJECT_FILE).exists() and request.restore_options is None:
            create_project_file(hosts, checkout)
        elif not (checkout.previous_hosts or request.restore_options):
            checkout.save()  # If the build stops, its advice needs the hosts.
        updates: list[PackageUpdate] = []
        if builder is not None and request.should_refresh:
            updates = refresh.rebuild_outdated(hosts, builder)
        working_tree = commit.describe_working_tree(checkout.path)
        release = ""
        if builder is not None and request.restore_options is None:  # A backup may have it.
            server_logins.require_isolation(hosts, preview_package(hosts.project_dir))
            release = builder.build_application()
        hosts.install_programs(())  # Waiting for the compiler must not hold the locks.
        lock_hosts(hosts, checkout, request)
        if (
            builder is not None
            and (existing := hosts.project_record.find_deployment(release)) is not None
            and existing.by != hosts.user_name
        ):
            # Two users built in the same second and got the same release number.
            release = builder.build_application(force=True)
        application.require_supported_settings(hosts)
        missing_lines.refuse(hosts.project, find_missing_lines(hosts, request, updates))
        if builder is not None and request.restore_options is None:
            server_logins.require_passed_passwords(hosts)
        claims.reject_foreign_data(hosts)
        claims.reject_archiver_clash(hosts)
        if request.restore_options is None:  # A restore uses the key of its backup.
            backups.require_kept_key(hosts)
        all_claims = claims.read_claims(hosts)
        claims.reject_foreign_domains(hosts, all_claims)
        context = RunContext(
            hosts=hosts,
            checkout=checkout,
            request=request,
            builder=builder,
            used_ports=ports | claims.list_foreign_ports(hosts, all_claims),
            port_owners=all_claims,
            updates=updates,
        )
        yield context, replace(working_tree, release=release, at=clock.wall())


def set_up_if_new(checkout: ProjectDirectory, request: Request) -> bool:
    """Install Stead and form the ring. Return False instead if a host may know the project."""
    with Hosts(checkout.project, checkout.path) as hosts:
        if removal.read_last_deployment(hosts).logins:
            return False
        hosts.start_agents(hosts.log_in(checkout.project.hosts))
        if hosts.project_record.hosts or removal.list_unreachable_logins(hosts):
            return False
    with build_and_lock(checkout, request) as (context, working_tree):
        try:
            join_ring(context, working_tree)
        except running_jobs.JobsRunningError as error:  # This command has no `--wait`.
            error.next = running_jobs.advise(checkout.project.format_command("up"))
            raise
        removal.save_last_hosts(context.hosts)
    return True


def mark_restore_finished(hosts: Hosts) -> None:
    record = hosts.project_record
    if record.unfinished_restore or record.rolled_back_restore:
        hosts.update_record(unfinished_restore="", restored_backup="", rolled_back_restore=None)


def warn_about_unplaced_processes(hosts: Hosts) -> None:
    """Warn about processes that run on each host although the user may not expect that."""
    project = hosts.project
    for name in (name for name, logins in project.placement.items() if not logins):
        warn(
            f"run-on.{name} lists none of the project's hosts, so {name} runs on all of them; "
            f"next: correct {PROJECT_FILE}"
        )


def build_result(hosts: Hosts, deployment: Deployment, addresses: list[str]) -> Result:
    return Result(
        service=hosts.project.service,
        release=deployment.release,
        commit=deployment.commit or None,
        has_uncommitted_changes=deployment.dirty,
        hosts=[str(host.ssh.login) for host in hosts.configured],
        addresses=addresses,
    )


def finish_deployment(hosts: Hosts, checkout: ProjectDirectory, request: Request) -> None:
    """Remove former hosts and old packages, save stead.toml, and schedule the backups."""
    removal.revoke_lost_hosts(hosts, request.hosts_to_forget)
    removal.remove_leaving_hosts(hosts, request.hosts_to_purge)
    checkout.save()
    private_network.finish(hosts)
    abandoned_hosts.stop_returned(hosts, request.hosts_to_forget)
    removal.save_last_hosts(hosts)
    removal.expel_removed_hosts(hosts)
    if hosts.project.depot_url and hosts.project.backup_schedule != BACKUPS_DISABLED:
        hosts.data_host.call(KeepPackages(hosts.project.service))  # Pruning deletes the archives.
    packages.prune(hosts)
    if request.adds_volumes:
        backups.repeat_backup(hosts)
    backups.schedule_backups(hosts)


def has_been_deployed(record: Record) -> bool:
    return bool(record.options)  # The `svc load` options are recorded at the first deployment.


def gets_new_hosts(hosts: Hosts) -> bool:
    has_new_hosts = any(host.id not in hosts.project_record.hosts for host in hosts.configured)
    return has_new_hosts or not has_been_deployed(hosts.project_record)


def find_missing_lines(
    hosts: Hosts, request: Request, updates: Sequence[PackageUpdate]
) -> Iterator[MissingLine]:
    """Yield what stead.toml lacks. A restore or a removal may be urgent, and needs only `jobs`."""
    yield from application.find_job_lines(hosts)
    if request.restore_options is not None or not request.checks_protection:
        return
    yield from isolation.find_isolation_lines(hosts)
    package = Package()
    if len(hosts.project.hosts) > 1:
        package = data.read_running_package(hosts)
    if request.should_build:
        planned = preview_package(hosts.project_dir)
        package = replace(planned, binds=[*planned.binds, *package.binds])
        yield from refresh.find_durability_lines(hosts, updates)
    yield from data.find_backup_lines(hosts, package, is_growing=gets_new_hosts(hosts))
    yield from missing_lines.find_emptied_data(hosts)


def check_can_add_hosts(hosts: Hosts, request: Request) -> None:
    """Refuse to add hosts if the application stores data in local files.

    If a new release is being built, ignore the running release's declared paths, which may change.
    """
    if request.restore_options is None and has_been_deployed(hosts.project_record):
        package = data.read_running_package(hosts)
        data.reject_unshared_data(
            hosts, Package(binds=package.binds) if request.should_build else package
        )


def create_project_file(hosts: Hosts, checkout: ProjectDirectory) -> None:
    plan: list[str] = []
    if hosts.project_record.deployments:
        plan.append(
            f"take over the existing project {hosts.project.name} on these hosts, including its "
            f"data (last deployed by {hosts.project_record.deployments[-1].by})"
        )
    confirm_plan(plan, yes=hosts.assume_yes)
    checkout.save()
    say(f"created {PROJECT_FILE}; commit this file")


def lock_hosts(hosts: Hosts, checkout: ProjectDirectory, request: Request) -> None:
    """Lock all hosts, including those that are leaving, and read the status of their services."""
    connect.connect_former_hosts(
        hosts, checkout.previous_hosts, is_restore=request.restore_options is not None
    )
    list_queries = None if request.restore_options else partial(queries.iter_before_rollout, hosts)
    hosts.lock(request.command_name, list_queries)
    is_purge = bool(request.hosts_to_purge)
    logins = removal.list_removable_logins(hosts.project_record, is_purge=is_purge)
    labels = [Login.parse(login).label for login in logins]
    for label in set(request.unlisted_hosts) - set(labels):
        # Do not suggest a similar name, because the user might then purge the wrong host.
        if is_purge:
            raise NotFoundError(
                f"host {label}",
                "is not a host of this project",
                next='for a former host, see "Remove" in docs/reference/installation.md',
            )
        raise NotFoundError(
            f"host {label}",
            f"is not a host of this project{did_you_mean(label, labels)}",
            next=hosts.project.format_command("status"),
        )
    for host in hosts.connected:
        with suppress(UnavailableError):  # A new host has no supervisor yet.
            host.refresh_services()
    operators.require_key(hosts, is_deployment=True)


def join_ring(context: RunContext, working_tree: Deployment) -> None:
    """Form the ring, and record the hosts of the project with the checkout that added them."""
    hosts = context.hosts
    removal.stop_returned_hosts(hosts)
    ring.form_ring(hosts, yes=hosts.assume_yes)
    removal.wait_until_ring_detects_loss(hosts)
    source = replace(working_tree, dirty=working_tree.dirty or context.checkout.is_changed)
    sources = {host_id: member.source for host_id, member in hosts.project_record.hosts.items()}
    members = {
        host.id: Member(
            login=str(host.ssh.login), member_id=host.member_id, source=sources.get(host.id, source)
        )
        for host in hosts.configured
    }
    recorded, former_ids = reverted_hosts.split_identities(hosts)
    if former_ids:  # The new identity has the same WireGuard key.
        private_network.disconnect(hosts, hosts.data_host, former_ids)
    hosts.update_record(
        hosts={**recorded, **members}, has_disposable_data=hosts.project.has_disposable_data
    )


def run_deployment(context: RunContext, deployment: Deployment) -> Deployment:
    """Distribute and start a release, and return the deployment that now runs."""
    hosts = context.hosts
    request = context.request
    project = hosts.project
    is_growing = gets_new_hosts(hosts)
    if is_growing:
        check_can_add_hosts(hosts, request)
        if request.should_build and context.builder:  # The build may have generated the plan.
            reject_split_data(project, preview_package(hosts.project_dir))
    if not request.force:
        states.reject_outdated_settings(hosts, deployment, request.command_name)
    start_generation_if_outdated(context)
    confirm_and_save_changes(context)
    abandoned_hosts.reset_listed(hosts)
    join_ring(context, deployment)
    reject_reverted_data(context)  # A host that has just booted may only now get its new identity.
    removal.save_last_hosts(hosts)
    removal.mark_lost_hosts_departed(hosts)
    application.await_rollout(hosts)
    states.record_state(hosts, command="")
    # The user has accepted any half-finished restore with --force.
    hosts.update_record(restoring="")
    private_network.set_up(
        hosts, backing_services.list_application_hosts(hosts), force=request.force
    )
    working_tree, deployment = deployment, choose_deployment(hosts, deployment, request)
    operators.apply_operators(hosts, working_tree, force=request.force)
    try:
        package = install_on_hosts(context, deployment.release)
        if request.checks_protection:
            check_listen_address(context, package)
        server_logins.check(hosts, package)
        server_logins.check_overridden_variables(hosts, package, force=request.force)
        if is_growing or request.checks_protection:
            data.reject_unshared_data(hosts, package)  # Only the package has all of its templates.
        image_data.prepare_update(hosts, package)
        settings.share_secrets(hosts, project.group)
        # Keep tracking the data host even if this release has no data, because older data still
        # matters.
        if hosts.project_record.data_host or data.has_data(hosts, package):
            record_data_host(hosts)
        prepare_hosts(hosts)
        if context.builder is not None:
            refresh.restart_servers(hosts, context.builder, context.updates)
        isolation.convert_servers(hosts, context.builder)
        deployment = record_start(hosts, deployment)
        start_release(context, deployment, package)
        warn_about_mismatch(hosts, package)
    except (ServiceError, protection.UnenforceableError, running_jobs.JobsRunningError) as error:
        if isinstance(error, ServiceError):
            states.record_failure(hosts, request.command_name, deployment)
        if not any(
            host.services[project.service].release == deployment.release for host in hosts.running
        ):
            if isinstance(error, ServiceError):
                server_logins.revert(hosts)
            # No host runs this release, so it is not needed for a rollback.
            hosts.update_record(
                deployments=hosts.project_record.without_release(deployment.release).deployments
            )
        packages.prune(hosts)
        raise
    return deployment


def record_start(hosts: Hosts, deployment: Deployment) -> Deployment:
    """Record the moment for `stead restore --before-release`, by the database's clock."""
    hosts.snapshots.discard(hosts.data_host.id, GetBackupStatus)
    started = replace(deployment, started_at=backups.read_backup_state(hosts)[1])
    deployments = hosts.project_record.deployments
    hosts.update_record(
        deployments=tuple(started if entry == deployment else entry for entry in deployments)
    )
    return started


def reject_reverted_data(context: RunContext) -> None:
    hosts = context.hosts
    if not context.request.may_abandon_data and (check := reverted_hosts.check_data_host(hosts)):
        raise ConflictError(hosts.project.service, check.saw, next=check.remedy)


def start_generation_if_outdated(context: RunContext) -> None:
    """Raise ConflictError if the hosts have missed a restore, unless the user accepts that."""
    hosts, project = context.hosts, context.hosts.project
    reject_reverted_data(context)
    last = removal.read_last_deployment(hosts)
    state = backups.read_backup_state(hosts)[0] if hosts.project_record.data_host else BackupState()
    newer_generation, current_hosts = lineage.find_newer_data(hosts.project_record, last, state)
    if not newer_generation:
        return
    if not context.request.may_abandon_data:
        raise ConflictError(
            project.service,
            f"was restored on {current_hosts}, so {hosts.data_host.label} has outdated data",
            next=(
                f"correct the hosts in {PROJECT_FILE}; or, to continue with the data on "
                f"{hosts.data_host.label}: {project.format_command('up')} --leave-data"
            ),
        )
    change = f"the data of {project.service} on {current_hosts} will no longer be used"
    confirm_plan([change], yes=hosts.assume_yes)
    members = {member.login for member in hosts.project_record.hosts.values()}
    abandoned = {*hosts.project_record.abandoned, *last.logins} - members
    generation = generations.choose_next_generation([newer_generation], clock.wall())
    hosts.update_record(generation=generation, restore=None, abandoned=tuple(sorted(abandoned)))


def record_data_host(hosts: Hosts) -> None:
    """Record the data host, and start a new generation if it replaces another one."""
    record, host_id = hosts.project_record, hosts.data_host.id
    if record.data_host in ("", host_id):
        hosts.update_record(data_host=host_id)
    else:
        generation = generations.choose_next_generation([record.generation], clock.wall())
        hosts.update_record(data_host=host_id, generation=generation, restore=None)


def confirm_and_save_changes(context: RunContext) -> None:
    """Ask the user to confirm risky changes, install `nft`, and save stead.toml if that is safe."""
    hosts, request = context.hosts, context.request
    project = hosts.project
    plan = removal.plan_removal(
        hosts,
        may_abandon_data=request.may_abandon_data,
        labels_to_purge=request.hosts_to_purge,
        forgotten_labels=request.hosts_to_forget,
    )
    if not request.force:
        named_labels = (*request.unlisted_hosts, *request.hosts_to_add)
        states.reject_outdated_hosts(hosts, context.checkout, named_labels)
    # Only older versions of Stead set this field. Their restores could stop halfway.
    if interrupted_restore_command := hosts.project_record.restoring:
        if not request.force:
            next_step = (
                f"{interrupted_restore_command}; or, to continue with the current data: "
                f"{project.format_command('up')} --force"
            )
            raise ConflictError(project.service, "has an unfinished restore", next=next_step)
        plan.append("start with data that may be only partially restored")
    restarts = refresh.plan_restarts(hosts, context.updates) + isolation.plan_restarts(hosts)
    plan += restarts
    notes = plan_growth(hosts)
    stopping_hosts = hosts.connected if restarts or notes else hosts.leaving
    returned = job_scopes.list_returned_hosts(hosts)
    jobs = job_scopes.select_project(
        hosts, [item for item in stopping_hosts if item not in returned]
    )
    notes += running_jobs.plan(jobs)
    notes += running_jobs.plan(job_scopes.select_outdated(hosts, returned))
    unprepared = protection.find_unprepared_hosts(hosts) if request.checks_protection else []
    confirm_plan(plan, yes=request.assume_yes, notes=protection.plan_installs(unprepared) + notes)
    running_jobs.finish(jobs)  # The steps wait again, but could only refuse halfway.
    if request.checks_protection:
        protection.prepare_hosts(hosts, unprepared)
    is_risky_change = bool(plan) or "certificates" in context.checkout.changed_keys
    if not has_been_deployed(hosts.project_record) or not is_risky_change:
        # Save now so that the command can be rerun after a failure without repeating its options.
        # A risky change to a deployed project is saved only after it has succeeded.
        context.checkout.save()


def plan_growth(hosts: Hosts) -> list[str]:
    """Describe the restarts of the services that must begin to listen on all addresses."""
    project, host = hosts.project, hosts.data_host
    if host not in hosts.running or len(hosts.configured) == 1:
        return []
    lines = [
        f"restart {name} on {host.label}, so that the other hosts can connect to it"
        for name in backing_services.find_unshared_servers(hosts)
    ]
    address = settings.read_applied_config(host, project.group).get("host")
    if lines or address == desired_state.LOOPBACK:
        effect = "requests wait" if project.domains else "it is unavailable"
        lines.append(f"restart {project.service}; {effect} in the meantime")
    return lines


def choose_deployment(hosts: Hosts, deployment: Deployment, request: Request) -> Deployment:
    """Choose the deployment to roll out, and record it if it is a new build."""
    if not request.should_build:
        release = hosts.choose_running_host().services[hosts.project.service].release or ""
        return hosts.project_record.find_deployment(release) or Deployment(release=release)
    check_can_deploy(hosts, deployment, request)
    record = hosts.project_record.with_deployment(deployment, list_releases(hosts))
    hosts.update_record(deployments=record.deployments)
    return deployment


def list_releases(hosts: Hosts) -> set[str]:
    """Return the releases that are running, or else the one that was deployed last."""
    releases = {host.services[hosts.project.service].release for host in hosts.running}
    last_deployed = {deployment.release for deployment in hosts.project_record.deployments[-1:]}
    return set(filter(None, releases)) or last_deployed


def find_newer_deployment(hosts: Hosts, deployment: Deployment) -> Deployment | None:
    """Return a current deployment whose commit is newer than that of `deployment`."""
    for current in filter(None, map(hosts.project_record.find_deployment, list_releases(hosts))):
        relation = compare_commits(hosts.project_dir, current.commit, deployment.commit)
        if replaces_newer_commit(deployment, current, relation):
            return current
    return None


def check_can_deploy(hosts: Hosts, deployment: Deployment, request: Request) -> None:
    """Raise ConflictError if the deployment would replace another package or a newer commit."""
    project = hosts.project
    # A restore checks the commit before it has a release.
    for release in list_releases(hosts) if deployment.release else ():
        family = Ident.parse(deployment.release).family
        if hosts.running and Ident.parse(release).family != family:
            next_step = (
                f"rename the project in {PROJECT_FILE}; or run on the hosts: "
                f"stead svc unload {project.service}"
            )
            raise ConflictError(
                f"service {project.service}",
                f"is running {release}, but this project builds {family}",
                next=next_step,
            )
    if request.should_build and not request.force and list_releases(hosts):
        for path in find_outdated_submodules(hosts.project_dir):
            raise ConflictError(
                f"submodule {path}",
                "does not include the commit that the repository records",
                next=f"run {FETCH_COMMAND}; or pass --force to deploy it as it is",
            )
    is_undo = request.restore_options is not None and request.restore_options.before_release
    if (
        not (request.force or is_undo)
        and (current := find_newer_deployment(hosts, deployment)) is not None
    ):
        cause = (
            f"is running {current.source}, deployed by {current.by}, which your checkout "
            f"({deployment.source}) does not include"
        )
        command = project.format_command(request.command_name)
        if request.restore_options is not None:
            command = request.restore_options.retry_command
        raise ConflictError(
            project.service,
            cause,
            next=f"git pull; or, to deploy your version anyway: {command} --force",
        )


def install_on_hosts(context: RunContext, release: str) -> Package:
    """Install a release and its backing services on the hosts, and return its description."""
    hosts = context.hosts
    if context.builder is not None:
        packages.copy_from_builder(hosts, context.builder, release, hosts.connected)
    if context.request.restore_options is None:
        hosts.read_snapshots(partial(queries.iter_before_rollout, hosts, release=release))
    packages.copy_from_hosts(hosts, release)
    package = hosts.data_host.call(DescribePackage(release))
    # Only check the declared data here. A later step checks the paths that the templates use.
    data_rules.reject_split_data(hosts.project, replace(package, data_paths=[]))
    backing_services.install(hosts, context.builder, package)
    return package


def check_listen_address(context: RunContext, package: Package) -> None:
    """Raise ConflictError if a restricted site without isolation would listen on all addresses."""
    hosts = context.hosts
    if hosts.is_isolated or not protection.list_restrictions(hosts.project):
        return
    applied = {}
    if hosts.data_host.id in hosts.project_record.hosts:  # A new host has no supervisor yet.
        applied = settings.read_applied_config(hosts.data_host, hosts.project.group)
    taken_ports = () if hosts.running else context.used_ports
    changes = desired_state.build_config_changes(hosts.project, package, applied, taken_ports)
    protection.require_loopback(hosts.project, {**package.defaults, **applied, **changes})


def prepare_hosts(hosts: Hosts) -> None:
    settings.share_webhook_secrets(hosts)
    web.set_up_proxy(hosts)


def read_config_changes(
    hosts: Hosts, package: Package, taken_ports: Collection[int]
) -> Mapping[str, object]:
    config = settings.read_applied_config(hosts.data_host, hosts.project.group)
    return desired_state.build_config_changes(hosts.project, package, config, taken_ports)


def start_release(context: RunContext, deployment: Deployment, package: Package) -> None:
    """Start the backing services and deploy the release to all hosts."""
    hosts, project = context.hosts, context.hosts.project
    current_binds = [host.services[project.service].binds for host in hosts.running]
    backing_services.start_stopped(hosts, package)
    binds = desired_state.choose_binds(project, package, current_binds[0] if current_binds else ())
    config_changes = read_config_changes(
        hosts, package, () if hosts.running else context.used_ports
    )
    if hosts.running:
        applied = settings.read_applied_config(hosts.data_host, project.group)
        claims.reject_foreign_port(
            hosts, context.port_owners, {**package.defaults, **applied}.get("port")
        )
    reason = (
        desired_state.find_restart_reason(current_binds, binds, config_changes)
        if hosts.running
        else ""
    )
    unshared_servers = backing_services.find_unshared_servers(hosts)
    if unshared_servers and not reason:
        reason = "its databases restart"  # Requests then wait in the proxy instead of failing.
    with application.unload_and_revert_on_failure(hosts, reason) if reason else nullcontext():
        backing_services.share_servers(hosts, unshared_servers)
        backing_services.start_backing_services(
            hosts, deployment.release, package, context.used_ports
        )
        application.deploy(
            hosts,
            deployment.release,
            config_changes,
            binds,
            f"{deployment.source} by {hosts.user_name}",
        )
