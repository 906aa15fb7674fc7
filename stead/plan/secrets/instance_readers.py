"""Plan the access of AWS instances, which a fleet file does not list as hosts.

An instance admits itself, either with its role's key or through a reader rule. The command only
removes the instances and keys whose role has lost a group, and lets removed instances admit
themselves again when their role regains it. Readers that an operator has added are left alone.

A *role key* is a key pair that all instances of one role share. A *reader rule* admits the
instances that prove a certain IAM role. In a locked ring, the readers of a group's *permit secret*
may run the group, which is how unlisted instances get their permits.

A *reader* can decrypt a group's secrets, and an *excluded* one is recorded as removed. `access` has
the readers that the file wants, and `access.facts` the present ones. A ring is *locked* if its
changes need an operator's signature.
"""

from __future__ import annotations

from collections.abc import Mapping

from stead.files.fleet_file import SecretEntry, SecretKey
from stead.plan.lines import PlanLine
from stead.plan.placement import list_pinned
from stead.plan.secrets.actions import AllowInstances, Planned, RemoveInstances
from stead.plan.secrets.inputs import GroupAccess, Inputs
from steadlib.errors import DeniedError, UnavailableError
from steadlib.listing import summarize_names
from supervisor.fleet.secrets.rules import RULES_HEADER
from supervisor.ring.lock.core.trust import PERMIT_SECRET


def list_permits(inputs: Inputs, access: Mapping[str, GroupAccess]) -> dict[str, SecretEntry]:
    """Return the secrets whose readers may run a group in a locked ring with role keys."""
    if not inputs.state.facts.is_locked:
        return {}
    groups = sorted(str(service.spec.service_group) for service in inputs.fleet.services.values())
    return {
        f"{group}/{PERMIT_SECRET}": SecretEntry(
            keys=(SecretKey(group, PERMIT_SECRET, access[group].roles),), is_generated=True
        )
        for group in groups
        if access[group].role_keys
    }


def check_role_keys(
    inputs: Inputs, access: Mapping[str, GroupAccess]
) -> tuple[UnavailableError, ...]:
    """Return an obstacle for each role whose key is needed but does not exist yet.

    Raise DeniedError if the ring has role keys that the responding host cannot look up.
    """
    fleet, state = inputs.fleet, inputs.state
    if not state.facts.has_role_key:
        key_holders = list(filter(state.is_reachable, state.facts.key_holders))
        if fleet.aws_roles and key_holders:
            names = summarize_names(state.name_members(key_holders))
            cause = "has AWS roles whose keys this host cannot look up"
            raise DeniedError(fleet.source, cause, next=f"apply the file on an instance: {names}")
        return ()
    needed = {role.name for group in access.values() if group.rules for role in group.aws_roles}
    return tuple(
        UnavailableError(
            f"{fleet.source} [role.{role}]",
            "has no key yet, because none of its instances has started",
            next="deploy a template with this role and at least one host, and try again",
        )
        for role in sorted(needed)
        if role not in state.facts.role_keys
    )


def list_entitled_instances(inputs: Inputs, access: GroupAccess) -> frozenset[str]:
    """Return the instances that may keep the access that they have."""
    if inputs.state.facts.has_role_key:
        return access.instances
    # Without role keys, only the roles that hosts claim for themselves are known. That is safe:
    # the rules verify each new reader, so a false claim can keep access, but never gain it.
    aws_roles = {role.name for role in access.aws_roles}
    members = inputs.state.members.values()
    return frozenset(host.member_id for host in members if aws_roles.intersection(host.roles))


def list_managed_readers(inputs: Inputs, access: GroupAccess) -> set[str]:
    """Return the readers that the file may remove, because it has given them their access.

    They are the role keys, and the instances that such a key or the file's rules have admitted.
    """
    state, facts = inputs.state, access.facts
    readers = {reader for secret in facts.secrets.values() for reader in secret.readers}
    admitted = {reader for secret in facts.secrets.values() for reader in secret.admitted}
    instances = {reader for reader in admitted if reader in state.members}  # Those still known.
    # The header marks the rules that `stead apply` has written. Others are an operator's.
    has_own_rules = facts.rules.startswith(RULES_HEADER)
    if state.facts.has_role_key:  # The ring uses role keys, so the file writes no rules.
        # A reader that is neither a member nor a former instance is a role's key.
        keys = {reader for reader in readers - admitted if reader not in state.members}
        has_foreign_rules = bool(facts.rules) and not has_own_rules
        return keys if has_foreign_rules else keys | instances
    if access.rules:  # The file wants rules, which apply only while their author is a reader.
        return instances - {facts.rules_author}
    # In an unlocked ring, the file leaves the rules alone if it declares no secret of the group.
    manages_rules = bool(access.declared_keys) or state.facts.is_locked
    return instances if has_own_rules and manages_rules else set()


def plan_returning_instances(inputs: Inputs, access: GroupAccess) -> Planned[AllowInstances]:
    """Plan to admit the instances that were removed as readers, and whose role has access again."""
    state = inputs.state
    returning = sorted(list_entitled_instances(inputs, access).intersection(access.facts.excluded))
    # Without a change of the rules, a removed instance may have been removed by an operator.
    rules_change = bool(access.rules) and access.rules != access.facts.rules
    if not returning or not (state.facts.has_role_key or rules_change):
        return Planned()
    subject = f"AWS readers of {access.group}"
    line = PlanLine("add", subject, "they have the role", state.name_members(returning))
    action = AllowInstances(line=line, group=access.group, member_ids=tuple(returning))
    return Planned(actions=(action,))


def plan_former_instances(inputs: Inputs, access: GroupAccess) -> Planned[RemoveInstances]:
    """Plan to remove the instances and role keys whose role no longer reads the group."""
    declaration, subject = inputs.declaration, f"AWS readers of {access.group}"
    if not (managed := list_managed_readers(inputs, access)):
        return Planned()
    successors = list_pinned(declaration, access.roles)
    successors.update(list_entitled_instances(inputs, access), access.role_keys)
    # Listed and former hosts are removed like any other host.
    skipped = list_pinned(declaration)
    skipped.update(declaration.former_hosts, access.facts.excluded)
    removed = sorted(managed - successors - skipped)
    if not removed:
        return Planned()
    if not successors:
        return Planned(notes=(f"no {subject} are removed, because no host has the group's roles",))
    reason = "they lack the role; rotate the group's secrets afterwards"
    line = PlanLine("remove", subject, reason, inputs.state.name_members(removed), is_removal=True)
    action = RemoveInstances(line=line, group=access.group, reader_ids=tuple(removed))
    return Planned(actions=(action,))
