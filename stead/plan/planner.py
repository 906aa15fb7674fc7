"""Plan a fleet file: a pure function from the file and the ring's state to steps.

The modules for hosts, secrets, certificates, groups, electors and the private network each plan
their part. This module puts the parts in the order in which they run.

The *declaration* is the file as the ring stores it: `old` is the published one, and `new` the next.
A *bundled* package ships with Stead, as the proxy does.

*Grants* and *removals* change which hosts can read a secret. A *risk* is a line that changes
nothing, but needs confirmation. *Drift* is a difference from the file that no step resolves. A
*takeover* adopts the services that ran before the first apply, and *logins* are the steps that need
SSH.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from msgspec import Struct, field
from msgspec.structs import replace

from stead.files.completed_fleet import CompletedFleet
from stead.files.fleet_file import UNBUILT_VERSION
from stead.hosts.ring_settings import list_operator_changes
from stead.plan import leaving_hosts, network_plan, plan_steps
from stead.plan.adoptable_services import list_running
from stead.plan.certificates import list_lost_keys, plan_certificates
from stead.plan.data_and_backups import plan_data, plan_data_risks
from stead.plan.electors import ElectorPlan, plan_electors
from stead.plan.files_from_backup import plan_restorations
from stead.plan.fleet_plan import FleetPlan
from stead.plan.fleet_setting_changes import plan_settings
from stead.plan.former_backups import plan_trial
from stead.plan.group_changes import GroupPlan, add_rounds, plan_groups, update_at_once
from stead.plan.host_changes import list_host_findings, plan_hosts, suggest_members
from stead.plan.host_setup import HostSetup
from stead.plan.leaving_leaders import refuse_leaving_leaders
from stead.plan.lines import PlanLine, plan_risk
from stead.plan.plan_steps import PublishRevision, ShownStep, Step
from stead.plan.port_conflicts import find_successors
from stead.plan.postgresql_versions import plan_upgrades
from stead.plan.project_handover import plan_handovers
from stead.plan.project_sites import plan_proxy_settings
from stead.plan.project_tls_keys import plan_tls_keys
from stead.plan.renamed_sites import plan_rule_copies
from stead.plan.revision_causes import plan_other_causes
from stead.plan.ring_state import RingState
from stead.plan.secrets.inputs import Inputs
from stead.plan.secrets.password_overlap import plan_overlaps
from stead.plan.secrets.plan import SecretPlan, plan_secrets
from stead.plan.starts_and_stops import plan_inherited_stops, plan_services
from stead.plan.stranded_data import refuse_stranded_data
from stead.plan.unconfirmed_operators import list_unconfirmed_hosts
from steadlib.listing import summarize_names
from supervisor.certificates.messages import CertificateList
from supervisor.fleet.core.apply_outcome import Kind, describe
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.core.release_choice import is_bundled
from supervisor.fleet.planning_messages import GroupVerdict, ProjectFacts
from supervisor.model.messages.lock import LockStatus


class LoginInputs(Struct, frozen=True, kw_only=True):
    """What the steps that need SSH logins depend on."""

    unlinked_hosts: tuple[str, ...]  # The members that the private network does not reach.
    may_expel: bool  # False if the caller takes the former hosts out of the ring.


class PlanInputs(Struct, frozen=True, kw_only=True):
    """Everything that the plan depends on.

    Attributes:
        declaration: The file's declaration, with its hosts identified.
        verdicts: What a host of the ring has found out about each group.
        logins: None unless the command logs in to the hosts that the file lists.
        projects: The projects on the hosts, whose backups the file may have to replace.
        overlapping_groups: The groups whose hosts can all get the new release at once.
        lock: The ring's lock, if the file has `operators`.
        wait_s: How long the command waits for the hosts. With 0, it ends after the revision.
        retry: Whether to try the changes again that were rolled back.
        risks: The lines that accept the consequences of what the file implies.
        is_rollback: Whether the fleet has run this file before, so that risks need no --yes.
    """

    fleet: CompletedFleet
    state: RingState
    setup: HostSetup
    declaration: Declaration
    verdicts: Mapping[str, GroupVerdict]
    secrets: Inputs
    certificates: CertificateList = field(default_factory=lambda: CertificateList(rows=[]))
    logins: LoginInputs | None = None
    projects: Sequence[ProjectFacts] = ()
    overlapping_groups: frozenset[str] = frozenset()
    lock: LockStatus | None = None
    has_own_depot: bool = False
    has_cloud_stack: bool = False
    wait_s: float
    retry: bool = False
    risks: tuple[PlanLine, ...] = ()
    is_rollback: bool = False


def build_plan(inputs: PlanInputs) -> FleetPlan:
    """Return the plan, or raise an error if the file cannot be applied to this ring."""
    fleet, state, new, verdicts = inputs.fleet, inputs.state, inputs.declaration, inputs.verdicts
    secrets = plan_secrets(inputs.secrets)
    preparations = [*_plan_stored_secrets(secrets), *_plan_certificates_and_files(inputs)]
    preparations += plan_trial(fleet, state)
    tls_keys = plan_tls_keys(inputs.secrets, discarded=list_lost_keys(inputs.secrets))
    first_rules, last_rules = plan_proxy_settings(fleet, state)
    preparations += [*tls_keys.first_steps, *first_rules]
    site_steps: tuple[ShownStep, ...] = (*last_rules, *tls_keys.last_steps)
    configs = {name: verdict.config for name, verdict in verdicts.items()}
    refuse_leaving_leaders(new, state, configs)
    refuse_stranded_data(new, state)
    overlaps = plan_overlaps(inputs.secrets, configs)
    groups = add_rounds(plan_groups(fleet, new, state, verdicts, retry=inputs.retry), overlaps)
    groups = update_at_once(groups, inputs.overlapping_groups)
    electors = plan_electors(fleet, new, state)
    publication = _plan_publication(inputs, secrets, groups, electors)
    grants, removals = list(_plan_grants(secrets)), list(_plan_access_removals(secrets))
    risks: list[PlanLine] = []
    waits = list(_plan_reader_waits(secrets))
    if any(
        step.lines for step in (*preparations, *grants, publication, *waits, *removals, *site_steps)
    ):
        risks += [*inputs.risks, *secrets.risks, *overlaps.risks]
        risks += plan_data_risks(fleet, new, state)
        risks += _plan_unchecked_settings(inputs, groups)
    else:
        # No step has anything to show. A revision is then published only for a cause that gets a
        # line here.
        declaration = _keep_derived_fields(new, state)
        lines = plan_other_causes(declaration, state, groups.edited)
        publication = replace(publication, declaration=declaration, service_lines=lines)
    first_logins, last_logins = _plan_logins(inputs, publication.declaration)
    handovers = plan_handovers(fleet, new, state, inputs.projects)
    steps, later_steps = _order_steps(
        inputs,
        groups,
        first_steps=(*preparations, *first_logins, *grants, publication, *waits),
        last_steps=(*site_steps, *handovers, *removals, *last_logins),
    )
    unchecked = _warn_about_unchecked_groups(inputs)
    findings = sorted([*list_host_findings(new, state), *groups.findings])
    return FleetPlan(
        state=state,
        steps=steps,
        later_steps=later_steps,
        risks=tuple(replace(risk, is_removal=not inputs.is_rollback) for risk in risks),
        secrets=secrets,
        has_unchecked_groups=bool(unchecked),
        drift=(*describe(findings), *secrets.drift, *electors.drift, *_list_lock_drift(inputs)),
        unreported_drift=(*secrets.drift, *electors.drift),
        notes=(
            *suggest_members(new, state),
            *secrets.notes,
            *tls_keys.notes,
            *electors.notes,
            *unchecked,
            *groups.notes,
        ),
    )


def _order_steps(
    inputs: PlanInputs,
    groups: GroupPlan,
    *,
    first_steps: Sequence[Step],
    last_steps: Sequence[Step],
) -> tuple[tuple[Step, ...], tuple[Step, ...]]:
    """Return the steps that the command runs, and those that remain after them.

    `first_steps` include the revision. `last_steps` must wait until the hosts follow it.
    """
    steps, later_steps = list(first_steps), list[Step]()
    if inputs.wait_s:
        steps += [plan_steps.AwaitHosts(wait_s=inputs.wait_s), *last_steps]
    else:
        later_steps += last_steps
        # Without a wait, no later step would report the groups that stay rolled back.
        if undone := tuple(item for item in groups.findings if item.kind is Kind.UNDONE):
            steps.append(plan_steps.RefuseRolledBackGroups(findings=undone))
    steps += _plan_ending(inputs)
    # Each of these runs alone, and the command then plans again.
    copies = plan_rule_copies(inputs.fleet, inputs.state, is_rollback=inputs.is_rollback)
    candidates: list[Step | None] = [_plan_takeover(inputs), _plan_lock(inputs), copies]
    if preliminary := [step for step in candidates if step is not None]:
        return (preliminary[0],), (*preliminary[1:], *steps, *later_steps)
    return tuple(steps), tuple(later_steps)


def _plan_takeover(inputs: PlanInputs) -> plan_steps.TakeOverServices | None:
    fleet, state = inputs.fleet, inputs.state
    if not (running := list_running(fleet, state)):
        return None
    built = summarize_names(sorted(running.keys() & fleet.plans.keys()))
    reason = f"only the fleet file can change them afterwards; {built} gets its new build"
    line = PlanLine("take over", summarize_names(sorted(running)), reason, is_removal=True)
    return plan_steps.TakeOverServices(
        lines=(line,), fleet=fleet, state=state, declaration=inputs.declaration
    )


def _plan_lock(inputs: PlanInputs) -> plan_steps.ChangeOperators | None:
    """Return the change of the operators. A rollback never readmits a removed one."""
    wanted = inputs.fleet.operators
    if wanted is None or inputs.lock is None or inputs.is_rollback:
        return None
    changes = list_operator_changes(inputs.lock, wanted)
    if inputs.lock.pinned and inputs.fleet.owner != FLEET_FILE and not changes:
        changes = ["sign the list that root has pinned, so that new hosts accept it"]
    # The first lock of a project's ring takes access from no listed operator.
    is_removal = inputs.fleet.owner == FLEET_FILE or inputs.lock.locked
    lines = tuple(PlanLine("change", "operators", text, is_removal=is_removal) for text in changes)
    return plan_steps.ChangeOperators(lines=lines, operators=wanted) if lines else None


def _plan_ending(inputs: PlanInputs) -> Iterator[Step]:
    if inputs.setup.failures:
        yield plan_steps.ReportFailedHosts(errors=inputs.setup.failures)
    old, new = inputs.state.fleet.declaration.builds, inputs.declaration.builds
    dropped = {build.release for build in old} - {build.release for build in new}
    if dropped and inputs.has_own_depot:
        yield plan_steps.DeleteOldBuilds(releases=tuple(sorted(dropped)))
    if inputs.wait_s:
        yield plan_steps.CheckRequirements(fleet=inputs.fleet, wait_s=inputs.wait_s)
        if inputs.has_cloud_stack:  # Its load balancer must be ready before the visits.
            yield plan_steps.FinishCloudStack()
        yield plan_steps.VisitFromOutside(is_first=not _has_serving_site(inputs.state))
    if _list_lock_drift(inputs):
        yield plan_steps.AwaitOperators()


def _has_serving_site(state: RingState) -> bool:
    names = (name for name, site in state.fleet.declaration.sites.items() if site.domains)
    return any(state.get_group(state.get_declared_group(name)).serving for name in names)


def _list_lock_drift(inputs: PlanInputs) -> list[str]:
    if inputs.lock is None or inputs.is_rollback:
        return []
    hosts = list_unconfirmed_hosts(inputs.lock, inputs.declaration, inputs.state)
    return [f"{host.label} has not confirmed the operators" for host in hosts]


def _plan_publication(
    inputs: PlanInputs, secrets: SecretPlan, groups: GroupPlan, electors: ElectorPlan
) -> PublishRevision:
    fleet, state, new = inputs.fleet, inputs.state, inputs.declaration
    successors = find_successors(new, state, inputs.verdicts)
    is_taken_over = bool(list_running(fleet, state))
    return PublishRevision(
        host_lines=(
            *plan_settings(state.fleet.declaration, new),
            *network_plan.plan_turning_off(new, state),
            *plan_hosts(fleet, new, state, inputs.setup),
        ),
        service_lines=(
            *secrets.returns,
            *groups.lines,
            *electors.lines,
            *plan_inherited_stops(new, state, groups.inherited_removals),
            *plan_services(new, state, successors, is_taken_over=is_taken_over),
            *plan_data(fleet, new, state),
            *plan_upgrades(fleet, new, state, retry=inputs.retry),
        ),
        declaration=replace(new, electors=electors.electors),
        expected_revision=state.fleet.revision,
        groups=groups.requests,
        new_configs=groups.new_configs,
        successors=successors,
        retry=inputs.retry,
    )


def _keep_derived_fields(new: Declaration, state: RingState) -> Declaration:
    """Return the declaration for a plan without lines, which should publish no revision.

    Stead 0.4.0 declared no electors, readers or needs. The version of a secret that has left the
    file is dropped once the hosts have deleted its value. So is a staged CA after the switch.
    None of these is a reason for a revision.
    """
    old = state.fleet.declaration
    former_versions = {
        key: version for key, version in old.secret_versions.items() if key not in new.secret_names
    }
    has_same_authority = (new.certificates, new.trust_hash) == (old.certificates, old.trust_hash)
    return replace(
        new,
        electors=old.electors,
        reader_roles=new.reader_roles if old.reader_roles else {},
        needs=old.needs,
        choices=old.choices,
        spared_hosts=old.spared_hosts,
        staged_authority=old.staged_authority if has_same_authority else new.staged_authority,
        secret_versions=former_versions | new.secret_versions,
    )


def _plan_stored_secrets(secrets: SecretPlan) -> Iterator[ShownStep]:
    actions = (*secrets.new_hosts, *secrets.unused_values)
    if actions or secrets.list_new_values():
        lines = tuple(action.line for action in actions)
        yield plan_steps.StoreSecrets(lines=lines, secrets=secrets)


def _plan_grants(secrets: SecretPlan) -> Iterator[ShownStep]:
    additions = [action for action in secrets.new_hosts if action.needs_operator]
    if lines := tuple(action.line for action in (*additions, *secrets.grants)):
        yield plan_steps.GrantSecretAccess(lines=lines, secrets=secrets)


def _plan_reader_waits(secrets: SecretPlan) -> Iterator[ShownStep]:
    if lines := tuple(action.line for action in secrets.new_hosts):
        yield plan_steps.AwaitSecretReaders(lines=lines, secrets=secrets)


def _plan_access_removals(secrets: SecretPlan) -> Iterator[ShownStep]:
    if lines := tuple(action.line for action in secrets.removals):
        yield plan_steps.RemoveSecretAccess(lines=lines, secrets=secrets)


def _plan_certificates_and_files(inputs: PlanInputs) -> Iterator[ShownStep]:
    restorations = list(plan_restorations(inputs.secrets))
    if not any(step.documents for step in restorations):  # Otherwise, a backup has the CA.
        yield from plan_certificates(inputs.secrets, inputs.certificates)
    yield from restorations


def _plan_logins(inputs: PlanInputs, new: Declaration) -> tuple[list[Step], list[Step]]:
    """Return the steps that need SSH logins: those before the revision, and those after it."""
    first_steps: list[Step] = []
    last_steps: list[Step] = []
    state, logins = inputs.state, inputs.logins
    network_plan.check_names(new, inputs.fleet.source)
    network_plan.require_newest_format(new, state)
    if logins is None:
        network_plan.refuse_unlinked_network(new, state, inputs.fleet.source)
        return first_steps, last_steps
    usable = inputs.setup.member_ids.values()
    network = network_plan.plan_network(new, state, usable, logins.unlinked_hosts)
    link_lines = tuple(network_plan.list_link_lines(network, state))
    if link_lines:
        first_steps.append(plan_steps.LinkHosts(lines=link_lines, network=network))
    if lines := tuple(network_plan.list_removal_lines(network, state)):
        last_steps.append(plan_steps.UnlinkHosts(lines=lines, network=network))
    if network.broken:
        last_steps.append(plan_steps.ReportBrokenLink(lines=link_lines))
    if logins.may_expel and (expulsion := _plan_expulsion(new, state)):
        if inputs.fleet.aws_roles:
            first_steps.append(plan_steps.CopyRingKeyToCloud(lines=expulsion.lines))
        last_steps.append(expulsion)
    return first_steps, last_steps


def _plan_expulsion(new: Declaration, state: RingState) -> plan_steps.ExpelHosts | None:
    lines = {
        host.member_id: leaving_hosts.describe_removal(host)
        for host in leaving_hosts.list_leaving_hosts(new, state)
    }
    lost_entries = []
    for member_id in leaving_hosts.list_lost_hosts(new, state):
        lines[member_id] = leaving_hosts.describe_loss(member_id, new, state)
        entry = leaving_hosts.find_entry(member_id, state)
        if "@" in entry and entry not in new.hosts:
            lost_entries.append(entry)
    if not lines:
        return None
    return plan_steps.ExpelHosts(
        lines=tuple(lines.values()), member_ids=frozenset(lines), lost_entries=tuple(lost_entries)
    )


def _warn_about_unchecked_groups(inputs: PlanInputs) -> list[str]:
    notes = []
    for group in inputs.declaration.list_groups():
        service = inputs.declaration.find_service(group)
        if service is not None and service.parse().ident.version == UNBUILT_VERSION:
            notes.append(f"{group} is validated only after its build")
        elif reason := _explain_unreadable_package(inputs, group):
            notes.append(f"{group} is not validated yet: {reason}")
    return notes


def _explain_unreadable_package(inputs: PlanInputs, group: str) -> str:
    """Return why a group's package cannot be read although it should exist, or ""."""
    if (service := inputs.declaration.find_service(group)) is not None:
        ident = service.parse().ident
        # The responding host has a bundled package only if it runs it.
        if is_bundled(ident) or ident.version == UNBUILT_VERSION:
            return ""
    return inputs.verdicts[group].unchecked_reason


def _plan_unchecked_settings(inputs: PlanInputs, groups: GroupPlan) -> list[PlanLine]:
    """Return a risk for each changing group whose names cannot be compared with its package.

    Other hosts may be able to read the package, and would then ignore a misspelt name.
    """
    changing = {line.subject for line in groups.lines}
    risks = []
    for group in inputs.declaration.list_groups():
        service = inputs.declaration.find_service(group)
        spec = service.parse() if service is not None else None
        is_new = spec is not None and inputs.state.fleet.declaration.find_service(group) is None
        names_processes = spec is not None and bool(spec.placement or spec.instances)
        has_names = names_processes or bool(inputs.verdicts[group].config.strip())
        is_changing = is_new or group in changing
        if has_names and is_changing and _explain_unreadable_package(inputs, group):
            reason = "its package cannot be read, so a misspelt key or process would be ignored"
            advice = "upload the package first"
            risks.append(plan_risk(f"unvalidated settings of {group}", reason, advice))
    return risks
