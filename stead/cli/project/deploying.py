"""Deploy a project: translate `stead.toml` into a fleet file, and apply that like any other.

The file is translated twice. The first translation has only the application, and sets up the hosts.
The second one has the servers that the plan binds, and the choices that the ring has recorded.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Collection
from contextlib import redirect_stdout, suppress
from typing import cast

from msgspec.structs import replace

from stead.apply.confirmation import has_terminal
from stead.apply.main_flow import apply_to_target
from stead.apply.options import ApplyOptions
from stead.apply.outdated_checkout import Clone, UndoPolicy, find_clone
from stead.apply.package_needs import fetch_needs
from stead.apply.packages.building import BuildJob
from stead.apply.packages.releases import BuildOptions
from stead.apply.packages.source_hash import lacks_plan
from stead.apply.plan_inputs import build_fleet
from stead.apply.service_summary import list_other_addresses
from stead.apply.target import Target
from stead.cli.project import last_deployment
from stead.cli.project.checkout_checks import confirm_takeover, refuse_unversioned_sources
from stead.cli.project.connecting import list_declared_binds, translate_for_ring
from stead.cli.project.conversion import convert_if_needed, is_converting
from stead.cli.project.data_checks import refuse_shared_memcached
from stead.cli.project.first_plan import review_first_plan
from stead.cli.project.first_starts import watch_first_starts
from stead.cli.project.hints import advise_for_project
from stead.cli.project.host_changes import HostChange, refuse_reverted_settings
from stead.cli.project.host_departure import NO_HOST_OPTIONS, HostOptions
from stead.cli.project.leaving_data import accept_missing_data
from stead.cli.project.overridden_variables import refuse_overridden_variables
from stead.cli.project.plan_preview import PlanPreview, preview_plan
from stead.cli.project.result import Result
from stead.cli.project.server_restarts import confirm_server_restarts, require_refreshed_servers
from stead.cli.project.variable_store import VariableStore, ask_for_required
from stead.clones import get_deployer_name
from stead.files.backup_and_data_settings import BackupEntry
from stead.files.fleet_file import FleetFile
from stead.files.project_directory import ProjectDirectory
from stead.files.project_translation import Circumstances, translate
from stead.plan.declaration import list_origin_keys
from stead.plan.fleet_plan import FleetPlan
from stead.plan.placement import build_layout
from stead.plan.ring_state import RingState
from stead.project_location import PROJECT_FILE
from stead.targets.ssh.apply import open_target, require_upgraded_hosts
from stead.targets.ssh.connections import Connections
from stead.targets.ssh.setup import Setup
from steadlib.errors import ConfigError, ServiceError, SteadError, UnavailableError
from steadlib.limits import FLEET_WAIT_S
from supervisor.fleet.core.declaration import parse_spec
from supervisor.fleet.core.project_history import Command
from supervisor.fleet.messages import FleetState, GetFleet
from supervisor.fleet.project_messages import RecordRestore
lazy from stead.cli.project.backing_up import back_up_before_upgrade
lazy from stead.cli.project.data_move import bring_combined_backups
lazy from stead.cli.project.deleted_backups import renew_deleted_repositories

# What a command does once the hosts are set up. It returns the file and the options to apply.
type Adjustment = Callable[
    [Target, FleetFile, ApplyOptions, RingState], tuple[FleetFile, ApplyOptions]
]


def build_options(builds: BuildOptions, *, yes: bool) -> ApplyOptions:
    """Return the options of a project's deployment, which also repeats one that has failed."""
    return ApplyOptions(
        root=None,
        dry_run=False,
        yes=yes,
        can_prompt=has_terminal(),
        confirms_only_risks=True,
        as_json=False,
        wait_s=FLEET_WAIT_S,
        retry=True,
        requires_upgrade=True,
        builds=builds,
    )


def deploy(
    checkout: ProjectDirectory,
    options: ApplyOptions,
    *,
    force: bool,
    command: str = "up",
    hosts: HostOptions = NO_HOST_OPTIONS,
    adjust: Adjustment | None = None,
) -> Result:
    """Set up the hosts, build and apply. Only the caller writes to standard output."""
    project, path = checkout.project, str(checkout.path / PROJECT_FILE)
    undo_policy = UndoPolicy.ALLOW if force else UndoPolicy.REFUSE
    builds = replace(options.builds, depot_url=project.depot_url)
    options = replace(options, clone=find_clone(path, undo_policy), builds=builds)
    advise_for_project(project)
    with (
        redirect_stdout(sys.stderr),
        Connections(translate(project, checkout.path, Circumstances())) as connections,
    ):
        connections.command_title = f"`stead {command}` of {project.service}"
        change = HostChange(checkout, connections, hosts, yes=options.yes, force=force)
        change.prepare(options)
        if command == Command.UP:
            options = replace(options, builds=review_first_plan(checkout, connections, builds))
        setup = Setup(connections, assume_yes=options.yes)
        target = open_target(setup, options, store_ring_key=None)
        assert isinstance(target, Target)  # Only a dry run has none.
        is_restore = command == Command.RESTORE
        state = convert_if_needed(
            checkout, target, is_restore=is_restore, may_leave_data=hosts.may_leave_data
        )
        has_same_hosts = state.fleet.declaration.hosts.keys() == connections.fleet.hosts.keys()
        if is_restore and is_converting(state) and has_same_hosts:
            state = _declare_backups(checkout, target, options, state)
        change.review(state)
        change.accept_outdated_data(target.ring, state)
        if command == Command.UP:
            options = replace(
                options, clone=_accept_checkout(checkout, state, options, undo_policy)
            )
            _repair_backups(target, state)
        clone = options.clone
        if hosts.keeps_releases:
            options, binds = _pin_running_releases(checkout, options, state, change.lost_data)
            author = get_deployer_name(checkout.path)
            options = replace(options, command=Command(command), author=author)
        else:
            _provide_plan(target, state, options)
            binds, connected_variables = preview_plan(checkout.path) or _inspect_build(
                checkout, target, options, state
            )
            if not force:
                refuse_overridden_variables(project, state, connected_variables)
        refuse_shared_memcached(project, binds)

        def before_steps(plan: FleetPlan) -> None:
            if hosts.keeps_releases and clone is not None and not force:
                refuse_reverted_settings(clone, plan)
            _confirm_refresh(plan, options)
            change.end_jobs(plan)
            back_up_before_upgrade(target.ring, plan)
            if change.departure is not None:
                bring_combined_backups(target, fleet, plan.state)
            _save_additions(checkout)

        options = replace(options, before_steps=before_steps, expels_hosts=not change.departure)
        fleet = translate_for_ring(checkout, state, binds)
        options = replace(options, rotated_secrets=change.choose_rotations(state, fleet))
        if adjust is not None:
            fleet, options = adjust(target, fleet, options, state)
            state = target.ring.fetch_state()
        connections.fleet = target.machines.fleet = fleet = change.add_unstopped_hosts(fleet)
        try:
            abandoned = change.lost_data if adjust is None else ()
            _apply(checkout, target, fleet, options, state, abandoned)
            checkout.save()
            watch_first_starts(project, connections, target.ring, state)
        except SteadError as error:
            _save_published_hosts(checkout, target, fleet, state)
            change.finish_after_failure(error)
            raise
        deployed = target.ring.send(GetFleet())
        last_deployment.record(checkout, deployed)
        change.finish(state)
        if adjust is None and deployed.unfinished_restore is not None:
            target.ring.send(RecordRestore(restore=None))
        require_upgraded_hosts(setup, options)
        require_refreshed_servers(project, list(target.machines.failed_refreshes.values()))
        return _build_result(checkout, fleet, deployed)


def _repair_backups(target: Target, state: RingState) -> None:
    if any(status.problem for status in state.fleet.data):
        with suppress(SteadError):  # The deployment's verdict reports the backups that still fail.
            renew_deleted_repositories(target.ring, target.machines.fleet, state)


def _confirm_refresh(plan: FleetPlan, options: ApplyOptions) -> None:
    if options.builds.refreshes:
        planned = plan.publication.declaration
        confirm_server_restarts(plan.state.fleet.declaration, planned, yes=options.yes)


def _accept_checkout(
    checkout: ProjectDirectory, state: RingState, options: ApplyOptions, undo_policy: UndoPolicy
) -> Clone | None:
    """Create `stead.toml` if it is new, and return the clone from which `stead up` deploys."""
    confirm_takeover(checkout, state.fleet, yes=options.yes)
    clone = options.clone
    if not (state.fleet.revision and checkout.previous_text):
        checkout.save()  # If the build stops, its advice needs the hosts.
        clone = find_clone(str(checkout.path / PROJECT_FILE), undo_policy)
    if undo_policy is UndoPolicy.REFUSE:
        refuse_unversioned_sources(clone, state.fleet)
    return clone


def _declare_backups(
    checkout: ProjectDirectory, target: Target, options: ApplyOptions, state: RingState
) -> RingState:
    """Complete a conversion with the running releases, so that the hosts can read the backups."""
    options, binds = _pin_running_releases(checkout, options, state, lost=())
    target.machines.fleet = translate_for_ring(checkout, state, binds)
    with suppress(ServiceError):  # The restore may be what repairs the application.
        apply_to_target(target, target.machines.fleet, options, state)
    return target.ring.fetch_state()


def _save_additions(checkout: ProjectDirectory) -> None:
    """Save a confirmed domain or database now, or a repetition without options would remove it."""
    keys = set(checkout.changed_keys)
    if "hosts" not in keys and not keys.isdisjoint(("domains", "database")):
        checkout.save()


def _save_published_hosts(
    checkout: ProjectDirectory, target: Target, fleet: FleetFile, earlier: RingState
) -> None:
    """Save the file if the ring has taken its other hosts, which the next command must not undo."""
    with suppress(SteadError):
        declared = target.ring.send(GetFleet()).declaration.hosts.keys()
        if declared == fleet.hosts.keys() != earlier.fleet.declaration.hosts.keys():
            checkout.save()


def _pin_running_releases(
    checkout: ProjectDirectory, options: ApplyOptions, state: RingState, lost: Collection[str]
) -> tuple[ApplyOptions, tuple[str, ...]]:
    """Return the options that keep what runs, and the names of the application's binds.

    After a failed deployment, that is not what the ring declares. The revision gets no commit,
    because the releases are not built from this checkout. The package of a server whose data is
    `lost` may be lost too, so that one can be built again.
    """
    project, declaration = checkout.project, state.fleet.declaration
    pinned = {
        name: state.get_group(state.get_declared_group(name)).good_release or release
        for name, release in declaration.list_built_releases().items()
        if name == project.service or name not in lost
    }
    spec = state.get_group(project.group).spec or declaration.services[project.service].spec
    binds = tuple(bind.name for bind in parse_spec(spec).binds)
    return replace(options, clone=None, builds=replace(options.builds, pinned=pinned)), binds


def _apply(
    checkout: ProjectDirectory,
    target: Target,
    fleet: FleetFile,
    options: ApplyOptions,
    state: RingState,
    abandoned: tuple[str, ...],
) -> None:
    """Apply the file. The `abandoned` services start without the data that a lost host has."""
    if not abandoned:
        _apply_with_required_values(checkout, target, fleet, options, state)
        return
    _apply_with_required_values(checkout, target, fleet, replace(options, wait_s=0), state)
    accept_missing_data(target.ring, abandoned, options.wait_s)
    apply_to_target(target, fleet, replace(options, rotated_secrets=()))


def _apply_with_required_values(
    checkout: ProjectDirectory,
    target: Target,
    fleet: FleetFile,
    options: ApplyOptions,
    state: RingState,
) -> None:
    """Apply the file, and again after asking for the variables that the release requires."""
    try:
        apply_to_target(target, fleet, options, state)
    except ConfigError as error:
        if not (keys := cast("list[str]", error.data.get("missing_keys"))):
            raise
        changes = ask_for_required(checkout.project, keys, can_prompt=options.can_prompt)
        readers = target.setup.member_ids.values()
        VariableStore(checkout, target.ring, target.ring.fetch_state(), readers).change(changes)
        apply_to_target(target, fleet, options)


def _provide_plan(target: Target, state: RingState, options: ApplyOptions) -> None:
    """Generate the application's plan, or let it follow --image or --native, to learn its binds."""
    fleet, builds = target.machines.fleet, options.builds
    ((name, plan),) = ((name, plan) for name, plan in fleet.plans.items() if not plan.is_shipped)
    systems = {
        entry: state.members[member_id].system
        for entry, member_id in target.setup.member_ids.items()
        if member_id in state.members
    }
    architecture = min(system.target for system in systems.values())
    if not builds.pinned and (builds.choice.changes_plan or lacks_plan(plan, architecture)):
        job = BuildJob(fleet, target.machines, name, architecture, systems, choice=builds.choice)
        job.open_builder(builds.accepted, (), sandbox=builds.sandbox).prepare_plan()


def _inspect_build(
    checkout: ProjectDirectory, target: Target, options: ApplyOptions, state: RingState
) -> PlanPreview:
    """Build a plan that cannot be read in advance, such as a plan.sh, and read its package."""
    binds = list_declared_binds(checkout.project, state)
    fleet = target.machines.fleet = translate_for_ring(checkout, state, binds)
    # The deployment finds this build again, unless it refreshes the runtimes.
    options = replace(options, builds=replace(options.builds, refreshes=False))
    built = build_fleet(target, replace(fleet, backups=BackupEntry()), options, state)
    layout = build_layout(built.fleet, built.state, target.setup)
    keys = list_origin_keys(built.fleet, built.releases.records)
    needs = fetch_needs(target.ring, built.fleet, layout, built.state, keys)
    if (service := checkout.project.service) not in needs:
        cause = "is built, but no host can read its package"
        raise UnavailableError(service, cause, next=checkout.project.format_command("up"))
    return PlanPreview(binds=needs[service].servers, connections=needs[service].connections)


def _build_result(checkout: ProjectDirectory, fleet: FleetFile, state: FleetState) -> Result:
    project = checkout.project
    source = next((item.checkout for item in reversed(state.history) if item.checkout), None)
    return Result(
        service=project.service,
        release=str(state.declaration.services[project.service].parse().ident),
        commit=source.commit if source is not None else None,
        has_uncommitted_changes=source is not None and source.dirty,
        hosts=list(map(str, project.hosts)),
        addresses=[url.removesuffix("/") for url in list_other_addresses(fleet, changed=())],
    )
