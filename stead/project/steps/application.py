"""Deploy a release of the application to all hosts.

Hosts that already have the application loaded are updated by a rollout, a health-checked update in
batches. The application is then loaded on the remaining hosts.

A package's family is its ident without a version, such as `acme/web`. A service that was loaded
with a fully qualified ident is pinned, and takes no part in rollouts.

`hosts.configured` are the reachable hosts in stead.toml, and `hosts.connected` adds the reachable
hosts that were removed from it. `hosts.running` are the connected hosts that have the application
loaded, even if it is stopped. `host.send` sends a request to a host's supervisor, whereas
`host.call` runs an operation in the agent, the helper process that the client starts over SSH.
"""

from __future__ import annotations

import re
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext, suppress
from functools import partial
from typing import Final

from msgspec.structs import replace

from hart.ident import Ident
from hart.version import ident_key
from stead.files.project_file import Project
from stead.files.project_translation import compute_warm_up_s
from stead.hosts import running_jobs
from stead.hosts.host import map_concurrently
from stead.hosts.operations import ReadLogs
from stead.hosts.ring import GOSSIP_TIMEOUT_S, encode_config, wait_for_replication
from stead.missing_lines import MissingLine
from stead.project import desired_state, job_scopes, queries
from stead.project.agent_protocol.operations import DescribePackage, GetInventory, HideSecrets
from stead.project.hosts import Host, Hosts
from stead.project.steps import settings
from stead.project.steps.rollout_progress import skip_lost_hosts
from stead.project.stored_options import (
    ISOLATE_OPTION,
    format_options,
    matches_options,
    read_options,
)
from steadlib.cli.console import say
from steadlib.errors import (
    ConflictError,
    FormatError,
    InputError,
    NotFoundError,
    ServiceError,
    SteadError,
)
from steadlib.polling import poll_until
from supervisor.base.control.progress import WarningEvent, get_event
from supervisor.base.crash_output import strip_stack_trace
from supervisor.client.rollout_progress import show_progress
from supervisor.model.lifecycle.events import TRIAL_S
from supervisor.model.messages.deploy import GetRollout, ListRollouts, RolloutState, StartRollout
from supervisor.model.messages.service import (
    OPTION_SETTINGS,
    AwaitOutcome,
    LoadOptions,
    LoadService,
    StartService,
    UnloadService,
)
from supervisor.model.messages.service_status import GetStatus, ServiceRow
from supervisor.model.spec.spec import JobMode, ReconcileAction, ServiceSpec, reconcile
from supervisor.model.spec.update_policy import DEFAULT_POLICY

START_TIMEOUT_S: Final = 300

# Matches the Python and Ruby errors for a missing environment variable, such as
# `KeyError: 'SECRET_KEY'` and `key not found: "SECRET_KEY"`.
MISSING_VARIABLE: Final = re.compile(
    r"""(?:KeyError: '|key not found: ")(?P<name>[A-Z][A-Z0-9_]+)['"]"""
)
LOG_LINES: Final = 15


def get_load_options(hosts: Hosts) -> LoadOptions:
    """Return the load options for the project's settings."""
    return desired_state.build_options(
        hosts.project, hosts.project_record, isolate=hosts.is_isolated
    )


def require_supported_settings(hosts: Hosts) -> None:
    """Raise ConflictError if a setting needs isolation that the project lacks."""
    project = hosts.project
    if project.service_settings.get("aws_role") and not hosts.is_isolated:
        raise ConflictError(
            "the setting aws-role",
            "requires isolation, because other services could read the role's credentials",
            next="set isolate = true in stead.toml",
        )


def find_job_lines(hosts: Hosts) -> Iterator[MissingLine]:
    """Yield a line if the default would stop a job on some of the hosts that run it."""
    project, record = hosts.project, hosts.project_record
    if not project.jobs and desired_state.repeats_jobs(record, list_job_names(hosts)):
        yield MissingLine(
            line=f'jobs = "{JobMode.ONCE}"',
            reason=f"the scheduled jobs of {project.service} run on each of its hosts",
            alternative=f'jobs = "{JobMode.EACH_HOST}" to keep that',
        )


def list_job_names(hosts: Hosts) -> list[str]:
    """Return the names of the application's scheduled jobs."""
    services = (host.services.get(hosts.project.service) for host in hosts.connected)
    processes = (process for row in services if row for process in row.processes or ())
    return [process.process for process in processes if process.schedule]


def await_rollout(hosts: Hosts) -> None:
    """Wait for any rollout left running by a client that has disconnected."""
    reported_rollout_id = ""
    while hosts.running:
        try:
            rollout = hosts.running[0].send(GetRollout(group=hosts.project.group))
        except NotFoundError:  # The application is stopped, and has never had a rollout.
            break
        is_in_progress, rollout_id = rollout.is_unfinished, rollout.rollout_id
        if not is_in_progress:
            break
        if rollout.result in (RolloutState.PAUSED, RolloutState.HALTED):
            return  # The rollout is waiting for an operator, so let this command proceed.
        if rollout.can_skip and hosts.unreachable:
            skip_lost_hosts(hosts, hosts.running[0])
        if rollout_id != reported_rollout_id:
            say(f"waiting for the rollout of {rollout.to} by {rollout.by}")
            reported_rollout_id = rollout_id
        time.sleep(1)
        hosts.snapshots.clear()
    map_concurrently(hosts.running, Host.refresh_services)


def deploy(
    hosts: Hosts,
    release: str,
    config_changes: Mapping[str, object],
    binds: Sequence[str],
    message: str,
) -> None:
    """Deploy a release to all hosts, together with the configuration in `config_changes`."""
    project = hosts.project
    options = get_load_options(hosts)
    with explain_failure(hosts):
        if not hosts.running:
            start_on_first_host(hosts, release, config_changes, binds)
            config_changes = {}
        for host in hosts.running:
            # `desired` is the state that an operator requested, which is "up" or "down".
            if host.services[project.service].desired == "down":
                start_on_host(
                    hosts, host, StartService(name=project.service, wait_s=START_TIMEOUT_S), release
                )
        # A public port closes only after the rollout has added the domain that replaces it.
        old_options = read_options(hosts.project_record.options)
        apply_load_options(hosts, desired_state.keep_published(old_options, options))
        unpinned_releases = unpin_services(hosts)
        needs_rollout = has_other_desired_release(hosts, unpinned_releases)
        if (
            config_changes
            or needs_rollout
            or any(host.services[project.service].release != release for host in hosts.running)
        ):
            roll_out(hosts, release, config_changes, message)
        hosts.snapshots.clear()
        hosts.read_snapshots(partial(queries.iter_after_rollout, hosts, release=release))
        map_concurrently(hosts.running, Host.refresh_services)
        if not matches_options(hosts.project_record.options, options):
            apply_load_options(hosts, options)
        # Start the remaining hosts last, once the release has proved healthy on the others.
        start_on_other_hosts(hosts, release, binds)
        unpin_services(hosts)
        await_ready(hosts)


def start_restored(
    hosts: Hosts, release: str, config_changes: Mapping[str, object], binds: Sequence[str]
) -> None:
    """Start the unloaded application in a cutover, leaving the group's desired release unchanged.

    If the group wants another release, the application stays pinned. A rollback of the cutover
    thus has no rollout to undo, and no other release can migrate the restored data.
    """
    with explain_failure(hosts):
        start_on_first_host(hosts, release, config_changes, binds)
        start_on_other_hosts(hosts, release, binds)
        await_ready(hosts)


def start_on_first_host(
    hosts: Hosts, release: str, config_changes: Mapping[str, object], binds: Sequence[str]
) -> None:
    """Apply the configuration, which needs no rollout yet, and start on the data host."""
    if config_changes:
        settings.apply_config(hosts, hosts.data_host, hosts.project.group, config_changes)
    hosts.update_record(options=format_options(get_load_options(hosts)), changing=False)
    load_and_start(hosts, hosts.data_host, release, binds)


def start_on_other_hosts(hosts: Hosts, release: str, binds: Sequence[str]) -> None:
    settings.share_secrets(hosts, hosts.project.group)
    if new_hosts := [host for host in hosts.configured if host not in hosts.running]:
        wait_for_replication(hosts.running[0], new_hosts)
        map_concurrently(new_hosts, lambda host: load_and_start(hosts, host, release, binds))


def load_and_start(hosts: Hosts, host: Host, release: str, binds: Sequence[str]) -> None:
    ident = choose_ident(hosts, host, release)
    options = desired_state.add_deadlines(get_load_options(hosts))
    start_on_host(hosts, host, build_load_request(hosts, ident, binds, options), release)


def await_ready(hosts: Hosts) -> None:
    request = GetStatus(name=hosts.project.service, wait_s=START_TIMEOUT_S)
    map_concurrently(hosts.configured, lambda host: host.send(request))
    if not all(host.services[hosts.project.service].ready for host in hosts.running):
        hosts.snapshots.clear()


def await_outcome(hosts: Hosts) -> None:
    """Wait through the health-check period wherever no rollout has proved the application."""
    project = hosts.project
    period_s = project.health_check_period_s
    rows = [host.services[project.service] for host in hosts.running]
    if any(not process.schedule for row in rows for process in row.processes or ()):
        period_s = max(period_s, TRIAL_S)  # No visit shows whether a worker works.
    request = AwaitOutcome(services=[project.service], period_s=period_s, wait_s=START_TIMEOUT_S)

    def is_unproven(host: Host) -> bool:
        row = host.services[project.service]
        has_failed = row.failures or any(process.failures for process in row.processes or ())
        return host.has_started_application or bool(has_failed)

    def wait(host: Host) -> None:
        host.send(request, told=host.say)

    running = [host for host in hosts.configured if host in hosts.running]
    with explain_failure(hosts):
        map_concurrently(list(filter(is_unproven, running)), wait)


def build_load_request(
    hosts: Hosts, ident: str, binds: Sequence[str], options: LoadOptions
) -> LoadService:
    """Build a request to load the application with exactly these binds and wait for it."""
    # An empty string removes all binds.
    options = replace(options, name=hosts.project.service, binds=list(binds) or [""])
    return LoadService(ident=ident, options=options, wait_s=START_TIMEOUT_S, by=hosts.user_name)


def get_desired_release(hosts: Hosts, host: Host) -> str:
    """Return the release of the group's last successful rollout, or "" if there is none."""
    try:
        return host.send(GetRollout(group=hosts.project.group)).desired_release or ""
    except NotFoundError:
        return ""


def require_adopted_release(hosts: Hosts) -> None:
    """Raise ConflictError if a restore was interrupted before the group adopted its release."""
    if hosts.project_record.unfinished_restore and find_pinned(hosts):
        project = hosts.project
        raise ConflictError(
            project.service, "has an unfinished restore", next=project.format_command("up")
        )


def find_pinned(hosts: Hosts) -> dict[Host, Ident]:
    return {
        host: Ident.parse(ident)
        for host in hosts.running
        if (ident := host.services[hosts.project.service].ident) and Ident.parse(ident).is_full
    }


def could_replace_release(hosts: Hosts, host: Host, release: str) -> bool:
    """Return whether the group's last rollout could move a member to another release."""
    try:
        rollout = host.send(GetRollout(group=hosts.project.group))
    except NotFoundError:
        return False
    return rollout.is_unfinished or (rollout.desired_release or release) != release


def adopt_restored_release(hosts: Hosts, release: str) -> None:
    """Make the restored release the group's desired release, without a way back.

    The previous release must not return, because its release hook would migrate the restored data.
    """
    host = hosts.choose_running_host()
    if not could_replace_release(hosts, host, release):
        return
    say(f"making {format_short_release(release)} the desired release")
    request = StartRollout(
        group=hosts.project.group,
        release=release,
        config=host.services[hosts.project.service].config or None,
        despite=True,
        now=True,
        settled=True,
        why=f"restore of backup {hosts.project_record.restored_backup}",
        by=hosts.user_name,
    )
    host.send(request)
    wait_for_replication(host, hosts.running)
    await_rollout(hosts)


def choose_ident(hosts: Hosts, host: Host, release: str) -> str:
    """Return the ident that a host must load in order to start `release`.

    Return the family, such as `acme/web`, if the host would resolve it to `release`. Otherwise
    return `release` itself. The family is preferred because a fully qualified ident pins the
    service, and `unpin_services` must then restart it.

    A host resolves a family to the release of the last successful rollout. If there was none, it
    uses its newest installed release, which may belong to another environment.
    """
    if hosts.project_record.unfinished_restore and could_replace_release(hosts, host, release):
        return release
    family = Ident.parse(release).family
    installed = [
        ident
        for ident in map(Ident.parse, host.call(GetInventory()).installed)
        if ident.family == family
    ]
    resolved_release = get_desired_release(hosts, host) or str(max(installed, key=ident_key))
    return str(family) if resolved_release == release else release


def unpin_services(hosts: Hosts) -> set[str]:
    """Unpin services so that they take part in rollouts, keeping their current release.

    Return the releases to which the services were pinned.
    """
    service = hosts.project.service
    pinned = find_pinned(hosts)
    releases = {str(ident) for ident in pinned.values()}
    if hosts.project_record.unfinished_restore:
        for release in releases:
            adopt_restored_release(hosts, release)
    options = LoadOptions(name=service, strategy="rolling")
    map_concurrently(
        pinned,
        lambda host: host.send(
            LoadService(ident=str(pinned[host].family), options=options, force=True)
        ),
    )
    map_concurrently(pinned, Host.refresh_services)
    return releases


def has_other_desired_release(hosts: Hosts, unpinned_releases: set[str]) -> bool:
    """Return whether services were unpinned and the group's desired release is a different one."""
    if not unpinned_releases:
        return False
    desired_release = get_desired_release(hosts, hosts.running[0])
    return desired_release != "" and desired_release not in unpinned_releases


def apply_load_options(hosts: Hosts, options: LoadOptions) -> None:
    """Apply changed load options, such as resource limits, to one host at a time.

    Rollouts cannot change these options. If a host fails, revert the hosts changed so far. If the
    application has never been healthy, keep the new options, because the rest of the deployment may
    fix it.
    """
    service = hosts.project.service
    old_options = hosts.project_record.options
    # A host rolls back on its own if the application fails soon after it has become ready.
    has_other_isolation = (hosts.project.isolate is not None or hosts.is_isolated) and any(
        host.services[service].is_isolated != hosts.is_isolated for host in hosts.running
    )
    # `changing` is true if an earlier attempt was interrupted or failed.
    may_differ_on_hosts = hosts.project_record.changing or has_other_isolation
    if has_other_isolation and not hosts.is_isolated:
        old_options = (*old_options, ISOLATE_OPTION)
    if matches_options(old_options, options) and not may_differ_on_hosts:
        return
    new_options = format_options(options)
    wait_s = START_TIMEOUT_S + options.warm_up_s if has_ever_been_healthy(hosts) else 0

    def load(host: Host, old: ServiceSpec, new: ServiceSpec) -> None:
        # Repeat the project's settings, because the host may roll back after its spec was read.
        keys = [item.key for name, item in OPTION_SETTINGS.items() if name in options.settings()]
        changes = LoadOptions.between(old, new, always=keys)
        request = build_load_request(hosts, str(new.ident), list(map(str, new.binds)), changes)
        if may_differ_on_hosts or reconcile(old, new).action is ReconcileAction.REPLACE:
            host.has_started_application = True
        host.send(replace(request, force=True, wait_s=wait_s))

    if has_other_isolation:  # Jobs stop when their files get another owner.
        running_jobs.finish(job_scopes.select_project(hosts))
    # Record both sets of options, so that the next command can finish an interrupted change.
    hosts.update_record(options=tuple(dict.fromkeys((*old_options, *new_options))), changing=True)
    changed: list[tuple[Host, ServiceSpec, ServiceSpec]] = []
    try:
        for host in hosts.running:
            if has_other_isolation:  # Another run may have begun in the meantime.
                running_jobs.finish(running_jobs.Scope({host: [service]}, hosts.job_wait_s))
            if (current := host.read_specs().get(service)) is None:
                raise FormatError(
                    f"the spec of {service} on {host.label}",
                    "cannot be read",
                    next="on that host, run: stead sup status",
                )
            desired = desired_state.merge_spec(current, read_options(old_options), options)
            # After an interruption, the request waits for a host that already has the spec.
            if desired != current or may_differ_on_hosts:
                host.say(f"applying the settings in stead.toml to {service}")
                changed.append((host, current, desired))
                load(host, current, desired)
    except InputError, ServiceError:
        for host, previous, failed in reversed(changed):
            # Report the original error rather than a failure to revert.
            with suppress(InputError, ServiceError):
                load(host, failed, previous)
        hosts.update_record(options=old_options)
        raise
    hosts.update_record(options=new_options, changing=False)


@contextmanager
def unload_and_revert_on_failure(hosts: Hosts, reason: str) -> Iterator[None]:
    """Unload the application on all hosts for a change that a rollout cannot make.

    The reverse proxy holds requests in the meantime. If the block fails, restore the application's
    previous state, unless it has never been healthy.
    """
    project = hosts.project
    options = hosts.project_record.options
    can_revert = has_ever_been_healthy(hosts)
    rows = {host: host.services[project.service] for host in hosts.running}
    previous_config = settings.read_applied_config(hosts.data_host, project.group)
    running_jobs.finish(job_scopes.select_project(hosts))
    say(f"restarting {project.service} on all hosts: {reason}")
    unload(hosts)
    try:
        yield
    except (InputError, ServiceError) as error:
        if not can_revert:
            raise
        unload(hosts)
        settings.apply_config(hosts, hosts.data_host, project.group, previous_config, replace=True)
        wait_for_replication(hosts.data_host, [*rows])
        hosts.update_record(options=options)
        previous_options = desired_state.add_deadlines(read_options(options))

        def start_previous_release(host: Host) -> None:
            row = rows[host]
            request = build_load_request(hosts, row.release or "", row.binds, previous_options)
            # An empty `release` makes `start_on_host` ignore a failure of the previous release.
            start_on_host(hosts, host, request, release="")

        map_concurrently(rows, start_previous_release)
        unpin_services(hosts)
        error.cause = f"{error.data.get('cause', error.cause)}\n{describe_serving_release(hosts)}"
        raise


def has_ever_been_healthy(hosts: Hosts) -> bool:
    """Return whether the application has ever been healthy on any host."""
    return any(
        host.services[hosts.project.service].has_served is not False for host in hosts.running
    )


def describe_serving_release(hosts: Hosts) -> str:
    """Describe which release is still serving requests after a failure."""
    rows = [host.services[hosts.project.service] for host in hosts.running]
    ready_releases = [row.release for row in rows if row.ready and row.release]
    if not ready_releases:
        return "no release is serving"
    return (
        f"{format_short_release(ready_releases[0])} is still serving on {len(ready_releases)} of "
        f"{len(hosts.running)} hosts"
    )


def unload(hosts: Hosts) -> None:
    """Unload the application on all hosts.

    Stopping it is not enough. A stopped group accepts no configuration, because no member can roll
    it out.
    """
    map_concurrently(
        hosts.running, lambda host: host.send(UnloadService(name=hosts.project.service))
    )
    map_concurrently(hosts.connected, Host.refresh_services)
    # Wait until the cluster knows that the group has no members left.
    deadline = time.monotonic() + GOSSIP_TIMEOUT_S
    for _ in poll_until(deadline, 0.1):
        rows = hosts.data_host.send(ListRollouts()).groups
        if not any(row.group == hosts.project.group and row.members for row in rows):
            break


def start_on_host(
    hosts: Hosts, host: Host, request: LoadService | StartService, release: str
) -> None:
    """Start the application on a host.

    Ignore a failure of any release other than `release`, because the rollout will replace it.
    """

    def show_slow_start(message: str) -> None:
        if isinstance(event := get_event(message), WarningEvent) and event.is_slow_start:
            host.say(message)

    host.say(f"starting {hosts.project.service}")
    host.has_started_application = True
    try:
        settings.start_and_supply_missing_values(
            hosts, host, lambda: host.send(request, told=show_slow_start)
        )
    except ServiceError:
        host.refresh_services()
        row = host.services.get(hosts.project.service)
        if row is None or row.release in (release, None):
            raise
    host.refresh_services()


def roll_out(
    hosts: Hosts, release: str, config_changes: Mapping[str, object], message: str
) -> None:
    project = hosts.project
    host = hosts.choose_running_host()
    wait_for_replication(hosts.data_host, [host])
    # A rollout takes either the text of a configuration change or an existing version's number.
    config_version = None
    if not config_changes:
        # Ask the service for its version, because the last rollout does not know about changes
        # applied while the application was unloaded.
        config_version = host.services[project.service].config or None
    say(f"rolling out {format_short_release(release)}")
    policy = choose_rollout_policy(hosts, release)
    config_text = encode_config(project.group, config_changes) if config_changes else None
    request = StartRollout(
        group=project.group,
        release=release,
        body=config_text,
        config=config_version,
        policy=policy or None,
        despite=True,  # Deploy the release even if it was rolled back before.
        why=message,  # The reason that the rollout history shows.
        by=hosts.user_name,
        wait_s=settings.compute_rollout_timeout_s(hosts),
    )

    def send() -> None:
        with report_interrupt(project), show_progress(indent="  ") as on_progress:
            traffic = host.send(request, told=on_progress).traffic
        if traffic and traffic.is_unverified:
            say(f"  {traffic.describe()}")
            say(f"  the hosts keep watching, and {project.format_command('status')} reports errors")

    settings.start_and_supply_missing_values(hosts, host, send)


def choose_rollout_policy(hosts: Hosts, release: str = "") -> dict[str, object]:
    """Return the policy for rolling out `release`. Omit `release` for a configuration change."""
    # Until the options in stead.toml have been applied, the hosts may be using a different warm-up
    # period or too short a deadline, so keep the default policy.
    project, applied = hosts.project, read_options(hosts.project_record.options)
    period_s = project.health_check_period_s
    is_too_short = period_s >= DEFAULT_POLICY.deadline_s and period_s > desired_state.read_period_s(
        applied
    )
    if is_too_short or applied.warm_up_s != compute_warm_up_s(project):
        return {}
    for host in hosts.running:
        current_release = host.services[hosts.project.service].release
        new_package = (
            host.call(DescribePackage(release)) if release not in ("", current_release) else None
        )
        if current_release is None or not desired_state.can_overlap(
            host.call(DescribePackage(current_release)), new_package
        ):
            return {}
    return choose_overlap_policy(hosts)


def choose_rollback_policy(hosts: Hosts) -> dict[str, object]:
    """Return the policy for a rollback.

    The policy of the original rollout is not reused. Hosts that were updated together may no longer
    have room to run the old and the new instance side by side.
    """
    default_batch_size = str(hosts.project.rollout_batch_size or 1)
    overlap_policy = choose_overlap_policy(hosts)
    policy = {"max_unavailable": overlap_policy.get("max_unavailable", default_batch_size)}
    # The earlier release has served before, and users are waiting for it.
    options = read_options(hosts.project_record.options)
    if "traffic_check" in (options.policy or {}):
        policy["traffic_check"] = "off"
    # A rollback inherits the timing of the last rollout, whose deadline may be too short.
    if desired_state.compute_deadline_s(options) > DEFAULT_POLICY.deadline_s:
        spec = hosts.choose_running_host().read_specs().get(hosts.project.service)
        if spec is not None:
            policy["min_healthy_time"] = f"{spec.policy.min_healthy_s:.3f}s"
            policy |= desired_state.choose_deadlines(spec.policy, options, options)
    return policy


def choose_overlap_policy(hosts: Hosts) -> dict[str, object]:
    """Choose a rollout policy based on whether each host keeps serving during an update."""
    rows = map_concurrently(
        hosts.running,
        lambda host: host.send(GetStatus(name=hosts.project.service, overlap=True))[0],
    )
    unreachable = set(map(str, hosts.unreachable)) - set(hosts.project_record.abandoned)
    overlaps = [bool(row.can_overlap) for row in rows] + [False] * len(unreachable)
    return desired_state.choose_rollout_options(hosts.project, overlaps)


def require_same_binds(hosts: Hosts, host: Host, release: str) -> None:
    """Raise ConflictError if the release to roll back to needs different binds.

    A rollback keeps the current binds, and a release only starts with the binds that it declares.
    """
    current_binds = sorted(host.services[hosts.project.service].binds)
    package = host.call(DescribePackage(release))
    if desired_state.choose_binds(hosts.project, package, current_binds) != current_binds:
        next_step = f"check out its commit, then run {hosts.project.format_command('up')} --force"
        raise ConflictError(
            f"rollback to {format_short_release(release)}",
            "is not possible: that release depends on different services",
            next=next_step,
        )


def format_short_release(release: str) -> str:
    ident = Ident.parse(release)
    return f"{ident.version}/{ident.release}"


@contextmanager
def report_interrupt(project: Project, *, is_rollback: bool = False) -> Iterator[None]:
    """On Ctrl-C, tell the user that the hosts will continue the rollout on their own."""
    try:
        yield
    except KeyboardInterrupt:
        action = "rollback" if is_rollback else "rollout"
        say(f"\ninterrupted, but a {action} that has started continues on the hosts")
        say(f"  to follow it: {project.format_command('status')}")
        if not is_rollback:
            say(f"  to roll it back: {project.format_command('rollback')}")
        raise


@contextmanager
def explain_failure_or_interrupt(hosts: Hosts) -> Iterator[None]:
    """Explain a failure of a change and, if the application is running, an interruption."""
    with (
        explain_failure(hosts),
        report_interrupt(hosts.project) if hosts.running else nullcontext(),
    ):
        yield


@contextmanager
def explain_failure(hosts: Hosts) -> Iterator[None]:
    """Re-raise a ServiceError with its cause, the log tail and the release that is serving."""
    try:
        yield
    except ServiceError as error:
        project = hosts.project
        lines: list[str] = []
        hosts.snapshots.clear()
        with suppress(SteadError):
            map_concurrently(hosts.connected, Host.refresh_services)
            rows = {host: host.services[project.service] for host in hosts.running}
            lines = read_failure_log(hosts, find_failed_host(hosts, rows))
        summary = str(error.data.get("summary") or error.cause)
        messages = [summary if lines else error.cause, *lines]
        if process := error.data.get("process"):
            messages = [f"process {process} {error.cause}"]
        # Redact secrets, because the output may end up in a CI log.
        headline, *lines = hosts.data_host.call(HideSecrets(group=project.group, texts=messages))
        cause = "\n".join([headline, *(f"  | {line}" for line in lines if line not in headline)])
        missing_variable = MISSING_VARIABLE.search(headline)
        if missing_variable:
            next_step = f"{project.format_command('set')} {missing_variable['name']}"
        elif process:
            next_step = f"{project.format_command('logs')} --process {process}"
        else:
            next_step = project.format_command("logs") + (" --failed" if lines else "")
        failure = ServiceError(
            project.service, f"{cause}\n{describe_serving_release(hosts)}", next=next_step
        )
        failure.data = {"cause": cause}
        raise failure from None


def find_failed_host(hosts: Hosts, rows: Mapping[Host, ServiceRow]) -> Host | None:
    """Return a host that gave a reason for failing the rollout, or else one that is not ready."""
    if not rows:
        return None
    any_host = next(iter(rows))
    member_reports = any_host.send(GetRollout(group=hosts.project.group)).rows
    failed_members = [
        report.member
        for report in member_reports
        if report.reason and report.step.startswith(("failed", "reverted"))
    ]
    for host in rows:
        if host.member_id in failed_members:
            return host
    return next((host for host in rows if not rows[host].ready), None)


def read_failure_log(hosts: Hosts, host: Host | None) -> list[str]:
    """Return the last log lines of the failed start, without timestamps."""
    if host is None:
        return []
    log = bytearray()
    host.call(ReadLogs(hosts.project.service, failed=True), sink=log.extend)
    texts = [line.partition(" ")[2] for line in log.decode(errors="replace").splitlines()]
    lines = [text for text in texts if text.strip() and not text.startswith("# ")]
    return strip_stack_trace(lines, LOG_LINES)[-LOG_LINES:]
