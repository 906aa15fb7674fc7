"""Apply a fleet file: build its services, plan, have the plan confirmed, and run it.

Start at `apply_to_target`. plan_inputs.py gathers the inputs, plan/planner.py turns them into the
steps of plan/plan_steps.py, and executor.py runs those steps. The *target* is the place where the
fleet runs, whose hosts have already been set up.

The central step publishes the file to the ring as a new *revision*. The hosts carry out everything
that follows from it, also if this command is interrupted. Running the command again resumes the
other steps.
"""

from __future__ import annotations

from contextlib import ExitStack, suppress

from msgspec.structs import replace

from stead.apply.confirmation import confirm_if_needed
from stead.apply.executor import Executor
from stead.apply.options import ApplyOptions
from stead.apply.packages.build_machines import BuildMachines
from stead.apply.packages.releases import BuildOptions
from stead.apply.plan_and_result_output import (
    show_plan,
    show_plan_without_ring,
    show_result,
    show_services,
)
from stead.apply.plan_inputs import BuiltFleet, build_fleet, read_plan
from stead.apply.ring import Ring
from stead.apply.target import Target
from stead.files.backup_and_data_settings import BackupEntry
from stead.files.fleet_file import FleetFile
from stead.plan.data_and_backups import describe_transfers
from stead.plan.fleet_plan import FleetPlan
from stead.plan.host_setup import HostSetup
from stead.plan.owner_change import find_project
from stead.plan.ring_state import RingState
from steadlib.cli.console import say, warn
from steadlib.errors import (
    ConflictError,
    ServiceError,
    SteadError,
    UnavailableError,
    joined,
    with_next,
)
from supervisor.fleet.core.owners import describe_revision
from supervisor.fleet.messages import GetFleet
from supervisor.model.host_file.host_plan import DesiredHost
lazy from stead.apply.image_volumes import add_missing_volumes
lazy from stead.apply.owner_change import take_over_project


def apply_fleet(fleet: FleetFile, options: ApplyOptions) -> int:
    """Apply a file through a supervisor that already runs, and return the exit code."""
    with ExitStack() as cleanup:
        machines = BuildMachines(fleet=fleet, cleanup=cleanup, assume_yes=options.yes)
        target = Target(
            ring=Ring.choose(options.root, fleet.owner), setup=HostSetup(), machines=machines
        )
        return apply_to_target(target, fleet, options)


def apply_to_target(
    target: Target, fleet: FleetFile, options: ApplyOptions, state: RingState | None = None
) -> int:
    """Apply a file, and again if the image of a generated plan turns out to need volumes.

    `state` is that of the ring, if the caller has just fetched it.
    """
    if options.projects:
        state = state or target.ring.fetch_state(fleet.aws_roles)
        if owner := find_project(fleet, state, options.projects):
            line, state = take_over_project(target, fleet, options, owner), None
            if options.dry_run:  # The further steps depend on this one.
                return show_plan_without_ring(fleet, [*target.setup.lines, line], (), options)
    try:
        return apply_once(target, fleet, options, state)
    except ServiceError:
        builds_sources = not (options.dry_run or options.is_rollback or options.builds.promotion)
        if not (builds_sources and add_missing_volumes(target.ring, fleet)):
            raise
    builds = replace(options.builds, rebuilt=(), refreshes=False)
    return apply_once(target, fleet, replace(options, rotated_secrets=(), builds=builds))


def apply_once(
    target: Target, fleet: FleetFile, options: ApplyOptions, state: RingState | None = None
) -> int:
    """Build, plan, confirm and run, and return the exit code."""
    built = build_fleet(target, fleet, options, state)
    if options.clone is not None:
        options = replace(options, clone=options.clone.with_sources(built.releases.source_paths))
    plan = make_plan(target, built, options)
    # On the first apply, a new depot may be empty, so the services cannot be validated yet.
    is_depot_new = bool(target.setup.depot_url) and not built.state.fleet.revision
    # `fleet.plans` are build recipes. A dry run skips their builds, which would fill the depot.
    has_skipped_builds = options.dry_run and bool(fleet.plans)
    if is_depot_new and plan.has_unchecked_groups and not has_skipped_builds:
        return publish_depot(target, fleet, options)
    show_plan(plan, built.releases.lines, options)
    setup = replace(target.setup, lines=(*target.setup.lines, *built.releases.lines))
    if options.dry_run:
        return show_result(plan, setup, plan.state.fleet.revision, options)
    confirm_plan(plan, options)
    finished: set[type] = set()
    while plan.is_preliminary:
        # This plan only has the hosts adopt the services that run without a fleet file, or only
        # changes the ring's lock or the rules of renamed sites. The other steps depend on that.
        if (kind := type(plan.steps[0])) in finished:
            raise ConflictError("the ring", "has changed meanwhile", next="apply the file again")
        finished.add(kind)
        Executor(target, plan, options).run()
        plan = plan_again(target, built, options)
        show_plan(plan, built.releases.lines, options)
        confirm_plan(plan, options)
    executor = Executor(target, plan, options)
    try:
        executor.run()
    finally:
        transfers = report_transfers(target.ring, plan, options)
    addresses = show_services(built.fleet, plan, executor.status) if executor.status else []
    # The hosts' checks miss some differences from the file, such as an unreadable secret. The
    # steps may have resolved those, so only a new plan can tell whether they remain.
    if plan.unreported_drift:
        next_plan = plan_again(target, built, replace(options, rotated_secrets=()))
        refuse_remaining_drift(next_plan, executor.revision)
    plan = replace(plan, notes=(*plan.notes, *transfers))
    return show_result(plan, setup, executor.revision, options, addresses)


def make_plan(target: Target, built: BuiltFleet, options: ApplyOptions) -> FleetPlan:
    plan = read_plan(target, built, options)
    return plan if options.restore is None else plan.with_restore(options.restore)


def plan_again(target: Target, built: BuiltFleet, options: ApplyOptions) -> FleetPlan:
    state = target.ring.fetch_state(built.fleet.aws_roles)
    return make_plan(target, replace(built, state=state), options)


def confirm_plan(plan: FleetPlan, options: ApplyOptions) -> None:
    """Raise an error unless the plan can be carried out, and the user accepts it."""
    if plan.obstacles:
        raise joined(plan.obstacles)
    confirm_if_needed(plan.list_lines(), options)
    options.before_steps(plan)


def refuse_remaining_drift(plan: FleetPlan, revision: int) -> None:
    if plan.unreported_drift:
        cause = f"is deployed, but differs from the file: {'; '.join(plan.unreported_drift)}"
        raise UnavailableError(describe_revision(plan.state.owner, revision), cause)


def report_transfers(ring: Ring, plan: FleetPlan, options: ApplyOptions) -> list[str]:
    """Show and return the moves and restores of services' data, including any lost writes."""
    messages = []
    may_have_data = plan.state.fleet.data or plan.publication.declaration.backups.place
    if plan.list_lines() and options.wait_s and may_have_data:
        with suppress(SteadError):
            messages = describe_transfers(plan.state, ring.send(GetFleet()).data)
    for message in messages:
        say(message)
    return messages


def publish_depot(target: Target, fleet: FleetFile, options: ApplyOptions) -> int:
    """Declare only the hosts and their new depot, so that the user can upload packages to it.

    The services would otherwise start unvalidated after that upload.
    """
    entries = target.setup.member_ids.keys() | set(fleet.ssh_hosts)
    bare = replace(
        fleet,
        hosts={entry: fleet.hosts[entry] for entry in entries},
        services={},
        plans={},
        secrets={},
        desired=DesiredHost(),
        backups=BackupEntry(),
    )
    bare_options = replace(options, wait_s=0, rotated_secrets=(), builds=BuildOptions())
    code = apply_to_target(target, bare, bare_options)
    error = UnavailableError(
        "the services",
        "are not declared yet, because the new depot lacks the packages to validate them",
        next="run stead pkg upload FILE --channel stable, and apply the file again",
    )
    if options.wait_s:
        raise error
    warn(with_next(error))
    return code
