"""Run the steps of `stead restore`, which deploys like `stead up` but with a backup's data.

A restore stages the backup beside the live data, switches to it in a cutover that either commits or
rolls back, and then cleans up. It is recorded as unfinished until the cleanup has succeeded.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from msgspec.structs import replace

from stead.hosts import restore_time, running_jobs
from stead.hosts.confirmation import confirm_plan
from stead.project import data_rules, desired_state, job_scopes, protection
from stead.project.agent_protocol.operations import DescribePackage
from stead.project.agent_protocol.replies import Package
from stead.project.backups.cutover_rules import Outcome
from stead.project.hosts import Hosts
from stead.project.restoring import plan, releases, restore
from stead.project.steps import (
    abandoned_hosts,
    application,
    backing_services,
    backups,
    data,
    isolation,
    operators,
    packages,
    private_network,
    removal,
    restore_settings,
    ring,
    server_logins,
    states,
    web,
)
from stead.project.steps.cutover import Cutover
from stead.project.stored_options import format_options
from stead.project.up import (
    Result,
    RunContext,
    build_result,
    check_can_deploy,
    check_listen_address,
    find_newer_deployment,
    finish_deployment,
    has_been_deployed,
    join_ring,
    list_releases,
    mark_restore_finished,
    prepare_hosts,
    read_config_changes,
    run_deployment,
)
from steadlib.cli.console import say, warn
from steadlib.errors import ConflictError, ErrorCode, SteadError
from steadlib.listing import summarize_names
from supervisor.backups.backup_manifest import StagedBackup
from supervisor.base import clock
from supervisor.features.projects.services import select_project_services
from supervisor.fleet.core.project_record import Deployment, Record, Restore
from supervisor.model.backups import generations


def restore_project(
    context: RunContext, deployment: Deployment, options: restore.RestoreOptions
) -> Result:
    """Start a restore or resume the unfinished one, and complete its remaining steps."""
    hosts, checkout = context.hosts, deployment
    if options.origin is not None:
        require_own_settings(hosts)
    if options.before_release:
        options = plan.resolve_release(hosts, options, deployment, force=context.request.force)
        context = replace(
            context, request=dataclasses.replace(context.request, restore_options=options)
        )
    restored: dict[str, float] = {}
    is_older_checkout = find_newer_deployment(hosts, deployment) is not None
    is_resumed = restore.should_resume(hosts, options, is_older_checkout=is_older_checkout)
    if is_resumed:
        say(
            f"backup {hosts.project_record.restored_backup} has already been restored; "
            "completing the remaining steps without restoring any data"
        )
        context.checkout.save()
        request = dataclasses.replace(context.request, checks_protection=False)
        deployment = resume(replace(context, request=request), deployment)
    else:
        deployment, restored = run_restore(context, deployment, options)
        removal.mark_lost_hosts_departed(hosts)
        with application.explain_failure(hosts):
            application.unpin_services(hosts)
            application.await_ready(hosts)
        isolation.convert_servers(hosts, context.builder)
    finish_deployment(hosts, context.checkout, context.request)
    lock_error = operators.lock_new_ring(hosts, checkout)
    states.record_state(hosts, "restore", deployment)
    web.await_domains(hosts)
    result = build_result(hosts, deployment, [])
    result = replace(result, backup=hosts.project_record.restored_backup, resumed=is_resumed)
    if restored:
        result.moments = {kind: restore_time.format_at(moment) for kind, moment in restored.items()}
    mark_restore_finished(hosts)
    # `stead up` imports this module, and needs the status checks only at its end.
    from stead.project.health.confirmation import confirm_deployment

    if lock_error is not None:
        raise lock_error
    addresses = confirm_deployment(hosts, deployment.release)
    operators.await_operators(hosts, operators.RESTORED)
    return replace(result, addresses=addresses)


def require_own_settings(hosts: Hosts) -> None:
    """Raise ConflictError unless the project can keep its settings with another one's data."""
    record = hosts.project_record
    if not has_been_deployed(record) or record.data_host not in ("", hosts.data_host.id):
        raise ConflictError(
            hosts.project.service,
            "must be deployed on these hosts first, because --from-env restores no settings",
            next=hosts.project.format_command("up"),
        )


def resume(context: RunContext, checkout: Deployment) -> Deployment:
    """Deploy the checkout onto the restored data, without a build if it is running already."""
    hosts = context.hosts
    deployed = hosts.project_record.deployments[-1]
    source = releases.describe_code(hosts, checkout)
    if releases.has_same_code(hosts.project_dir, deployed, source):
        return run_deployment(
            replace(context, builder=None), replace(source, release=deployed.release)
        )
    assert context.builder is not None
    return run_deployment(
        context, replace(checkout, release=checkout.release or context.builder.build_application())
    )


def run_restore(
    context: RunContext, deployment: Deployment, options: restore.RestoreOptions
) -> tuple[Deployment, dict[str, float]]:
    """Stage a backup and switch to it. Return the deployment, and the moments of the data."""
    hosts = context.hosts
    old_record = hosts.project_record
    with restore.discard_staged_on_exit(hosts):
        search = restore.search_with_newest_files(hosts, options)
        backup = search.open_backup()
        check_can_deploy(hosts, deployment, context.request)
        if not context.request.force and "hosts" not in context.checkout.changed_keys:
            states.reject_outdated_hosts(hosts, context.checkout)
        returned = job_scopes.list_returned_hosts(hosts)
        current = [host for host in hosts.connected if host not in returned]
        jobs = job_scopes.select_project(hosts, current)
        confirm_plan(
            [
                *plan.describe_replacement(hosts, options, backup, deployment),
                *running_jobs.plan(jobs),
                *running_jobs.plan(job_scopes.select_outdated(hosts, returned)),
                *isolation.plan_restarts(hosts),
                *removal.plan_removal(hosts, may_abandon_data=True),
            ],
            yes=hosts.assume_yes,
            notes=plan.describe_moments(backup, options),
        )
        deployment, package = install_releases(context, deployment, backup)
        if is_isolation_known := hosts.chosen_isolation is not None:
            prepare_protection(context, package, options)
        backup, staged = stage_intact_backup(hosts, options, search, backup, package)
        server_logins.check_backup(package, staged)
        if not is_isolation_known:  # The backup has decided it.
            prepare_protection(context, package, options)
        confirm_plan(
            [*staged.version_changes, *describe_other_changes(hosts, staged, package, options)],
            yes=hosts.assume_yes,
        )
        running_jobs.finish(jobs)
        abandoned_hosts.reset_listed(hosts)
        ring.read_ring_keys(hosts)  # This raises an error if the hosts are in different rings.
        cutover = Cutover(hosts, options.retry_command)
        with (
            add_hosts_for_restore(context, deployment, old_record, cutover),
            set_up_network(hosts, cutover),
        ):
            prepare_hosts(hosts)
            backups.distribute_backup_key(hosts, "" if options.origin else backup.access.key)
            running_jobs.finish(jobs)  # Another run may have begun in the meantime.
            operation = Restore(
                id=cutover.id,
                backup=backup.id,
                release=deployment.release,
                by=hosts.user_name,
                at=clock.wall(),
                target=restore_time.format_at(options.at),
                from_environment=options.from_environment,
                moment=staged.replayed_until,
                log_generation=backup.choice.generation,
            )
            run_cutover(context, cutover, operation, deployment, package, backup, staged)
    for line in plan.describe_moments(backup, options, staged.replayed_until):
        say(f"restored {line}")
    return deployment, backup.list_moments(staged.replayed_until)


def install_releases(
    context: RunContext, deployment: Deployment, backup: restore.Backup
) -> tuple[Deployment, Package]:
    """Install the application and its servers, and return the deployment with its release."""
    hosts, builder = context.hosts, context.builder
    assert builder is not None
    if deployment.release:
        packages.copy_from_builder(hosts, builder, deployment.release, hosts.connected)
    else:
        deployment = releases.provide_application(hosts, builder, backup, deployment)
        check_can_deploy(hosts, deployment, context.request)
    packages.copy_from_hosts(hosts, deployment.release)
    package = hosts.data_host.call(DescribePackage(deployment.release))
    data_rules.reject_split_data(hosts.project, package)
    releases.provide_servers(hosts, builder, backup, package)
    return deployment, package


def stage_intact_backup(
    hosts: Hosts,
    options: restore.RestoreOptions,
    search: restore.Search,
    backup: restore.Backup,
    package: Package,
) -> tuple[restore.Backup, StagedBackup]:
    """Stage the backup, or the next best one for as long as the sources are damaged."""
    while True:
        try:
            staged = restore.stage_backup(hosts, options, search.sources, backup, package)
            return backup.adjust_to(staged), staged
        except SteadError as error:
            search.avoid_damage(error)
        backup = search.open_backup()
        confirm_plan(
            plan.describe_moments(backup, options),
            yes=hosts.assume_yes or not options.allows_differences,
        )


def prepare_protection(
    context: RunContext, package: Package, options: restore.RestoreOptions
) -> None:
    """Check the firewall and the access restriction, which the user can waive to end an outage."""
    unprepared = protection.find_unprepared_hosts(context.hosts)
    confirm_plan([], yes=True, notes=protection.plan_installs(unprepared))
    try:
        protection.prepare_hosts(context.hosts, unprepared)
        check_listen_address(context, package)
    except ConflictError as error:
        is_unenforceable = isinstance(error, protection.UnenforceableError)
        if not is_unenforceable and error.error_code != ErrorCode.NO_FIREWALL:
            raise
        if not context.request.force:
            error.next += f"; or, to accept that risk for now: {options.retry_command} --force"
            raise
        warn(str(error))
    server_logins.require_protection(context.hosts, package)


def run_cutover(
    context: RunContext,
    cutover: Cutover,
    operation: Restore,
    deployment: Deployment,
    package: Package,
    backup: restore.Backup,
    staged_backup: StagedBackup,
) -> None:
    """Switch from the live data to the staged backup, and start the deployment's release."""
    hosts = context.hosts
    project = hosts.project
    current_binds = [host.services[project.service].binds for host in hosts.running]
    # If the application stays on a host where it already runs, it keeps its port.
    taken_ports = (
        () if any(host in hosts.configured for host in hosts.running) else context.used_ports
    )
    binds = desired_state.choose_binds(project, package, current_binds[0] if current_binds else ())
    # The hosts run this command themselves if the client disconnects after the cutover commits.
    load_command = [
        "svc",
        "load",
        deployment.release,
        f"--name={project.service}",
        *format_options(desired_state.add_deadlines(application.get_load_options(hosts))),
        *(f"--bind={bind}" for bind in binds or [""]),  # An empty value means no binds.
    ]
    record = hosts.project_record
    known_generations = [
        record.generation,
        backup.newest_generation,
        removal.read_last_deployment(hosts).generation,
    ]
    _, now_s = backups.read_backup_state(hosts)  # Moments go by the data host's clock.
    record_changes = {
        "generation": generations.choose_next_generation(known_generations, now_s),
        "deployments": record.with_deployment(deployment, list_releases(hosts)).deployments,
        "abandoned": abandoned_hosts.list_after_restore(hosts),
    }

    def start_application() -> None:
        backing_services.start_stopped(hosts, package)
        config_changes = read_config_changes(hosts, package, taken_ports)
        backing_services.start_backing_services(
            hosts, deployment.release, package, context.used_ports
        )
        if not operation.from_environment:
            restore_settings.update_url_copies(hosts, staged_backup, package)
        application.start_restored(hosts, deployment.release, config_changes, binds)

    cutover.run(operation, record_changes, staged_backup, package, load_command, start_application)


def describe_other_changes(
    hosts: Hosts, staged_backup: StagedBackup, package: Package, options: restore.RestoreOptions
) -> list[str]:
    """Describe what a restore changes on a running site, apart from the data."""
    lines: list[str] = []
    target = hosts.data_host
    if (
        hosts.project.allows_separate_data
        and hosts.project_record.data_host not in ("", target.id)
        and (files := data.list_files(hosts, target))
    ):
        lines.append(
            f"move aside the files on {target.label} that are not in any backup: "
            f"{summarize_names(files)}"
        )
    if not options.origin and (
        names := restore_settings.list_changes(hosts, staged_backup, package)
    ):
        lines.append(
            f"revert the settings {summarize_names(names, limit=20)} to their values in the backup"
        )
    return lines


@contextmanager
def set_up_network(hosts: Hosts, cutover: Cutover) -> Iterator[None]:
    """Apply the `private-network` setting for a cutover, and revert that if it rolls back."""
    former_users = private_network.read_users(hosts)
    try:
        private_network.set_up(hosts, hosts.configured)
        yield
    except SteadError:
        if cutover.outcome is Outcome.ROLLED_BACK:
            # Report the original error rather than a failure to clean up.
            with suppress(SteadError):
                private_network.revert_users(hosts, former_users)
        raise


@contextmanager
def add_hosts_for_restore(
    context: RunContext, deployment: Deployment, old_record: Record, cutover: Cutover
) -> Iterator[None]:
    """Add the new hosts to the project for a cutover.

    If the cutover commits, save them in stead.toml. If it rolls back, remove them again.
    """
    hosts = context.hosts
    added = [
        host
        for host in hosts.configured
        if host.id not in old_record.hosts
        and not select_project_services(hosts.project.service, host.services)
    ]
    try:
        join_ring(context, deployment)
        # A rollout that waits for a lost host would never finish.
        if not removal.find_lost_hosts(hosts):
            application.await_rollout(hosts)
        yield
    except SteadError:
        if cutover.outcome is Outcome.ROLLED_BACK:
            # Report the original error rather than a failure to clean up.
            with suppress(SteadError):
                removal.revert_additions(hosts, added, old_record)
        raise
    finally:
        if cutover.outcome is Outcome.COMMITTED:
            removal.save_last_hosts(hosts)
            context.checkout.save()
