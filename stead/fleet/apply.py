"""Apply a fleet file: check it, show the plan, publish it and wait for the outcome.

The published revision is the only write that takes effect. The hosts carry out everything that
follows from it, also if this command is interrupted. secrets/plan.py explains the few steps for
secrets that need the operator. Each step follows from the ring's state, so running the command
again resumes.
"""

from __future__ import annotations

from msgspec import Struct
from msgspec.structs import replace

from stead.fleet import placement
from stead.fleet.checks import build_removed_drafts, check_references
from stead.fleet.commits import Clone, plan_undo
from stead.fleet.configuration import build_drafts
from stead.fleet.fleet_file import FleetFile
from stead.fleet.placement import HostSetup
from stead.fleet.plan import FleetPlan, PlanInputs, build_plan
from stead.fleet.ring import Ring, build_too_old_error
from stead.fleet.secrets.runner import SecretRunner, read_inputs
from stead.fleet.steps import StepLog, confirm, show_steps
from stead.fleet.verdicts import fetch_verdicts, require_valid, stage_configs
from steadlib.cli.console import say, show_json, warn
from steadlib.errors import EXIT_DIFFERS, InputError, UnavailableError, joined, with_next
from steadlib.listing import summarize_names
from supervisor.cli.host.host_plan import DesiredHost
from supervisor.features.fleet.core.document import FORMAT
from supervisor.features.fleet.core.outcome import Kind, judge
from supervisor.features.fleet.messages import AwaitFleet, PublishFleet


class ApplyOptions(Struct, frozen=True, kw_only=True):
    root: str | None
    dry_run: bool
    yes: bool
    can_prompt: bool
    as_json: bool
    wait_s: float
    rotated_secrets: tuple[str, ...] = ()
    retry: bool = False
    clone: Clone | None = None  # None if the file is not in Git.


def apply_fleet(fleet: FleetFile, options: ApplyOptions) -> int:
    """Apply a file, and return the exit code."""
    return apply_to_ring(Ring(options.root), fleet, options, HostSetup())


def apply_to_ring(ring: Ring, fleet: FleetFile, options: ApplyOptions, setup: HostSetup) -> int:
    plan = read_plan(ring, fleet, options, setup)
    if plan.has_unchecked_groups and setup.depot_url and not plan.state.fleet.revision:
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


def read_plan(ring: Ring, fleet: FleetFile, options: ApplyOptions, setup: HostSetup) -> FleetPlan:
    """Validate the file and compare it with the ring, without changing anything."""
    state = ring.fetch_state(fleet.aws_roles)
    check_references(fleet, state)
    declaration, revision = placement.build_declaration(fleet, state, setup), state.fleet.revision
    try:
        ring.send(PublishFleet(declaration=declaration, expected_revision=revision, dry_run=True))
    except InputError as error:
        raise type(error)(fleet.source, str(error), next=error.next) from None
    notes: list[str] = []
    drafts = build_drafts(fleet, state, notes)
    verdicts = fetch_verdicts(
        ring,
        build_removed_drafts(declaration, state) | drafts,
        depot_url=fleet.depot_url,
        origin_keys=fleet.origin_keys,
    )
    require_valid(fleet, drafts, verdicts)
    inputs = PlanInputs(
        fleet=fleet,
        state=state,
        setup=setup,
        declaration=declaration,
        verdicts=verdicts,
        secrets=read_inputs(ring, fleet, declaration, state, setup, options.rotated_secrets),
        retry=options.retry,
    )
    plan = build_plan(inputs)
    return replace(plan, notes=[*notes, *plan.notes])


def run_plan(ring: Ring, plan: FleetPlan, options: ApplyOptions) -> int:
    """Confirm and run the steps, wait for the hosts, and return the revision."""
    if plan.secrets.obstacles:
        raise joined(plan.secrets.obstacles)
    can_publish = plan.state.fleet.format >= FORMAT
    if not can_publish and len(plan.steps) > len(plan.secrets.rotations):
        raise build_too_old_error()
    if not options.yes:
        confirm(plan.steps, can_prompt=options.can_prompt)
    secrets = SecretRunner(ring, plan.secrets, StepLog())
    secrets.prepare(can_prompt=options.can_prompt)
    revision = publish(ring, plan, options) if can_publish else plan.state.fleet.revision
    secrets.grant_access()
    wait = AwaitFleet(revision=revision, wait_s=options.wait_s, known_drift=plan.drift)
    if plan.secrets.rotation_awaits_configuration:
        ring.send(wait)
    secrets.rotate(options.wait_s)
    if options.wait_s:
        ring.send(wait)
        secrets.remove_access()
    else:
        refuse_held_groups(plan, revision)
    return revision


def publish(ring: Ring, plan: FleetPlan, options: ApplyOptions) -> int:
    """Publish the declaration unless the ring has it, and return its revision."""
    stage_configs(ring, plan.groups.new_configs)
    revision = ring.send(
        PublishFleet(
            declaration=plan.declaration,
            expected_revision=plan.state.fleet.revision,
            summary=summarize_names([str(step) for step in plan.steps]),
            checkout=options.clone.checkout if options.clone else None,
            groups=plan.groups.requests,
            retry=options.retry,
            replaced_services=plan.replaced_services,
        )
    )
    if revision != plan.state.fleet.revision:
        say(f"published revision {revision}")
    return revision


def refuse_held_groups(plan: FleetPlan, revision: int) -> None:
    """Raise the error of a wait if a part of the file is known not to apply."""
    held = [finding for finding in plan.groups.findings if finding.kind is Kind.UNDONE]
    if error := judge(f"revision {revision} of the fleet", held, lasted_s=0).build_error(0):
        raise error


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
