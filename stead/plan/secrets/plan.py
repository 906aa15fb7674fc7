"""Plan everything that a fleet file needs for its secrets. This is a pure function of its inputs.

A secret is stored under *keys* of the groups' configurations, such as `db.default:password`. Its
*readers* are the hosts that can decrypt it, and only a reader can add another.

`stead apply` takes effect when it publishes the file to the ring, so the actions have three phases:

1. Before the publication, the command stores all new values, under names that nothing uses yet. If
   the file gives `web2` a secret that `web1` reads, it also leaves a *consent* on `web1`: the
   permission to add `web2`. The file alone must not add readers, because any token can publish one.
   Last, it grants the access that no host can, as that of AWS roles.
2. After the publication, `web1` adds `web2`.
3. Once the hosts have converged, access is removed. Hosts do that by themselves where they can.

Each action follows from the ring's state, so a repeated command resumes an interrupted one.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from msgspec import Struct

from stead.plan.lines import PlanLine
from stead.plan.present_secret_versions import name_present_value
from stead.plan.secrets import former_readers, instance_readers, reader_rules, rotation
from stead.plan.secrets.actions import (
    Action,
    AddHosts,
    DeleteRules,
    Grant,
    NewValue,
    Planned,
    Removal,
    RemoveHosts,
    RemoveInstances,
    StopAlerts,
    StoreValue,
    WriteRules,
    combine,
)
from stead.plan.secrets.inputs import GroupAccess, Inputs, list_access
from stead.plan.secrets.new_readers import plan_new_readers
from stead.plan.secrets.values import ValuePlanner
from steadlib.errors import SteadError
from supervisor.fleet.secrets.rules import list_webhook_values
from supervisor.model.secrets.webhook import SECRETS_GROUP, URL_SECRET_NAME


class SecretPlan(Struct, frozen=True, kw_only=True):
    """The actions for a file's secrets, by the time at which they run."""

    inputs: Inputs
    unused_values: tuple[StoreValue, ...]  # Phase 1.
    new_hosts: tuple[AddHosts, ...]  # The consents in phase 1, and the wait for them in phase 2.
    grants: tuple[Grant, ...]  # The end of phase 1: the access of AWS roles.
    removals: tuple[Removal, ...]  # Phase 3.
    returns: tuple[PlanLine, ...]  # The secrets that the revision takes back to an earlier value.
    obstacles: tuple[SteadError, ...]  # The reasons why the file cannot be applied.
    risks: tuple[PlanLine, ...]
    notes: tuple[str, ...]
    drift: tuple[str, ...]  # The differences that no step resolves.

    def list_new_values(self) -> list[NewValue]:
        """Return the values that the command must obtain, one for each secret."""
        actions = (*self.unused_values, *self.grants)
        values = (item.value for item in actions if isinstance(item, StoreValue))
        return list({value.name: value for value in values if isinstance(value, NewValue)}.values())


def plan_secrets(inputs: Inputs) -> SecretPlan:
    """Return the plan. Raise an error if the file or an option can never be applied like this."""
    rotation.require_known_secrets(inputs)
    reader_rules.require_matching_roles(inputs)
    access = list_access(inputs)
    key_obstacles = instance_readers.check_role_keys(inputs, access)
    rotated = filter(inputs.replaces_value, inputs.rotated_secrets)
    rotations = combine(rotation.plan_rotation(inputs, access, name) for name in rotated)
    value_planner = ValuePlanner(inputs, access)
    # In a locked ring, a host needs a permit to run a group. An AWS instance is not listed in the
    # file, so its permit is that it can read a generated secret, which is stored like any other.
    permit_secrets = instance_readers.list_permits(inputs, access)
    values = value_planner.plan(inputs.fleet.secrets | permit_secrets)
    replaced = _list_replaced_keys(inputs, value_planner, values.actions)
    readers = combine(plan_new_readers(inputs, access[group], replaced[group]) for group in access)
    aws_access = combine(
        _plan_aws_access(inputs, access[group], has_new_values=bool(replaced[group]))
        for group in access
    )
    removals = plan_removals(inputs, access, replaced)
    parts: list[Planned[Action]] = [readers, values, aws_access, rotations, removals]
    summary = combine(parts)
    closing_groups = _list_closing_groups(inputs, summary.actions)
    admission_obstacles = rotation.check_admissions(inputs, closing_groups)
    return_obstacles = rotation.check_returns(inputs)
    return SecretPlan(
        inputs=inputs,
        unused_values=tuple(
            rotation.name_access_rotation(inputs, action)
            for action in (*values.actions, *rotations.actions)
            if not action.takes_effect
        ),
        new_hosts=tuple(action for action in readers.actions if isinstance(action, AddHosts)),
        grants=(
            *(action for action in readers.actions if not isinstance(action, AddHosts)),
            *(action for action in values.actions if action.takes_effect),
            *aws_access.actions,
        ),
        removals=removals.actions,
        returns=tuple(rotation.plan_returns(inputs)),
        obstacles=(*key_obstacles, *summary.obstacles, *admission_obstacles, *return_obstacles),
        risks=former_readers.plan_known_secrets(
            inputs, [action for action in removals.actions if isinstance(action, RemoveHosts)]
        ),
        notes=(*summary.notes, *_explain_removals(inputs, access, removals.actions)),
        drift=(*summary.drift, *rotation.list_diverged(inputs)),
    )


def _list_replaced_keys(
    inputs: Inputs, value_planner: ValuePlanner, stores: Iterable[StoreValue]
) -> dict[str, frozenset[str]]:
    """Return the keys of each group that get a new value, and with it the right readers."""
    keys = [destination.key for store in stores for destination in store.destinations]
    # A key `is_lost` if no remaining host can read it. Only a rotation can give it new readers.
    for name in inputs.rotated_secrets:
        keys += [key for key in inputs.fleet.secrets[name].keys if value_planner.is_lost(name, key)]
    by_group: dict[str, set[str]] = {group: set() for group in inputs.fleet.reader_roles}
    for key in keys:
        by_group[key.group].add(key.stored_name)
    return {group: frozenset(names) for group, names in by_group.items()}


def _list_closing_groups(inputs: Inputs, actions: Iterable[Action]) -> set[str]:
    """Return the groups whose present reader rules admit instances that lose their access."""
    return {
        action.group
        for action in actions
        if isinstance(action, DeleteRules | RemoveInstances | WriteRules) and action.line.is_removal
        if inputs.state.get_group(action.group).rules
    }


def _plan_aws_access(
    inputs: Inputs, access: GroupAccess, *, has_new_values: bool
) -> Planned[Grant]:
    parts: list[Planned[Grant]] = [
        # A returning instance was removed as a reader, and its role has access again.
        instance_readers.plan_returning_instances(inputs, access),
        reader_rules.plan_rules(inputs, access, has_new_values=has_new_values),
    ]
    return combine(parts)


def plan_removals(
    inputs: Inputs, access: Mapping[str, GroupAccess], replaced: Mapping[str, frozenset[str]]
) -> Planned[Removal]:
    """Plan the removals. `replaced` has the keys that are yet to get a value, by group."""
    # Rules go first, because only a host that still reads a secret can delete them.
    parts: list[Planned[Removal]] = [reader_rules.plan_obsolete_rules(inputs, access)]
    for group, group_access in access.items():
        keys = replaced.get(group, frozenset())
        parts.append(reader_rules.plan_former_rules(inputs, group_access))
        parts.append(former_readers.plan_former_readers(inputs, group_access, keys))
        parts.append(instance_readers.plan_former_instances(inputs, group_access))
    parts.append(_plan_end_of_alerts(inputs))
    return combine(parts)


def _explain_removals(
    inputs: Inputs, access: Mapping[str, GroupAccess], removals: Sequence[Removal]
) -> list[str]:
    """Return a note if the removals include one that the hosts cannot make by themselves."""

    # Hosts cannot remove readers in a locked ring, which requires an operator's signature, or for
    # AWS roles, whose rules and keys are not in the declaration.
    def is_left_to_command(action: Removal) -> bool:
        if inputs.state.facts.is_locked or isinstance(
            action, RemoveInstances | WriteRules | DeleteRules
        ):
            return True
        return isinstance(action, RemoveHosts) and bool(access[action.group].aws_roles)

    if any(map(is_left_to_command, removals)):
        return ["removed readers keep their access until stead apply sees the hosts converge"]
    return []


def _plan_end_of_alerts(inputs: Inputs) -> Planned[StopAlerts]:
    secrets = inputs.state.get_group(SECRETS_GROUP).secrets
    url_name = name_present_value(inputs.state, SECRETS_GROUP, URL_SECRET_NAME)
    webhook = secrets.get(url_name)
    # A stamp is the time at which a value was set. A webhook with another stamp than the one that
    # the file has withdrawn was stored by an operator since, and stays.
    stamp = inputs.declaration.withdrawn_webhook_stamp
    if not stamp or webhook is None or webhook.stamp != stamp:
        return Planned()
    line = PlanLine(
        "remove", "alerts", "are not in the file; the webhook is deleted", is_removal=True
    )
    keys = tuple(list_webhook_values(secrets, url_name))
    return Planned(actions=(StopAlerts(line=line, keys=keys),))
