"""Describe how a stack update affects each resource, from a DescribeChangeSet response.

AWS decides which resources are replaced. The tables in this module describe the resulting
interruptions.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from enum import StrEnum
from typing import Any, Final

from msgspec import Struct


class Effect(StrEnum):
    REPLACED = "replaced"
    PERHAPS_REPLACED = "perhaps replaced"
    REMOVED = "removed"
    CHANGED = "changed in place"
    ADDED = "added"


ALL_HOSTS_REPLACED: Final = "all hosts are replaced at the same time"
# The interruption that a replacement causes, keyed by the last part of the resource type. Other
# types are not on the request path.
REPLACEMENT_IMPACT: Final = {
    "AutoScalingGroup": ALL_HOSTS_REPLACED,
    "DBInstance": "the new database is empty; a snapshot of the old database is kept",
    "Instance": "the depot is unavailable until its volume has moved to the new instance",
    "Listener": "requests fail for a few seconds",
    "LoadBalancer": "the address changes; requests to the old address fail",
    "SecurityGroup": "hosts keep the old security group until they are replaced",
    "Subnet": ALL_HOSTS_REPLACED,
    "TargetGroup": "requests fail until the services are registered in the new target group",
    "VPC": ALL_HOSTS_REPLACED,
    "Volume": "the new volume is empty; the old volume is retained",
}
UPDATE_IMPACT: Final = {
    "DBInstance": "the database may restart",
    "Instance": "the depot host may restart",
    "LaunchTemplate": "applies to new hosts only; existing hosts are unchanged",
}
REMOVAL_IMPACT: Final = {
    "VolumeAttachment": (
        "back up and stop the depot first, and replace all hosts afterwards: "
        "docs/reference/aws-stacks.md"
    ),
}
# AWS calls these replacements conditional. The condition is an UpdatePolicy that no template has.
GROUP_UPDATES: Final = frozenset({"LaunchTemplate", "VPCZoneIdentifier"})
DELETION_POLICY_NOTES: Final = {
    "Retain": "the resource is retained outside the stack",
    "Snapshot": "a snapshot is kept",
}


class ResourceChange(Struct, frozen=True, kw_only=True):
    """A change to one resource. `interruption` describes the downtime or loss that it causes."""

    name: str
    type: str
    effect: Effect
    # The properties that change. For a replaced resource, only those that force the replacement.
    properties: tuple[str, ...] = ()
    interruption: str = ""

    def to_row(self) -> dict[str, str]:
        return {
            "resource": self.name,
            "type": self.type,
            "change": str(self.effect),
            "properties": ", ".join(self.properties),
            "interrupts": self.interruption,
        }


def read_changes(changes: Iterable[Mapping[str, Any]]) -> list[ResourceChange]:
    """Parse the resource changes, and sort them with the most disruptive first."""
    parsed = [
        read_change(change["ResourceChange"])
        for change in changes
        if change.get("Type", "Resource") == "Resource"
    ]
    return sorted(parsed, key=lambda change: (list(Effect).index(change.effect), change.name))


def read_change(change: Mapping[str, Any]) -> ResourceChange:
    effect = classify_effect(change["Action"], change.get("Replacement", "False"))
    kind = change["ResourceType"].rpartition("::")[2]
    targets = [detail.get("Target", {}) for detail in change.get("Details", ())]
    if effect is Effect.PERHAPS_REPLACED and kind == "AutoScalingGroup" and targets:
        causes = {item.get("Name") for item in targets if item.get("RequiresRecreation") != "Never"}
        effect = Effect.CHANGED if causes <= GROUP_UPDATES else effect
    if effect in (Effect.REPLACED, Effect.PERHAPS_REPLACED):
        targets = [
            target for target in targets if target.get("RequiresRecreation", "Never") != "Never"
        ]
    return ResourceChange(
        name=change["LogicalResourceId"],
        type=change["ResourceType"],
        effect=effect,
        properties=list_changed_properties(targets),
        interruption=describe_interruption(effect, kind, targets, change.get("PolicyAction", "")),
    )


def list_changed_properties(targets: Iterable[Mapping[str, Any]]) -> tuple[str, ...]:
    """Return the names of the properties or attributes that change, without duplicates."""
    names = (str(target.get("Name") or target["Attribute"]) for target in targets if target)
    return tuple(dict.fromkeys(names))


def describe_interruption(
    effect: Effect, kind: str, targets: Iterable[Mapping[str, Any]], policy_action: str
) -> str:
    """Describe the interruption that a change causes, or return "" if there is none."""
    if effect in (Effect.REPLACED, Effect.PERHAPS_REPLACED):
        return REPLACEMENT_IMPACT.get(kind, "")
    if effect is Effect.CHANGED:
        if any(target.get("Name") == "VPCZoneIdentifier" for target in targets):
            return "hosts in removed subnets are replaced, and their disks are deleted"
        return UPDATE_IMPACT.get(kind, "")
    if effect is Effect.REMOVED:
        return DELETION_POLICY_NOTES.get(policy_action, REMOVAL_IMPACT.get(kind, ""))
    return ""


def classify_effect(action: str, replacement: str) -> Effect:
    """Convert the Action and Replacement fields of a change to an Effect.

    An action that AWS determines only during the update counts as a possible replacement.
    """
    match action, replacement:
        case "Add" | "Import", _:
            return Effect.ADDED
        case "Remove", _:
            return Effect.REMOVED
        case "Modify", "True":
            return Effect.REPLACED
        case "Modify", "False":
            return Effect.CHANGED
        case _:
            return Effect.PERHAPS_REPLACED
