"""Describe the changes of a fleet's stacks and instances as the lines of a plan.

A line with `is_removal` or `is_grant` needs the user's confirmation.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final

from stead.aws.template.change_set_effects import Effect, ResourceChange
from stead.aws.template.elements import Template
from stead.aws.template.stack_record import StackSettings
from stead.plan.lines import PlanLine
from stead.targets.cloud import Instance
from steadlib.listing import summarize_names

DESTRUCTIVE_ACTIONS: Final = {
    Effect.REPLACED: "replace",
    Effect.PERHAPS_REPLACED: "replace",
    Effect.REMOVED: "delete",
}
# Other lines say what a change of these means for the instances.
HOST_KINDS: Final = ("LaunchTemplate", "AutoScalingGroup")
ROLE_DELETION: Final = "its instances are terminated, and their disks are deleted"


def list_destructive(changes: Iterable[ResourceChange]) -> set[str]:
    return {change.name for change in changes if change.effect in DESTRUCTIVE_ACTIONS}


def describe_creation(name: str, template: Template, place: str) -> PlanLine:
    kinds = [item["Type"].rpartition("::")[2] for item in template["Resources"].values()]
    counts = ", ".join(f"{kinds.count(kind)} {kind}" for kind in sorted(set(kinds)))
    return PlanLine("add", f"stack {name}", f"in {place}, with {counts}", is_grant=True)


def describe_changes(name: str, changes: Sequence[ResourceChange]) -> Iterator[PlanLine]:
    for change in changes:
        if change.effect is Effect.CHANGED and change.properties == ("Metadata",):
            continue  # This only records the settings.
        kind = change.type.rpartition("::")[2]
        action = DESTRUCTIVE_ACTIONS.get(change.effect, "change")
        details = [f"{change.effect} in the stack {name}", ", ".join(change.properties)]
        if (kind, change.effect) == ("AutoScalingGroup", Effect.REMOVED):
            details.append(ROLE_DELETION)
        elif kind not in HOST_KINDS or change.effect in DESTRUCTIVE_ACTIONS:
            details.append(change.interruption)
        yield PlanLine(
            "add" if change.effect is Effect.ADDED else action,
            f"{kind} {change.name}",
            "; ".join(filter(None, details)),
            is_removal=change.effect in DESTRUCTIVE_ACTIONS,
        )


def describe_sizes(old: StackSettings | None, new: StackSettings) -> Iterator[PlanLine]:
    """Yield a line for each role whose number of hosts changes."""
    counts = {role.name: role.present_hosts for role in old.roles} if old else {}
    for role in new.roles:
        before, subject = counts.get(role.name, 0), f"instances of {role.name}"
        if role.hosts > before:
            yield PlanLine("start", subject, f"from {before} to {role.hosts}")
        elif role.hosts < before:
            effect = "their volumes are kept" if role.volume_gib else "their disks are deleted"
            reason = f"from {before} to {role.hosts}; {effect}"
            yield PlanLine("terminate", subject, reason, is_removal=True)


def describe_temporary_links(
    old: StackSettings, first: StackSettings, new: StackSettings
) -> Iterator[PlanLine]:
    """Yield the security group rules that exist only while services move between roles.

    `first` has the settings of the stack during that time. A link is a pair of roles.
    """
    for client, server in sorted(set(first.links).difference(old.links, new.links)):
        yield PlanLine(
            "change", f"security group of {server}", f"admit {client} while services move"
        )


def list_outdated(
    settings: StackSettings, instances: Mapping[str, Instance]
) -> dict[str, list[str]]:
    """Return, by role, the instances that were started with other settings."""
    outdated = {
        role.name: [
            instance_id
            for instance_id, instance in instances.items()
            if instance.role == role.name
            and instance.settings not in ("", settings.digest_instances(role))
        ]
        for role in settings.roles
        if role.hosts
    }
    return {role: instance_ids for role, instance_ids in outdated.items() if instance_ids}


def describe_replacement(
    settings: StackSettings, name: str, instance_ids: Sequence[str]
) -> PlanLine:
    role = next(role for role in settings.roles if role.name == name)
    order = "each one after its successor is healthy"
    if role.volume_gib:
        order = "one at a time, each before its successor starts"
    if role.volume_gib and role.hosts == 1:
        order = "its services are down until the successor has the volume"
    reason = f"{summarize_names(instance_ids)} started with other settings; {order}"
    return PlanLine("replace", f"instances of {name}", reason, is_removal=True)
