"""Plan the access of AWS roles and their instances, which a fleet file does not list as hosts."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

from stead.fleet.fleet_file import FleetFile, SecretEntry, SecretKey
from stead.fleet.placement import list_pinned
from stead.fleet.reader_rules import HEADER, list_entitled_roles, render_rules
from stead.fleet.ring import Ring, RingState
from stead.fleet.steps import Step
from steadlib.errors import DeniedError, SteadError, UnavailableError
from steadlib.listing import summarize_names
from supervisor.features.fleet.core.declaration import Declaration
from supervisor.features.fleet.secrets.messages import ExcludeReaders
from supervisor.ring.lock.core.trust import PERMIT_SECRET


def list_permits(fleet: FleetFile, state: RingState) -> dict[str, SecretEntry]:
    """Return the secrets whose readers may run a group in a locked ring with role keys."""
    if not (state.facts.is_locked and state.facts.has_role_key):
        return {}
    groups = {str(service.spec.service_group) for service in fleet.services.values()}
    return {
        f"{group}/{PERMIT_SECRET}": SecretEntry(
            keys=(SecretKey(group, PERMIT_SECRET, roles),), is_generated=True
        )
        for group, roles in list_entitled_roles(fleet, is_locked=True).items()
        if group in groups and state.list_role_keys(roles)
    }


def check_role_keys(fleet: FleetFile, state: RingState) -> Iterator[SteadError]:
    """Yield the reasons why the keys of the file's roles are unknown."""
    if state.facts.has_role_key:
        entitled = list_entitled_roles(fleet, is_locked=state.facts.is_locked).values()
        needed = fleet.aws_roles.keys() & set().union(*entitled)
        for role in sorted(needed - state.facts.role_keys.keys()):
            yield UnavailableError(
                f"{fleet.source} [role.{role}]",
                "has no key yet, because none of its instances has started",
                next="deploy a template with this role and at least one host, and try again",
            )
    elif fleet.aws_roles and (holders := list(filter(state.is_reachable, state.facts.key_holders))):
        raise DeniedError(
            fleet.source,
            "has AWS roles whose keys this host cannot look up",
            next=f"apply the file on an instance: {summarize_names(state.name_members(holders))}",
        )


def plan_instances(
    ring: Ring, fleet: FleetFile, new: Declaration, state: RingState, notes: list[str]
) -> Iterator[Step]:
    """Remove the readers whose role has lost access, and admit those whose role has it again."""
    entitled_roles = list_entitled_roles(fleet, is_locked=state.facts.is_locked)
    has_keys = state.facts.has_role_key
    for group, roles in sorted(entitled_roles.items()):
        facts, subject = state.get_group(group), f"AWS readers of {group}"
        readers = {reader for secret in facts.secrets.values() for reader in secret.readers}
        admitted = {reader for secret in facts.secrets.values() for reader in secret.admitted}
        rules = render_rules(fleet, roles)
        if has_keys:
            entitled = state.list_instances(roles)
            # A reader that is neither a member nor a former instance is a role's key.
            managed = readers - admitted - state.members.keys()
            if not facts.rules or facts.rules.startswith(HEADER):
                managed |= admitted & state.members.keys()
        elif rules or facts.rules.startswith(HEADER):
            # The rules have verified these hosts. A false claim keeps access, but never gains it.
            aws_roles = fleet.aws_roles.keys() & roles
            entitled = {id_ for id_, host in state.members.items() if aws_roles & {*host.roles}}
            managed = (admitted & state.members.keys()) - {facts.rules_author if rules else ""}
        else:
            continue
        allowed = sorted(entitled.intersection(facts.excluded))
        if allowed and (has_keys or rules != facts.rules):
            run = partial(ring.send, ExcludeReaders(group=group, allow=tuple(allowed)))
            yield Step("add", subject, "they have the role", state.name_members(allowed), run=run)
        successors = entitled | state.list_role_keys(roles) | list_pinned(new, roles)
        listed = list_pinned(new).union(new.former_hosts)
        removed = sorted(managed.difference(successors, listed, facts.excluded))
        if removed and not successors:
            notes.append(f"no {subject} are removed, because no host has the group's roles")
        elif removed:
            reason = "they lack the role; rotate the group's secrets afterwards"
            run = partial(ring.send, ExcludeReaders(group=group, exclude=tuple(removed)))
            hosts = state.name_members(removed)
            yield Step("remove", subject, reason, hosts, is_removal=True, run=run)
