"""Gather what a fleet's plan depends on: its backups, its builds, and the hosts' verdicts.

Nothing here writes to the ring or changes what runs. A build is uploaded at once, because the plan
depends on its package. plan/planner.py then chooses the steps.

`fleet.plans` are the services' build recipes, and are unrelated to a `FleetPlan`.

A *verdict* is a host's report on one group, which it has checked against its package. The *layout*
says which hosts run which services, and the *declaration* is the file as the ring stores it.
`written` is the file before any additions.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress

from msgspec import Struct
from msgspec.structs import replace

from hart.runtime.postgresql_variant import read_declared_variant
from stead.apply.file_validation import find_mistakes, review_file, review_structure
from stead.apply.group_validation import fetch_verdicts
from stead.apply.ignored_secret_values import find_ignored_values
from stead.apply.options import ApplyOptions
from stead.apply.package_needs import fetch_needs
from stead.apply.packages.build_machines import HostStore
from stead.apply.packages.releases import ReleaseFinder, Releases
from stead.apply.project_backups import fetch_projects
from stead.apply.ring import Ring
from stead.apply.secret_requests import read_inputs
from stead.apply.target import Target
from stead.files.combined_errors import refuse_all
from stead.files.completed_fleet import CompletedFleet, FleetWithBackups
from stead.files.fleet_file import FleetFile
from stead.plan import overlapping_updates, placement, ring_checks
from stead.plan.certificates import choose_staged_authority, needs_certificates
from stead.plan.configuration import build_drafts, describe_unowned_keys
from stead.plan.data_and_backups import refuse_unprotected_data
from stead.plan.declaration import (
    build_declaration,
    declare_as_written,
    list_former_hosts,
    list_origin_keys,
)
from stead.plan.fleet_plan import FleetPlan
from stead.plan.host_setup import HostSetup
from stead.plan.implied.complete import Completion, complete_file
from stead.plan.leaving_hosts import list_lost_hosts, list_spared_hosts
from stead.plan.lines import PlanLine, hide_placeholders
from stead.plan.placement import Layout
from stead.plan.planner import LoginInputs, PlanInputs, build_plan
from stead.plan.port_conflicts import build_removed_drafts
from stead.plan.postgresql_versions import choose_plans, list_new_clients
from stead.plan.project_handover import check_projects
from stead.plan.ring_state import RingState
from stead.plan.secrets import lost_readers
from stead.plan.secrets.versions import choose_secret_versions
from stead.plan.starts_and_stops import plan_services
from steadlib.errors import InputError, NotFoundError, SteadError, with_next
from supervisor.certificates.messages import CertificateList, ListCertificates
from supervisor.fleet.core.declaration import Declaration, DeclaredBackups
from supervisor.fleet.messages import PublishFleet
from supervisor.fleet.planning_messages import GroupVerdict, ProjectFacts
from supervisor.model.messages.lock import GetLock
from supervisor.model.messages.service_status import GetStatus
from supervisor.model.reverse_proxy import PROXY_GROUP


class BuiltFleet(Struct, frozen=True, kw_only=True):
    """A file whose services have their releases, and the ring's state after any builds."""

    fleet: FleetWithBackups
    releases: Releases
    state: RingState
    projects: Sequence[ProjectFacts] = ()


def build_fleet(
    target: Target, written: FleetFile, options: ApplyOptions, known_state: RingState | None = None
) -> BuiltFleet:
    """Read the file's backups, and find or build its releases."""
    state = known_state or target.ring.fetch_state(written.aws_roles)
    ring_checks.check_scope(written, state)
    if any(ring_checks.find_reference_errors(written, state)):
        # This raises one error that also lists the file's other mistakes.
        review_file(written, state, target.setup, is_rollback=options.is_rollback)
    projects = read_projects(target, written, state, options)
    fleet = choose_versions(prepare_backups(target, written, state, options), state)
    releases = find_releases(target, fleet, state, options)
    was_released = target.logins is not None and target.logins.lock_hosts_again()
    if was_released or (releases.lines and not options.dry_run):  # The ring may have changed.
        earlier, state = state, target.ring.fetch_state(fleet.aws_roles)
        if (
            state.list_reachable() != earlier.list_reachable()
        ):  # A lost host takes its secrets along.
            fleet = choose_versions(prepare_backups(target, written, state, options), state)
    if was_released:
        projects = read_projects(target, written, state, options)
    fleet = fleet.with_releases(releases.idents)
    return BuiltFleet(fleet=fleet, releases=releases, state=state, projects=projects)


def read_projects(
    target: Target, written: FleetFile, state: RingState, options: ApplyOptions
) -> Sequence[ProjectFacts]:
    """Return the projects that the file takes over. Refuse it if it would cause a loss."""
    projects = fetch_projects(target.ring, written, state, is_dry_run=options.dry_run)
    if not options.is_rollback:
        check_projects(written, projects)
    return projects


def prepare_backups(
    target: Target, written: FleetFile, state: RingState, options: ApplyOptions
) -> FleetWithBackups:
    fleet = FleetWithBackups.start_from(written)
    if fleet.declared_backups.place:  # A restore has read the backups already.
        return fleet
    if not fleet.backups.place:  # The hosts keep their own backups, which need no secrets.
        entry = fleet.backups
        backups = DeclaredBackups(schedule=entry.schedule, is_declined=entry.is_declined)
        return replace(fleet, declared_backups=backups)
    from stead.apply import backup_preparation  # This import is slow.

    rotated, is_dry_run = options.rotated_secrets, options.dry_run
    fleet = backup_preparation.BackupPreparation(
        target.ring, fleet, state, target.setup, rotated_secrets=rotated, is_dry_run=is_dry_run
    ).run()
    backup_preparation.refuse_backups_of_earlier_project(fleet, state)
    return fleet


def choose_versions(fleet: FleetWithBackups, state: RingState) -> FleetWithBackups:
    """Return the file with its PostgreSQL versions, which the plans of new clients may ask for."""
    if not (clients := list_new_clients(fleet, state)):
        return choose_plans(fleet, state)
    from stead.apply.packages.predicted_metadata import (
        predict_release,  # This loads much of the builder.
    )

    asked_variants = {
        name: read_declared_variant(prediction.settings.defaults)
        for name in clients
        if (prediction := predict_release(fleet.plans[name], fleet.origin)) is not None
    }
    return choose_plans(fleet, state, asked_variants)


def find_releases(
    target: Target, fleet: FleetWithBackups, state: RingState, options: ApplyOptions
) -> Releases:
    """Find or build the release of each plan, for the architecture of its hosts."""
    layout = placement.build_layout(fleet, state, target.setup)
    keys = {host.member_id: key for key, host in layout.hosts.items()}
    receivers = placement.place_services(layout, state)
    if isinstance(target.machines.own_depot, HostStore) and fleet.backups.copy_role:
        # Without a depot, a copy host needs the packages in advance.
        copy_hosts = placement.list_pinned(layout, [fleet.backups.copy_role])
        receivers = {name: hosts | copy_hosts for name, hosts in receivers.items()}
    systems = {
        name: {
            keys.get(host, host): state.members[host].system
            for host in sorted(hosts & state.members.keys())
        }
        for name, hosts in receivers.items()
    }
    builds = options.builds
    finder = ReleaseFinder(
        fleet, target.ring, state, target.machines, systems, builds, is_dry_run=options.dry_run
    )
    finder.prepare_plans()
    if finder.has_new_sources():  # A mistake in the file must not wait for a build.
        review_file(fleet, state, target.setup, is_rollback=options.is_rollback)
    elif builds.rebuilt or builds.refreshes:
        review_structure(fleet, state, target.setup)
    return finder.run()


def read_plan(target: Target, built: BuiltFleet, options: ApplyOptions) -> FleetPlan:
    """Validate the file and compare it with the ring, without changing anything.

    A rotation for a lost host must not keep the file from repairing an outage. If it cannot begin
    now, the plan names the password as a risk instead.
    """
    if exposed := list_exposed_passwords(target, built, options):
        rotating = replace(options, rotated_secrets=(*options.rotated_secrets, *exposed))
        with suppress(SteadError):
            if not (plan := compare_with_ring(target, built, rotating)).obstacles:
                return plan
    return compare_with_ring(target, built, options)


def compare_with_ring(target: Target, built: BuiltFleet, options: ApplyOptions) -> FleetPlan:
    ring, setup, state, releases = target.ring, target.setup, built.state, built.releases
    layout = placement.build_layout(built.fleet, state, setup)
    completion = complete_fleet(target, built, layout, options)
    # The versions of the secrets are a part of the declaration, and depend only on its hosts.
    only_hosts = Declaration(hosts=layout.hosts)
    secrets = read_inputs(ring, completion.fleet, only_hosts, state, setup, options.rotated_secrets)
    fleet = choose_secret_versions(secrets, options.earlier_secrets)
    certificates = fetch_certificates(ring, fleet, state)
    staged_authority = choose_staged_authority(replace(secrets, fleet=fleet), certificates)
    declaration = build_declaration(fleet, layout, state, releases.records, staged_authority)
    verdicts = check_declaration(
        ring, replace(completion, fleet=fleet), declaration, state, options
    )
    inputs = PlanInputs(
        fleet=fleet,
        state=state,
        setup=setup,
        declaration=declaration,
        verdicts=verdicts,
        secrets=replace(secrets, fleet=fleet, declaration=declaration),
        certificates=certificates,
        logins=read_logins(target, layout, state, options),
        projects=built.projects,
        lock=ring.send(GetLock()) if fleet.operators is not None else None,
        overlapping_groups=find_overlapping_groups(ring, fleet, state, verdicts),
        has_own_depot=target.machines.own_depot is not None,
        has_cloud_stack=target.stack is not None,
        wait_s=options.wait_s,
        retry=options.retry,
        risks=completion.risks,
        is_rollback=options.is_rollback,
    )
    plan = build_plan(inputs)
    if not options.is_rollback and not plan.obstacles:  # A rollback has no --rotate.
        refuse_all(find_ignored_values(ring, plan.secrets, is_dry_run=options.dry_run))
    # An obstacle is an error that keeps the plan from running. A dry run only shows it.
    obstacles = map(with_next, plan.obstacles if options.dry_run else ())  # A real run is refused.
    return replace(
        plan,
        undo_lines=tuple(describe_reverted_changes(plan, options)),
        notes=(
            *releases.notes,
            *completion.notes,
            *describe_unowned_keys(fleet, state),
            *plan.notes,
        ),
        drift=(*plan.drift, *releases.drift, *obstacles, *setup.drift),
        unreported_drift=(*plan.unreported_drift, *releases.drift),
    )


def list_exposed_passwords(target: Target, built: BuiltFleet, options: ApplyOptions) -> list[str]:
    """Return the generated passwords that are known to the lost hosts which this apply expels."""
    if target.logins is None or not options.expels_hosts or options.is_rollback:
        return []
    state = built.state
    former_ids = list_former_hosts(placement.build_layout(built.fleet, state, target.setup), state)
    former = Declaration(former_hosts=former_ids, spared_hosts=list_spared_hosts(former_ids, state))
    names = lost_readers.choose_rotations(
        state, list_lost_hosts(former, state), built.fleet.services
    )
    return [name for name in names if name not in {*built.fleet.secrets, *options.rotated_secrets}]


def complete_fleet(
    target: Target, built: BuiltFleet, layout: Layout, options: ApplyOptions
) -> Completion:
    """Complete a file with what its packages need, such as database logins."""
    fleet, state = built.fleet, built.state
    origin_keys = list_origin_keys(fleet, built.releases.records)
    needs = fetch_needs(target.ring, fleet, layout, state, origin_keys)
    completion = complete_file(
        fleet,
        layout,
        state,
        needs,
        is_rollback=options.is_rollback,
        listening_ports=target.setup.listening_ports,
    )
    if failures := list(filter(None, (completion.failure, fleet.missing_key))):
        refuse_all([*completion.refusals, *failures])
    if target.setup.stack is not None:  # Only now is it known which packages store data.
        refuse_unprotected_data(completion.fleet, state, needs)
    return completion


def check_declaration(
    ring: Ring,
    completion: Completion,
    declaration: Declaration,
    state: RingState,
    options: ApplyOptions,
) -> dict[str, GroupVerdict]:
    """Raise one error for all mistakes of a file, or else return a host's verdict on each group."""
    fleet, revision = completion.fleet, state.fleet.revision
    try:  # With `dry_run`, the supervisor only validates the declaration.
        ring.send(PublishFleet(declaration=declaration, expected_revision=revision, dry_run=True))
    except InputError as error:
        raise type(error)(fleet.source, str(error), next=error.next) from None
    drafts = build_drafts(fleet, state)  # Each has a group's new spec and configuration.
    verdicts = fetch_verdicts(
        ring,
        build_removed_drafts(declaration, state) | drafts,
        depot_url=declaration.depot_url,
        depot_authority=declaration.depot_authority,
        origin_keys=declaration.origin_keys,
    )
    own_verdicts = {group: verdicts[group] for group in drafts}
    invalid_groups = ring_checks.find_invalid_groups(fleet, drafts, verdicts)
    mistakes = find_mistakes(
        fleet, declaration, state, own_verdicts, is_rollback=options.is_rollback
    )
    refuse_all([*invalid_groups, *mistakes, *completion.refusals])
    return verdicts


def fetch_certificates(ring: Ring, fleet: CompletedFleet, state: RingState) -> CertificateList:
    if needs_certificates(fleet) and state.get_group(PROXY_GROUP).secrets:
        return ring.send(ListCertificates(group=PROXY_GROUP))
    return CertificateList(rows=[])


def find_overlapping_groups(
    ring: Ring, fleet: CompletedFleet, state: RingState, verdicts: Mapping[str, GroupVerdict]
) -> frozenset[str]:
    """Return the groups whose hosts can all run the new release beside the old one."""
    if any(host.may_run_oldest_version for host in state.members.values()):
        # It would drop `overlapping` from a rollout, whose hosts would then all revert at once.
        return frozenset()
    groups = set()
    for name in overlapping_updates.list_candidates(fleet, state, verdicts):
        group, request = fleet.services[name].spec.service_group, GetStatus(name=name, overlap=True)
        with suppress(SteadError):  # The hosts take turns if one cannot be asked.
            replies = ring.send_to_each(state.get_group(group).members, request)
            if all(rows and rows[0].can_overlap for rows in replies):
                groups.add(str(group))
    return frozenset(groups)


def read_logins(
    target: Target, layout: Layout, state: RingState, options: ApplyOptions
) -> LoginInputs | None:
    if target.logins is None:
        return None
    unlinked = target.logins.list_unlinked_hosts(state) if layout.protection.private_network else []
    return LoginInputs(unlinked_hosts=tuple(unlinked), may_expel=options.expels_hosts)


def describe_reverted_changes(plan: FleetPlan, options: ApplyOptions) -> list[PlanLine]:
    """Return the lines that confirm what this apply would undo, because the clone is outdated."""
    if options.clone is None or options.is_rollback or not plan.list_lines():
        return []
    fleet, services = plan.state.fleet, plan.publication.declaration.services
    keeps_releases = all(
        name not in services or str(services[name].parse().ident) == release
        for name, release in fleet.declaration.list_built_releases().items()
    )
    return options.clone.describe_reverted_changes(fleet.history, keeps_releases=keeps_releases)


def plan_new_ring(
    fleet: FleetFile,
    options: ApplyOptions,
    hostnames: Mapping[str, str] | None = None,
    *,
    may_exist: bool = False,
) -> list[PlanLine]:
    """Validate the file against an empty ring, and return what would be built and started.

    `may_exist` says that the ring is only unreachable, so that what it stores is unknown.
    """
    state, setup = (
        RingState.build_empty(fleet.name, fleet.owner),
        HostSetup(hostnames=hostnames or {}),
    )
    for plan in fleet.plans.values():
        if not plan.directory.is_dir():
            advice = "correct the path in the fleet file"
            raise NotFoundError(f"plan {plan.text}", "is not a directory", next=advice)
    if may_exist:
        review_structure(fleet, state, setup)
    else:
        review_file(fleet, state, setup, is_rollback=options.is_rollback)
    declaration = declare_as_written(fleet, state, setup)
    builds = [PlanLine("build", name, f"plan: {plan.text}") for name, plan in fleet.plans.items()]
    if (promotion := options.builds.promotion) is not None:
        builds = [
            PlanLine("upload", name, f"{promotion.name} has its release") for name in fleet.plans
        ]
    return [*builds, *map(hide_placeholders, plan_services(declaration, state, {}))]
