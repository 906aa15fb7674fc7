"""Plan what happens to each group of a fleet file: its release, its configuration and its spec.

The result has the lines that `stead apply` prints. All lines of one group take effect together, in
one rollout. The rollouts of one apply form a *change*.

A host of the ring has already checked each group. Its *verdict* has the validated `config`, the
chosen `release`, the package's `secret_keys`, and an `edit` with two comparisons: the file
`is_edited` if it is unlike the last applied file, and it `differs` if it is unlike what runs.
`select_groups` derives the group's *treatment* from them. Here, port 80 was last applied:

    File   Running                  is_edited   differs   Treatment
    80     80                       no          no        KEEP
    81     80                       yes         yes       CHANGE
    80     79, set by hand          no          yes       CHANGE (the group has DRIFTED)
    80     79, after a rollback     no          yes       HOLD until --retry (it is UNDONE)
    79     79, after a rollback     yes         no        KEEP

An earlier change that is unfinished or has failed is *open*. It is left alone, unless the new
change *takes it over*, as when the file edits one of its groups, or with --retry.

A group's *standing* compares it with the last applied file: DRIFTED after a manual change, and
UNDONE after a rollback. A *round* is one of the rollouts through which a password changes. A line
with `is_removal` needs the user's confirmation, even if it deletes nothing.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import replace

from hart.config.secret_reference import references
from hart.toml import loads
from stead.files.completed_fleet import FleetWithBackups
from stead.files.fleet_file import FleetFile
from stead.plan.configuration import list_secret_keys, read_config
from stead.plan.lines import PlanLine
from stead.plan.placement import name_hosts, place_services
from stead.plan.ring_state import RingState
from stead.plan.secrets.password_overlap import Overlaps
from stead.plan.starts_and_stops import find_last_authors
from steadlib.listing import summarize_names
from supervisor.fleet.core.apply_outcome import Finding
from supervisor.fleet.core.declaration import Declaration, parse_spec
from supervisor.fleet.core.group_comparison import Standing, is_same_config
from supervisor.fleet.core.group_selection import GroupEdit, Selection, Treatment, select_groups
from supervisor.fleet.messages import GroupRequest
from supervisor.fleet.planning_messages import GroupVerdict
from supervisor.model.groups.config import hash_text
from supervisor.model.groups.web_table import WEB_KEY, has_domains, read_web_table
from supervisor.model.host_file.host_plan import (
    AppliedConfig,
    diff_config,
    diff_fields,
    get_non_default_fields,
)
from supervisor.model.messages.config_view import KeyChange
from supervisor.model.reverse_proxy import PROXY_GROUP
from supervisor.model.site_access import RESTRICTIONS, get_rules
from supervisor.model.spec.spec import ReconcileAction, reconcile

IN_TURNS: Final = "the hosts take turns"
AT_ONCE: Final = "all hosts update at once"
# The verb and the reason of the line for a spec, by what the new spec does to a running service.
SPEC_LINES = {
    ReconcileAction.REPLACE: ("restart", "its settings differ; the hosts take turns"),
    ReconcileAction.START: ("start", "its desired state is up"),
    ReconcileAction.STOP: ("stop", "its desired state is down"),
}


class GroupPlan(Struct, frozen=True, kw_only=True):
    """The plan for all groups.

    Attributes:
        requests: What the request to publish says about each group.
        new_configs: The configurations that the ring does not have, by group and round.
        findings: The differences in the ring that the lines leave as they are.
        edited: The groups that need a revision, whether or not they have a line.
        inherited_removals: What the changes that this one takes over have yet to remove.
    """

    lines: list[PlanLine]
    requests: dict[str, GroupRequest]
    new_configs: dict[str, str]
    findings: list[Finding]
    edited: frozenset[str]
    inherited_removals: frozenset[str]
    notes: list[str]


def plan_groups(
    fleet: FleetWithBackups,
    declaration: Declaration,
    state: RingState,
    verdicts: Mapping[str, GroupVerdict],
    *,
    retry: bool,
) -> GroupPlan:
    """Compare the file's `declaration` with the last applied one, which is in `state.fleet`."""
    groups = declaration.list_groups()
    edits = {name: _find_edit(declaration, state, name, verdicts[name]) for name in groups}
    selection = select_groups(edits, state.fleet.open_changes, retry=retry)
    planner = GroupPlanner(fleet, declaration, state, verdicts)
    lines, notes = list(_plan_retries(state, selection, retry=retry)), []
    for name, treatment in selection.treatments.items():
        facts = state.get_group(name)
        if treatment is Treatment.CHANGE:
            lines += planner.plan_change(name)
            if facts.freeze and facts.members:
                notes.append(f"the change of {name} will wait: {facts.freeze}")
        elif edits[name].is_edited and facts.standing is Standing.UNDONE:
            lines.append(PlanLine("keep", name, "the file now has the settings that it runs with"))
    configs = {name: _choose_text(state, name, verdicts[name]) for name in groups}
    return GroupPlan(
        lines=lines,
        requests={
            name: GroupRequest(
                config_hash=hash_text(configs[name]),
                release=verdicts[name].release,
                seen_version=state.get_group(name).version,
                has_variables=name in fleet.restored_variables,
            )
            for name in groups
        },
        new_configs={
            name: text for name, text in configs.items() if text != state.get_group(name).config
        },
        findings=_list_remaining_findings(state, edits, selection),
        edited=_list_edited(state, edits, selection),
        inherited_removals=frozenset(
            name
            for change in state.fleet.open_changes
            if change.id in selection.taken_over
            for name in change.removals
        ),
        notes=notes,
    )


def add_rounds(plan: GroupPlan, overlaps: Overlaps) -> GroupPlan:
    """Return the plan with the interim configurations that a changing password needs."""
    requests, new_configs = dict(plan.requests), dict(plan.new_configs)
    for name, request in plan.requests.items():
        texts = overlaps.interim_configs.get(name, ())
        new_configs |= {f"{name} in round {number}": text for number, text in enumerate(texts, 1)}
        requests[name] = replace(
            request,
            interim_hashes=tuple(map(hash_text, texts)),
            after=overlaps.servers.get(name, ()),
            is_hurried=name in overlaps.hurried_groups,
        )
    lines = [_mention_rounds(line, overlaps) for line in plan.lines]
    return replace(plan, lines=lines, requests=requests, new_configs=new_configs)


def update_at_once(plan: GroupPlan, groups: Collection[str]) -> GroupPlan:
    """Return the plan in which all hosts of these groups get their new release together."""
    requests = {
        name: replace(request, is_overlapping=name in groups)
        for name, request in plan.requests.items()
    }
    names = {group.partition(".")[0] for group in groups}
    lines = tuple(
        replace(line, reason=line.reason.replace(IN_TURNS, AT_ONCE))
        if line.subject in names
        else line
        for line in plan.lines
    )
    return replace(plan, requests=requests, lines=lines)


def _mention_rounds(line: PlanLine, overlaps: Overlaps) -> PlanLine:
    if line.action != "configure" or line.subject not in overlaps.interim_configs:
        return line
    remark = "it accepts both passwords until its clients have switched"
    if line.subject in overlaps.servers:
        remark = "it first uses an interim login, and therefore changes twice"
    return replace(line, reason=f"{line.reason}; {remark}")


def _find_edit(
    declaration: Declaration, state: RingState, name: str, verdict: GroupVerdict
) -> GroupEdit:
    if verdict.edit is not None:
        return verdict.edit
    # The host has not compared the draft, so compare it with what the ring has.
    before, after = (item.find_service(name) for item in (state.fleet.declaration, declaration))
    differs = (before and before.parse()) != (after and after.parse())
    differs |= not is_same_config(state.get_group(name).config or "", verdict.config)
    return GroupEdit(standing=None, is_edited=differs, differs=differs)


def _choose_text(state: RingState, name: str, verdict: GroupVerdict) -> str:
    """Return the stored text if it has the same values, so that it need not be sent again."""
    stored = state.get_group(name).config
    return stored if stored and is_same_config(stored, verdict.config) else verdict.config


def _plan_retries(state: RingState, selection: Selection, *, retry: bool) -> Iterator[PlanLine]:
    """Yield a line for each open change that this apply starts again."""
    for change in state.fleet.open_changes:
        subject = f"the change of {summarize_names(change.groups)}"
        # A change expires if one of its rollouts can no longer begin: the group was configured by
        # hand since, or, in a locked ring, the operator's signature for it is no longer valid.
        if change.is_expired:
            yield PlanLine(
                "renew", subject, "a group or a signer has changed since its publication"
            )
        elif change.has_failed and retry and change.id in selection.taken_over:
            yield PlanLine("retry", subject, "it has failed")


def _list_edited(
    state: RingState, edits: Mapping[str, GroupEdit], selection: Selection
) -> frozenset[str]:
    names = {
        name
        for name, treatment in selection.treatments.items()
        if treatment is Treatment.CHANGE or edits[name].is_edited
    }
    taken_over = (item for item in state.fleet.open_changes if item.id in selection.taken_over)
    return frozenset(names.union(*(change.groups for change in taken_over)))


def _list_remaining_findings(
    state: RingState, edits: Mapping[str, GroupEdit], selection: Selection
) -> list[Finding]:
    """Return the differences that the ring reports, except those that this apply resolves."""
    resolved = set(state.fleet.declaration.list_groups()) - edits.keys()  # The removed groups.
    resolved |= _list_edited(state, edits, selection)
    for change in state.fleet.open_changes:
        if change.id in selection.taken_over:
            resolved.update(change.removals)
    # In a finding about a group or a service, the field `host` has that name.
    return [finding for finding in state.fleet.findings if finding.host not in resolved]


def _list_domains(config: Mapping[str, Any], group: str) -> tuple[str, ...]:
    return read_web_table(config[WEB_KEY], group).domains if has_domains(config) else ()


class GroupPlanner:
    """The lines that show how a changing group differs from what it runs."""

    def __init__(
        self,
        fleet: FleetFile,
        declaration: Declaration,
        state: RingState,
        verdicts: Mapping[str, GroupVerdict],
    ) -> None:
        self._fleet, self._declaration = fleet, declaration
        self._state, self._verdicts = state, verdicts
        self._old_hosts = place_services(state.fleet.declaration, state)
        self._new_hosts = place_services(declaration, state)
        self._authors = find_last_authors(state)

    def plan_change(self, group: str) -> list[PlanLine]:
        lines = [*self._plan_config(group), *self._plan_spec(group), *self._plan_release(group)]
        facts = self._state.get_group(group)
        if not lines and facts.standing is Standing.DRIFTED:
            reason = "some of its hosts have an earlier spec"
            lines.append(
                PlanLine("restart", group, reason, self._state.name_members(facts.members))
            )
        return lines

    def _plan_config(self, group: str) -> Iterator[PlanLine]:
        facts, verdict = self._state.get_group(group), self._verdicts[group]
        if facts.config is not None and is_same_config(facts.config, verdict.config):
            return
        before, after = read_config(facts), loads(verdict.config, thing=group)
        secret_keys = {key.key for key in list_secret_keys(self._fleet, group)}
        # Only the package says which keys are secret. If it could not be read, the diff must hide
        # all values, which `diff_config` does when `has_local_service` is false.
        is_package_known = not verdict.unchecked_reason
        visibility = AppliedConfig(
            version=facts.version,
            table=before,
            secret_keys=frozenset(secret_keys.union(verdict.secret_keys)),
            declared_keys=frozenset(verdict.declared_keys),
            has_local_service=is_package_known,
        )
        changes = diff_config(before, after, visibility)
        problem = "cannot be read" if facts.config is None else "differs"
        reasons = [f"version {facts.version} {problem}" if facts.version else "it has none yet"]
        # An effect is what happens to the process, which never sees its routes.
        changes_routes = before.get(WEB_KEY) != after.get(WEB_KEY)
        effects = [item for item in verdict.effects if item != "nothing" or not changes_routes]
        reasons += [f"effect: {effect}" for effect in effects]
        drops_secret = bool(references(before).keys() - references(after).keys())
        if drops_secret:
            reasons.append("a secret is no longer used")
        is_new = not facts.version
        overwrites_values = any(change.before is not None for change in changes)
        yield PlanLine(
            action="configure",
            subject=group,
            reason="; ".join(reasons),
            hosts=self._state.name_members(facts.members),
            changes=changes,
            is_new=is_new,
            shown_reason="; ".join(reasons[1:]) if is_new else None,  # The first says it is new.
            undoes=facts.author if overwrites_values else "",
            # A group without a standing is new to the file, so its values were set by hand.
            undoes_manual_change=facts.standing in (None, Standing.DRIFTED),
            is_removal=drops_secret or self._may_drop_kept_values(group),
        )
        yield from self._plan_removed_domains(group, before, after)
        if group == PROXY_GROUP:
            yield from self._plan_removed_restrictions(before, after)

    def _plan_removed_restrictions(
        self, before: Mapping[str, Any], after: Mapping[str, Any]
    ) -> Iterator[PlanLine]:
        """Yield a removal for each password and address list that a site loses."""
        for name, service in self._fleet.services.items():
            old_rules, new_rules = get_rules(before, name), get_rules(after, name)
            for key, title in RESTRICTIONS.items():
                if service.site.domains and old_rules.get(key) and not new_rules.get(key):
                    reason = "the site no longer requires it"
                    yield PlanLine("remove", f"the {title} of {name}", reason, is_removal=True)

    def _plan_removed_domains(
        self, group: str, before: Mapping[str, Any], after: Mapping[str, Any]
    ) -> Iterator[PlanLine]:
        """Yield a removal for each domain that a running service with `domains` stops serving."""
        name, facts = group.partition(".")[0], self._state.get_group(group)
        site = self._state.fleet.declaration.sites.get(name)
        if site is None or not site.domains or not facts.members:
            return
        remaining = _list_domains(after, group)
        for domain in _list_domains(before, group):
            patterns = {domain, f"*.{domain.partition('.')[2]}", "*"}
            if patterns.isdisjoint(remaining):
                reason = f"{name} stops serving it"
                yield PlanLine("remove", f"the domain {domain}", reason, is_removal=True)

    def _may_drop_kept_values(self, group: str) -> bool:
        """Return whether deleting a group's [config] table may also delete values set by hand.

        The file's [keep] table names such keys, and they normally survive the deletion. But Stead
        0.4.0 did not record them, so after its apply the user has to confirm the deletion.
        """
        # A scope records which keys the file owns, and whether it has a [config] table.
        old_scope = self._state.fleet.declaration.config_scopes.get(group)
        new_scope = self._declaration.config_scopes.get(group)
        has_table = new_scope is not None and new_scope.has_table
        was_applied_by_old_version = old_scope is not None and old_scope.has_table is None
        return was_applied_by_old_version and not has_table

    def _plan_spec(self, group: str) -> Iterator[PlanLine]:
        """Yield the line for changed settings of a service that both files have."""
        name, service = group.partition(".")[0], self._declaration.find_service(group)
        declared = self._state.fleet.declaration.services.get(name)
        if service is None or declared is None:
            return
        current = self._state.get_group(declared.parse().service_group).spec
        before, after = parse_spec(current or declared.spec), service.parse()
        if changes := tuple(diff_fields(*map(get_non_default_fields, (before, after)))):
            default = ("change", "no restart is needed")
            action, reason = SPEC_LINES.get(reconcile(before, after).action, default)
            if action == "restart" and [change.key for change in changes] == ["ident"]:
                reason = f"its release differs; {IN_TURNS}"
            if action == "change" and before.private_network != after.private_network:
                reason = "its address changes; if that needs a restart, the hosts take turns"
            if leaves_group := before.service_group != after.service_group:
                reason += f"; the configuration of {before.service_group} no longer applies"
            author, hosts = self._authors.get(name, ""), self._name_staying_hosts(name)
            yield PlanLine(
                action, name, reason, hosts, changes, undoes=author, is_removal=leaves_group
            )

    def _plan_release(self, group: str) -> Iterator[PlanLine]:
        """Yield the line for a new release that the file does not name.

        For example, the file says only `acme/web`, and adds a key that only the newest release
        knows. A fully qualified ident needs no such line, as `_plan_spec` shows its change.
        """
        facts, release = self._state.get_group(group), self._verdicts[group].release
        service = self._declaration.find_service(group)
        if service is None or not facts.release or release in (None, facts.release):
            return
        if not service.parse().ident.is_full:
            name, change = service.parse().name, KeyChange("release", facts.release, release)
            reason = "the edited settings belong to another release"
            yield PlanLine("update", name, reason, self._name_staying_hosts(name), (change,))

    def _name_staying_hosts(self, name: str) -> tuple[str, ...]:
        """Return the hosts that run a service both before and after this apply."""
        hosts = self._old_hosts.get(name, set()) & self._new_hosts[name]
        return name_hosts(hosts, self._declaration, self._state)
