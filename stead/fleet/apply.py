"""Apply a fleet file: check it, show the plan, publish it and wait for the outcome.

Configuration is written before the declaration, so that services have it at their first start.
secrets/plan.py explains when secrets and their readers change. Each step follows from the ring's
state, so running the command again resumes.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import Struct
from msgspec.structs import replace

from stead.fleet import placement
from stead.fleet.checks import check_hosts, check_references, warn_about_loopback_binds
from stead.fleet.commits import Clone, plan_undo
from stead.fleet.configuration import ConfigPlan
from stead.fleet.electors import plan_electors
from stead.fleet.fleet_file import FleetFile
from stead.fleet.placement import HostSetup
from stead.fleet.ring import Ring, RingState
from stead.fleet.secrets.plan import SecretPlan, plan_secrets
from stead.fleet.secrets.rotation import warn_about_outages
from stead.fleet.secrets.runner import SecretRunner, read_inputs
from stead.fleet.steps import Step, StepLog, confirm, show_steps
from steadlib.cli.console import say, show_json, warn
from steadlib.errors import (
    EXIT_DIFFERS,
    InputError,
    UnavailableError,
    joined,
    with_next,
)
from steadlib.listing import summarize_names
from supervisor.cli.host.host_plan import DesiredHost
from supervisor.features.fleet.core.declaration import Declaration
from supervisor.features.fleet.messages import AwaitFleet, PublishFleet


class ApplyOptions(Struct, frozen=True, kw_only=True):
    root: str | None
    dry_run: bool
    yes: bool
    can_prompt: bool
    as_json: bool
    wait_s: float
    rotated_secrets: tuple[str, ...] = ()
    clone: Clone | None = None  # None if the file is not in Git.


class FleetPlan(Struct, frozen=True, kw_only=True):
    """The steps that apply a file. `drift` describes the differences that no step resolves."""

    state: RingState
    declaration: Declaration
    config: ConfigPlan
    secrets: SecretPlan
    steps: list[Step]
    drift: list[str]
    notes: list[str]


def apply_fleet(fleet: FleetFile, options: ApplyOptions) -> int:
    """Apply a file, and return the exit code."""
    return apply_to_ring(Ring(options.root), fleet, options, HostSetup())


def apply_to_ring(ring: Ring, fleet: FleetFile, options: ApplyOptions, setup: HostSetup) -> int:
    plan = build_plan(ring, fleet, setup, options.rotated_secrets)
    is_unchecked = any(verdict.unchecked_reason for verdict in plan.config.verdicts.values())
    if is_unchecked and setup.depot_url and not plan.state.fleet.revision:
        return publish_depot(ring, fleet, options, setup)
    has_changes = len(plan.steps) > len(plan.secrets.rotations)
    if has_changes and options.clone:
        plan.steps[:0] = plan_undo(options.clone.find_missing_revision(plan.state.fleet.history))
    if not options.as_json:
        show_steps(plan.steps)
    for line in (*plan.notes, *plan.drift):
        warn(line)
    revision = plan.state.fleet.revision
    if options.dry_run:
        for obstacle in plan.secrets.obstacles:
            warn(with_next(obstacle))
    else:
        revision = run_plan(ring, plan, options)
        if setup.failures:
            raise joined(setup.failures)
    return show_result(plan, setup, revision, options)


def run_plan(ring: Ring, plan: FleetPlan, options: ApplyOptions) -> int:
    """Confirm and run the steps, wait for the hosts, and return the revision."""
    if plan.secrets.obstacles:
        raise joined(plan.secrets.obstacles)
    if not options.yes:
        confirm(plan.steps, can_prompt=options.can_prompt)
    log = StepLog()
    secrets = SecretRunner(ring, plan.secrets, log)
    secrets.prepare(can_prompt=options.can_prompt)
    run_steps(plan.steps, log)
    revision = publish(ring, plan, options.clone)
    secrets.grant_access()
    wait = AwaitFleet(revision=revision, wait_s=options.wait_s, known_drift=plan.drift)
    if plan.secrets.rotation_awaits_configuration:
        ring.send(wait)
    secrets.rotate(options.wait_s)
    if plan.config.rollbacks:
        raise joined(plan.config.rollbacks)
    if options.wait_s:
        ring.send(wait)
        secrets.remove_access()
    return revision


def publish_depot(ring: Ring, fleet: FleetFile, options: ApplyOptions, setup: HostSetup) -> int:
    """Begin a fleet without its services, which would start unvalidated after the upload."""
    hosts = {entry: fleet.hosts[entry] for entry in fleet.ssh_hosts}
    bare = replace(fleet, hosts=hosts, services={}, secrets={}, desired=DesiredHost())
    code = apply_to_ring(ring, bare, replace(options, wait_s=0, rotated_secrets=()), setup)
    error = UnavailableError(
        "the services",
        "are not declared yet, because the new depot lacks the packages to validate them",
        next="run stead pkg upload FILE --channel stable, and apply the file again",
    )
    if options.wait_s:
        raise error
    warn(with_next(error))
    return code


def show_result(plan: FleetPlan, setup: HostSetup, revision: int, options: ApplyOptions) -> int:
    differs = bool(plan.steps or plan.drift or setup.steps or setup.failures)
    if options.as_json:
        steps = [step.to_json_row() for step in (*setup.steps, *plan.steps)]
        drift = [*map(str, setup.failures), *plan.drift]
        result = {"steps": steps, "drift": drift, "notes": plan.notes, "revision": revision}
        show_json({**result, "applied": not options.dry_run})
    elif not differs and revision == plan.state.fleet.revision:
        say("nothing to do: the fleet matches the file")
    elif options.wait_s and not options.dry_run:
        say("done")
    return EXIT_DIFFERS if options.dry_run and differs else 0


def build_plan(
    ring: Ring, fleet: FleetFile, setup: HostSetup, rotated_secrets: Sequence[str] = ()
) -> FleetPlan:
    """Validate the file and compare it with the ring, without changing anything."""
    state = ring.fetch_state(fleet.aws_roles)
    check_references(fleet, state)
    old, new = state.fleet.declaration, placement.build_declaration(fleet, state, setup)
    try:
        ring.send(
            PublishFleet(declaration=new, expected_revision=state.fleet.revision, dry_run=True)
        )
    except InputError as error:
        raise type(error)(fleet.source, str(error), next=error.next) from None
    config = ConfigPlan(ring, fleet, state, is_depot_new=new.depot_authority != old.depot_authority)
    secrets = plan_secrets(read_inputs(ring, fleet, new, state, setup, rotated_secrets))
    electors = plan_electors(fleet, new, state)
    notes = [*secrets.notes, *electors.notes]
    steps = [
        *placement.plan_settings(old, new),
        *placement.plan_hosts(fleet, new, state, setup),
        *secrets.first_steps,
        *config.build_steps(notes),
        *electors.steps,
        *placement.plan_services(new, state),
        *secrets.last_steps,
    ]
    new = replace(new, electors=electors.electors if steps else old.electors)
    if not steps and not old.reader_roles:
        new = replace(new, reader_roles={})  # Version 0.4.0 did not declare them.
    check_hosts(fleet, new, state, config.verdicts)
    notes += warn_about_loopback_binds(fleet, new, state, config.verdicts)
    notes += warn_about_outages(secrets.inputs, config.verdicts)
    return FleetPlan(
        state=state,
        declaration=new,
        config=config,
        secrets=secrets,
        steps=steps,
        drift=[*placement.list_drift(new, state), *map(str, config.rollbacks), *secrets.drift],
        notes=notes,
    )


def run_steps(steps: Sequence[Step], log: StepLog) -> None:
    for step in steps:
        if step.run is not None:
            with log.running(step):
                step.run()


def publish(ring: Ring, plan: FleetPlan, clone: Clone | None) -> int:
    """Publish the declaration unless the ring has it, and return its revision."""
    current = plan.state.fleet
    versions = dict(sorted(plan.config.versions.items()))
    declaration = replace(plan.declaration, config_versions=versions)
    summary = summarize_names([str(step) for step in plan.steps])
    revision = ring.send(
        PublishFleet(
            declaration=declaration,
            expected_revision=current.revision,
            summary=summary,
            checkout=clone.checkout if clone else None,
        )
    )
    if revision != current.revision:
        say(f"published revision {revision}")
    return revision
