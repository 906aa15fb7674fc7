"""Apply a fleet file: check it, build its plans, show the plan, publish it and wait.

The published revision is the only write that takes effect. The hosts carry out everything that
follows from it, also if this command is interrupted. secrets/plan.py explains the few steps for
secrets that need the operator. Each step follows from the ring's state, so running the command
again resumes.

`apply_to_ring` is the main function. These values pass through it:

    fleet      the parsed file
    ring       a client for one supervisor of the fleet
    state      what that supervisor reports; `state.fleet` has the published declaration
    setup      what the SSH setup has found out and done on the hosts
    site       the machines that build and store packages, and the steps that need logins
    releases   the release of each service that is built from source

"Plan" has two meanings: `fleet.plans` are the services' build recipes, and a `FleetPlan` has the
steps that the user confirms. A *declaration* is the file as the ring stores it, and a *revision* is
one published declaration.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from contextlib import ExitStack, suppress

from msgspec import Struct
from msgspec.structs import replace

from hart.runtime.postgresql_variant import read_declared_variant
from stead.fleet import placement, takeover
from stead.fleet.backups.plan import describe_transfers, refuse_unprotected_data
from stead.fleet.backups.restoration import run_restorations
from stead.fleet.certificates import fetch_certificates, run_certificate_steps
from stead.fleet.checks import build_removed_drafts, check_scope, find_reference_errors
from stead.fleet.commits import Clone
from stead.fleet.configuration import build_drafts, describe_unowned_keys
from stead.fleet.confirmation import confirm_fleet, confirm_visits
from stead.fleet.data_keys import BackupEntry
from stead.fleet.fleet_file import FleetFile
from stead.fleet.implied.complete import complete_file
from stead.fleet.implied.needs import fetch_needs
from stead.fleet.packages.releases import BuildOptions, ReleaseFinder, Releases
from stead.fleet.packages.site import HostSteps, Site
from stead.fleet.placement import HostSetup
from stead.fleet.plan import FleetPlan, PlanInputs, build_plan, hide_placeholders
from stead.fleet.plan_text import show_steps
from stead.fleet.postgresql_versions import choose_plans, list_new_clients
from stead.fleet.refusals import refuse_all
from stead.fleet.review import find_mistakes, find_structural_errors, review_file
from stead.fleet.ring import Ring, RingState
from stead.fleet.secrets.ignored_values import find_ignored_values
from stead.fleet.secrets.runner import SecretRunner, read_inputs
from stead.fleet.secrets.versions import choose_secret_versions
from stead.fleet.steps import Step, StepLog, confirm
from stead.fleet.summary import describe_services, list_other_addresses
from stead.fleet.verdicts import fetch_verdicts, find_invalid_groups, stage_configs
from steadlib.cli.console import hint_rewriters, say, say_wrapped, show_json, warn
from steadlib.cli.invocation import describe_running_time
from steadlib.errors import (
    EXIT_DIFFERS,
    InputError,
    NotFoundError,
    SteadError,
    UnavailableError,
    joined,
    with_next,
)
from steadlib.listing import summarize_names
from supervisor.cli.host.host_plan import DesiredHost
from supervisor.fleet.core.declaration import DeclaredBackups
from supervisor.fleet.core.outcome import Kind, judge
from supervisor.fleet.core.validation import validate
from supervisor.fleet.messages import AwaitFleet, FleetStatus, GetFleet, PublishFleet


class ApplyOptions(Struct, frozen=True, kw_only=True):
    root: str | None
    dry_run: bool
    yes: bool
    can_prompt: bool
    as_json: bool
    wait_s: float
    rotated_secrets: tuple[str, ...] = ()
    earlier_secrets: dict[str, int] = {}  # For a rollback, the version of each GROUP:KEY.
    retry: bool = False
    clone: Clone | None = None  # None if the file is not in Git.
    builds: BuildOptions = BuildOptions()
    may_undo: bool = False  # Whether the user has asked for an older commit, as in a rollback.
    expels_hosts: bool = True  # False if the caller takes the former hosts out of the ring.
    is_fleet_locked: bool = False  # Whether the caller holds the fleet's lock.


def apply_fleet(fleet: FleetFile, options: ApplyOptions) -> int:
    """Apply a file through a supervisor that already runs, and return the exit code."""
    with ExitStack() as cleanup:
        site = Site(fleet=fleet, cleanup=cleanup, assume_yes=options.yes)
        return apply_to_ring(Ring(options.root), fleet, options, HostSetup(), site)


def apply_to_ring(
    ring: Ring, fleet: FleetFile, options: ApplyOptions, setup: HostSetup, site: Site
) -> int:
    """Build, plan, confirm, publish and wait, and return the exit code."""
    fleet, state, releases = prepare_file(ring, fleet, options, setup, site)
    if options.clone is not None:
        options = replace(options, clone=options.clone.with_sources(releases.source_paths))
    built_fleet = fleet.with_releases(releases.idents)
    plan = read_plan(ring, built_fleet, state, options, setup, releases)
    # On the first apply, a new depot may be empty, so the services cannot be validated yet.
    lacks_packages = plan.has_unchecked_groups and setup.depot_url and not state.fleet.revision
    if lacks_packages and not (options.dry_run and fleet.plans):
        return publish_depot(ring, fleet, options, setup, site)
    # The hosts may run a project, a single application deployed with `stead up`. The fleet
    # takes its services over first, and then plans again.
    if running := takeover.list_running(fleet, state):
        step = takeover.plan_takeover(fleet, running)
        plan.steps[:] = [step, *(item for item in plan.steps if item.action != "adopt")]
        if not options.dry_run:
            show_plan(plan, releases, options)
            confirm_plan(plan, options)
            takeover.take_over(ring, fleet, state, plan.declaration, step)
            state, options = ring.fetch_state(fleet.aws_roles), replace(options, yes=True)
            plan = read_plan(ring, built_fleet, state, options, setup, releases)
    for part in site.host_steps:
        plan.steps.extend(part.plan(plan.declaration, plan.state))
    # If this checkout lacks the last applied commit, the first step asks to confirm undoing it.
    plan.steps[:0] = plan_undo(plan, options)
    setup = replace(setup, steps=(*setup.steps, *releases.steps))
    if options.dry_run:  # A real run is refused with these.
        plan.drift.extend(map(with_next, plan.secrets.obstacles))
    plan.drift.extend(setup.drift)
    show_plan(plan, releases, options)
    revision, addresses = plan.state.fleet.revision, list[str]()
    if not options.dry_run:
        try:
            revision = run_plan(ring, plan, options, site.host_steps)
        finally:
            plan.notes.extend(report_transfers(ring, plan, options))
        if setup.failures:
            raise joined(setup.failures)
        delete_old_builds(plan, site)
        if options.wait_s:
            status = confirm_fleet(ring, fleet, revision, options.wait_s)
            if site.finish is not None:  # A load balancer must be ready before the visits.
                site.finish()
            confirm_visits(status, revision)
            # A step's subject is a service, or its group.
            changed = {step.subject.partition(".")[0] for step in plan.steps}
            show_summary(fleet, status, changed)
            addresses = list_other_addresses(fleet, changed)
        if plan.unmet:  # The steps may have resolved it, for example by restoring a secret.
            state, options = ring.fetch_state(fleet.aws_roles), replace(options, rotated_secrets=())
            require_met(read_plan(ring, built_fleet, state, options, setup, releases), revision)
    return show_result(plan, setup, revision, options, addresses)


def require_met(plan: FleetPlan, revision: int) -> None:
    if plan.unmet:
        cause = f"is deployed, but differs from the file: {'; '.join(plan.unmet)}"
        raise UnavailableError(f"revision {revision} of the fleet", cause)


def prepare_file(
    ring: Ring, written: FleetFile, options: ApplyOptions, setup: HostSetup, site: Site
) -> tuple[FleetFile, RingState, Releases]:
    """Return the file with its backups, the ring's state after any builds, and the releases."""
    state = ring.fetch_state(written.aws_roles)
    check_scope(written, state)
    if any(find_reference_errors(written, state)):  # The review names the other mistakes too.
        review_file(written, state, setup, is_rollback=options.may_undo)
    fleet = choose_versions(prepare_backups(ring, written, state, options, setup), state)
    releases = find_releases(ring, fleet, state, options, setup, site)
    if releases.steps and not options.dry_run:  # The ring may have changed during a build.
        earlier, state = state, ring.fetch_state(fleet.aws_roles)
        if state.list_reachable() != earlier.list_reachable():  # Keys may be lost with a host.
            fleet = choose_versions(prepare_backups(ring, written, state, options, setup), state)
    return fleet, state, releases


def choose_versions(fleet: FleetFile, state: RingState) -> FleetFile:
    """Return the file with its PostgreSQL versions, which the plans of new clients may ask for."""
    if not (clients := list_new_clients(fleet, state)):
        return choose_plans(fleet, state)
    from stead.fleet.packages.prediction import predict_release  # This loads much of the builder.

    asked_versions = {
        name: read_declared_variant(prediction.settings.defaults).version
        for name in clients
        if (prediction := predict_release(fleet.plans[name], fleet.origin)) is not None
    }
    return choose_plans(fleet, state, asked_versions)


def show_summary(fleet: FleetFile, status: FleetStatus, changed: Collection[str]) -> None:
    for line in describe_services(fleet, status.groups, changed):
        say_wrapped(line)


def report_transfers(ring: Ring, plan: FleetPlan, options: ApplyOptions) -> list[str]:
    """Show and return what has become of the data, including the writes that were lost."""
    lines = []
    if plan.steps and options.wait_s and (plan.state.fleet.data or plan.declaration.backups.place):
        with suppress(SteadError):
            lines = describe_transfers(plan.state, ring.send(GetFleet()).data)
    for line in lines:
        say(line)
    return lines


def show_plan(plan: FleetPlan, releases: Releases, options: ApplyOptions) -> None:
    show_heading(plan.state.fleet.ring, options.clone)
    if options.dry_run and not options.as_json:
        show_steps(releases.steps)
    if not options.as_json:
        show_steps(plan.steps)
    for line in (*plan.notes, *plan.drift):
        warn(line)


def confirm_plan(plan: FleetPlan, options: ApplyOptions) -> None:
    """Raise an error unless the plan can be carried out, and the user accepts it."""
    if plan.secrets.obstacles:
        raise joined(plan.secrets.obstacles)
    if not options.yes:
        confirm(plan.steps, can_prompt=options.can_prompt)


def prepare_backups(
    ring: Ring, fleet: FleetFile, state: RingState, options: ApplyOptions, setup: HostSetup
) -> FleetFile:
    """Return the file with its backup settings and their secrets filled in."""
    if not fleet.backups.place:  # The hosts keep their own backups, which need no secrets.
        entry = fleet.backups
        backups = DeclaredBackups(schedule=entry.schedule, is_declined=entry.is_declined)
        return replace(fleet, declared_backups=backups)
    from stead.fleet.backups.preparation import BackupPreparation  # This import is slow.

    rotated, is_dry_run = options.rotated_secrets, options.dry_run
    return BackupPreparation(
        ring, fleet, state, setup, rotated_secrets=rotated, is_dry_run=is_dry_run
    ).run()


def find_releases(
    ring: Ring,
    fleet: FleetFile,
    state: RingState,
    options: ApplyOptions,
    setup: HostSetup,
    site: Site,
) -> Releases:
    """Find or build the release of each plan, for the architecture of its hosts."""
    declaration = placement.build_declaration(fleet, state, setup)
    validate(declaration)
    keys = {host.member_id: key for key, host in declaration.hosts.items()}
    systems = {
        name: {
            keys.get(host, host): state.members[host].system
            for host in sorted(hosts & state.members.keys())
        }
        for name, hosts in placement.place_services(declaration, state).items()
    }
    finder = ReleaseFinder(
        fleet, ring, state, site, systems, options.builds, is_dry_run=options.dry_run
    )
    if finder.has_new_sources():  # A mistake in the file must not wait for a build.
        review_file(fleet, state, setup, is_rollback=options.may_undo)
    return finder.run()


def plan_undo(plan: FleetPlan, options: ApplyOptions) -> list[Step]:
    """Return the steps that confirm what this apply would undo, because the clone is outdated."""
    if not plan.needs_revision or options.clone is None or options.may_undo:
        return []
    fleet = plan.state.fleet
    keeps_releases = all(
        name not in plan.declaration.services
        or str(plan.declaration.services[name].parse().ident) == release
        for name, release in fleet.declaration.list_built_releases().items()
    )
    return options.clone.plan_undo(fleet.history, keeps_releases=keeps_releases)


def show_heading(name: str, clone: Clone | None) -> None:
    source = f", from commit {clone.checkout}" if clone is not None else ""
    subject = f"the fleet {name}" if name else "the fleet"  # A ring without a key has no name.
    say(f"plan for {subject}{source}")


def delete_old_builds(plan: FleetPlan, site: Site) -> None:
    """Delete the releases that the declaration has just stopped recording."""
    old, new = (item.builds for item in (plan.state.fleet.declaration, plan.declaration))
    dropped = {build.release for build in old} - {build.release for build in new}
    if dropped and site.own_depot is not None:
        try:
            site.own_depot.delete(sorted(dropped))
        except SteadError as error:
            warn(f"old releases stay in the depot: {error}")


def read_plan(
    ring: Ring,
    fleet: FleetFile,
    state: RingState,
    options: ApplyOptions,
    setup: HostSetup,
    releases: Releases,
) -> FleetPlan:
    """Validate the file and compare it with the ring, without changing anything."""
    # The file as written is first completed with what its packages need, such as database logins.
    written = placement.build_declaration(fleet, state, setup, releases.records)
    needs = fetch_needs(ring, fleet, written, state)
    completion = complete_file(fleet, written, state, needs, is_rollback=options.may_undo)
    if completion.failure is not None:
        refuse_all([*completion.refusals, completion.failure])
    secrets = read_inputs(ring, completion.fleet, written, state, setup, options.rotated_secrets)
    fleet = choose_secret_versions(secrets, options.earlier_secrets)
    if setup.stack is not None:  # Only now is it known which packages store data.
        refuse_unprotected_data(fleet, state)
    declaration = placement.build_declaration(fleet, state, setup, releases.records)
    revision = state.fleet.revision
    try:  # With `dry_run`, the supervisor only validates the declaration.
        ring.send(PublishFleet(declaration=declaration, expected_revision=revision, dry_run=True))
    except InputError as error:
        raise type(error)(fleet.source, str(error), next=error.next) from None
    drafts = build_drafts(fleet, state)
    # A *draft* is a group's new spec and configuration, and a *verdict* is a host's check of it.
    verdicts = fetch_verdicts(
        ring,
        build_removed_drafts(declaration, state) | drafts,
        depot_url=declaration.depot_url,
        depot_authority=declaration.depot_authority,
        origin_keys=declaration.origin_keys,
    )
    own_verdicts = {group: verdicts[group] for group in drafts}
    mistakes = find_mistakes(fleet, declaration, state, own_verdicts, is_rollback=options.may_undo)
    refuse_all([*find_invalid_groups(fleet, drafts, verdicts), *mistakes, *completion.refusals])
    secrets = replace(secrets, fleet=fleet, declaration=declaration)
    inputs = PlanInputs(
        fleet=fleet,
        state=state,
        setup=setup,
        declaration=declaration,
        verdicts=verdicts,
        secrets=secrets,
        certificates=fetch_certificates(ring, secrets),
        retry=options.retry,
        risks=completion.risks,
        is_rollback=options.may_undo,
    )
    plan = build_plan(inputs)
    if not options.may_undo and not plan.secrets.obstacles:  # A rollback has no --rotate.
        refuse_all(find_ignored_values(ring, plan.secrets, is_dry_run=options.dry_run))
    notes = [*releases.notes, *completion.notes, *describe_unowned_keys(fleet, state)]
    return replace(
        plan,
        notes=[*notes, *plan.notes],
        drift=[*plan.drift, *releases.drift],
        unmet=[*plan.unmet, *releases.drift],
    )


def run_plan(
    ring: Ring, plan: FleetPlan, options: ApplyOptions, host_steps: Sequence[HostSteps] = ()
) -> int:
    """Confirm and run the steps, wait for the hosts, and return the revision."""
    confirm_plan(plan, options)
    log = StepLog()
    secrets = SecretRunner(ring, plan.secrets, log)
    secrets.prepare(can_prompt=options.can_prompt)
    run_certificate_steps(ring, plan.certificates, log)
    run_restorations(ring, plan.restorations, log)
    for part in host_steps:
        part.prepare()
    revision = publish(ring, plan, options)
    secrets.grant_access()
    if options.wait_s:
        ring.send(AwaitFleet(revision=revision, wait_s=options.wait_s))
        secrets.remove_access()
        for part in host_steps:
            part.finish()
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
            successors=plan.successors,
        )
    )
    if revision != plan.state.fleet.revision:
        say(f"published revision {revision}")
    return revision


def refuse_held_groups(plan: FleetPlan, revision: int) -> None:
    """Fail a command that does not wait if a part of the file stays rolled back.

    Such a group is *held* until the file changes or the user passes `--retry`.
    """
    held = [finding for finding in plan.groups.findings if finding.kind is Kind.UNDONE]
    if error := judge(f"revision {revision} of the fleet", held, lasted_s=0).build_error(0):
        raise error


def publish_depot(
    ring: Ring, fleet: FleetFile, options: ApplyOptions, setup: HostSetup, site: Site
) -> int:
    """Declare only the hosts and their new depot, so that the user can upload packages to it.

    The services would otherwise start unvalidated after that upload.
    """
    hosts = {entry: fleet.hosts[entry] for entry in setup.member_ids.keys() | set(fleet.ssh_hosts)}
    bare = replace(fleet, hosts=hosts, services={}, plans={}, secrets={}, desired=DesiredHost())
    bare = replace(bare, backups=BackupEntry(), declared_backups=DeclaredBackups(), saved={})
    bare_options = replace(options, wait_s=0, rotated_secrets=(), builds=BuildOptions())
    code = apply_to_ring(ring, bare, bare_options, setup, site)
    error = UnavailableError(
        "the services",
        "are not declared yet, because the new depot lacks the packages to validate them",
        next="run stead pkg upload FILE --channel stable, and apply the file again",
    )
    if options.wait_s:
        raise error
    warn(with_next(error))
    return code


def show_result(
    plan: FleetPlan,
    setup: HostSetup,
    revision: int,
    options: ApplyOptions,
    addresses: Sequence[str],
) -> int:
    """Print the outcome, and return the exit code."""
    place = f"; serving {summarize_names(addresses)}" if addresses else ""
    differs = bool(plan.steps or plan.drift or setup.steps or setup.failures)
    if options.as_json:
        steps = [step.to_json_row() for step in (*setup.steps, *plan.steps)]
        drift = list(map(hint_rewriters.messages, [*map(str, setup.failures), *plan.drift]))
        notes = list(map(hint_rewriters.messages, plan.notes))
        result = {"steps": steps, "drift": drift, "notes": notes, "revision": revision}
        source = describe_source(plan.state.fleet.ring, options)
        show_json({**result, "applied": not options.dry_run, **source})
    elif not differs and revision == plan.state.fleet.revision:
        say(f"nothing to do: the fleet matches the file{place}")
    elif options.wait_s and not options.dry_run:
        say(f"done in {describe_running_time()}{place}")
    return EXIT_DIFFERS if options.dry_run and differs else 0


def plan_new_ring(
    fleet: FleetFile,
    options: ApplyOptions,
    hostnames: Mapping[str, str] | None = None,
    *,
    may_exist: bool = False,
) -> list[Step]:
    """Validate the file against an empty ring, and return what would be built and started.

    `may_exist` says that the ring is only unreachable, so that what it stores is unknown.
    """
    state, setup = RingState.build_empty(fleet.name), HostSetup(hostnames=hostnames or {})
    for plan in fleet.plans.values():
        if not plan.directory.is_dir():
            advice = "correct the path in the fleet file"
            raise NotFoundError(f"plan {plan.text}", "is not a directory", next=advice)
    if may_exist:
        refuse_all(find_structural_errors(fleet, state, setup))
    else:
        review_file(fleet, state, setup, is_rollback=options.may_undo)
    declaration = placement.build_declaration(fleet, state, setup)
    builds = [Step("build", name, f"plan: {plan.text}") for name, plan in fleet.plans.items()]
    if (promotion := options.builds.promotion) is not None:
        builds = [Step("upload", name, f"{promotion.name} has its release") for name in fleet.plans]
    return [*builds, *map(hide_placeholders, placement.plan_services(declaration, state, {}))]


def show_plan_without_ring(
    fleet: FleetFile, steps: Sequence[Step], drift: Sequence[str], options: ApplyOptions
) -> int:
    """Show a dry run that has no supervisor to ask, and return its exit code."""
    show_heading(fleet.name, options.clone)
    if options.as_json:
        result = {"steps": [step.to_json_row() for step in steps], "drift": drift, "notes": []}
        show_json(
            {**result, "revision": 0, "applied": False, **describe_source(fleet.name, options)}
        )
    else:
        show_steps(steps)
    return EXIT_DIFFERS


def describe_source(name: str, options: ApplyOptions) -> dict[str, object]:
    """Return the keys of the JSON output that name the fleet and the commit."""
    if options.clone is None:
        return {"fleet": name, "commit": None, "dirty": False}
    return {
        "fleet": name,
        "commit": options.clone.checkout.commit,
        "dirty": options.clone.checkout.dirty,
    }
