"""Plan a fleet file: a pure function from the file and the ring's state to steps.

The modules for hosts, secrets, groups and electors each plan their part. This module puts the parts
in the order in which they are shown, and completes the declaration that carries them out.

The *declaration* is the file as the ring stores it: `old` is the published one, and `new` the next.
A *step* is one line of the shown plan, such as `+ start shop on web1`. A *restoration* brings back
what the ring has lost from a backup. A *bundled* package ships with Stead, as the proxy does.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from msgspec import Struct, field
from msgspec.structs import replace

from stead.fleet import placement
from stead.fleet.backups.plan import check_renames, plan_data, plan_data_risks
from stead.fleet.backups.restoration import Restoration, plan_restorations
from stead.fleet.certificates import CertificatePlan, plan_certificates
from stead.fleet.checks import find_successors
from stead.fleet.electors import plan_electors
from stead.fleet.fleet_file import UNBUILT_VERSION, FleetFile
from stead.fleet.groups import GroupPlan, add_rounds, plan_groups
from stead.fleet.placement import HostSetup
from stead.fleet.postgresql_versions import plan_upgrades
from stead.fleet.ring import RingState
from stead.fleet.secrets.inputs import Inputs
from stead.fleet.secrets.overlaps import plan_overlaps
from stead.fleet.secrets.plan import SecretPlan, plan_secrets
from stead.fleet.steps import RISK_ACTION, Step, plan_risk
from supervisor.certificates.messages import CertificateList
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.core.outcome import describe
from supervisor.fleet.core.releases import is_bundled
from supervisor.fleet.planning_messages import GroupVerdict


class PlanInputs(Struct, frozen=True, kw_only=True):
    """Everything that the plan depends on.

    Attributes:
        declaration: The file's declaration, with its hosts identified.
        verdicts: What a host of the ring has found out about each group.
        retry: Whether to try the changes again that were rolled back.
        risks: The steps that accept the consequences of what the file implies.
        is_rollback: Whether the fleet has run this file before, so that risks need no --yes.
    """

    fleet: FleetFile
    state: RingState
    setup: HostSetup
    declaration: Declaration
    verdicts: Mapping[str, GroupVerdict]
    secrets: Inputs
    certificates: CertificateList = field(default_factory=lambda: CertificateList(rows=[]))
    retry: bool = False
    risks: tuple[Step, ...] = ()
    is_rollback: bool = False


class FleetPlan(Struct, frozen=True, kw_only=True):
    """The steps that apply a file.

    Attributes:
        successors: For each service that hosts lose, those that need its ports or its data.
        has_unchecked_groups: Whether the package of a group could not be read.
        drift: The differences that no step resolves.
        unmet: Those of them that the hosts do not report, so that the command must fail for them.
    """

    state: RingState
    declaration: Declaration
    groups: GroupPlan
    secrets: SecretPlan
    certificates: CertificatePlan
    restorations: tuple[Restoration, ...]
    successors: dict[str, tuple[str, ...]]
    has_unchecked_groups: bool
    steps: list[Step]
    drift: list[str]
    unmet: list[str]
    notes: list[str]

    @property
    def needs_revision(self) -> bool:
        """Whether the file must be published."""
        return any(step.action != RISK_ACTION for step in self.steps)


def build_plan(inputs: PlanInputs) -> FleetPlan:
    """Return the plan, or raise an error if the file cannot be applied to this ring."""
    fleet, state, new, verdicts = inputs.fleet, inputs.state, inputs.declaration, inputs.verdicts
    old = state.fleet.declaration
    check_renames(fleet, new, state)
    secrets = plan_secrets(inputs.secrets)
    restorations = tuple(plan_restorations(inputs.secrets))
    certificates = CertificatePlan()
    if not any(item.has_certificates for item in restorations):
        certificates = plan_certificates(inputs.secrets, inputs.certificates)
    overlaps = plan_overlaps(inputs.secrets, {name: item.config for name, item in verdicts.items()})
    groups = plan_groups(fleet, new, state, verdicts, retry=inputs.retry)
    groups = add_rounds(groups, overlaps)
    electors = plan_electors(fleet, new, state)
    successors = find_successors(new, state, verdicts)
    steps = [
        *placement.plan_settings(old, new),
        *placement.plan_hosts(fleet, new, state, inputs.setup),
        *secrets.first_steps,
        *certificates.steps,
        *(item.step for item in restorations),
        *groups.steps,
        *electors.steps,
        *placement.plan_inherited_stops(new, state, groups.inherited_removals),
        *placement.plan_services(new, state, successors),
        *plan_data(fleet, new, state),
        *plan_upgrades(fleet, new, state),
        *secrets.last_steps,
    ]
    if steps:
        risks = [*inputs.risks, *secrets.risks, *overlaps.risks]
        risks += plan_data_risks(fleet, new, state)
        risks += _plan_unchecked_settings(inputs, groups)
        steps += [replace(risk, is_removal=not inputs.is_rollback) for risk in risks]
        new = replace(new, electors=electors.electors)
    else:
        # Version 0.4.0 declared no electors, readers or needs. That is no reason for a revision.
        reader_roles = new.reader_roles if old.reader_roles else {}
        new = replace(
            new,
            electors=old.electors,
            reader_roles=reader_roles,
            needs=old.needs,
            choices=old.choices,
        )
    unchecked = _warn_about_unchecked_groups(inputs)
    findings = sorted([*placement.list_host_findings(new, state), *groups.findings])
    return FleetPlan(
        state=state,
        declaration=new,
        groups=groups,
        secrets=secrets,
        certificates=certificates,
        restorations=restorations,
        successors=successors,
        has_unchecked_groups=bool(unchecked),
        steps=list(map(hide_placeholders, steps)),
        drift=[*describe(findings), *secrets.drift, *electors.drift],
        unmet=[*secrets.drift, *electors.drift],
        notes=[
            *placement.suggest_members(new, state),
            *secrets.notes,
            *electors.notes,
            *unchecked,
            *groups.notes,
        ],
    )


def hide_placeholders(step: Step) -> Step:
    """Return a step that says "a new build" in place of a release that has yet to be built."""

    def describe_value(value: Any) -> Any:
        is_placeholder = isinstance(value, str) and f"/{UNBUILT_VERSION}/" in value
        return "a new build" if is_placeholder else value

    changes = tuple(replace(change, after=describe_value(change.after)) for change in step.changes)
    return replace(step, reason=describe_value(step.reason), changes=changes)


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


def _plan_unchecked_settings(inputs: PlanInputs, groups: GroupPlan) -> list[Step]:
    """Return a risk for each changing group whose names cannot be compared with its package.

    Other hosts may be able to read the package, and would then ignore a misspelt name.
    """
    changing = {step.subject for step in groups.steps}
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
