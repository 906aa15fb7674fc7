"""Plan the removal of the listed and former hosts that have lost a group's roles.

A *former* host is one that an earlier file has listed. Such a reader, or a listed one without the
roles, is removed once it has unloaded the service. It stays if no other reader is reachable, or if
it has written the *reader rules* that admit the group's AWS instances. A listed host also stays if
it runs the service by hand, or is unreachable and may still run it.

The hosts remove such readers by themselves where they can, by the same rules as this module
(supervisor/fleet/secrets/rules.py). The command finishes whatever is left after its wait.

A *reader* is a host that can decrypt a secret, and a *key* is the configuration key under which the
secret is stored. `access` has the readers that the file wants, and `access.facts` the present ones.
A `Departure` says whether a reader can go now (DUE), after unloading the service, or not at all.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Final

from msgspec.structs import replace

from stead.files.backup_and_data_settings import ACCESS_SECRET
from stead.plan.lines import PlanLine, plan_risk
from stead.plan.placement import list_pinned
from stead.plan.secrets.actions import Planned, RemoveHosts
from stead.plan.secrets.inputs import GroupAccess, Inputs
from stead.plan.secrets.new_readers import find_reader_of_all, is_left_behind
from steadlib.listing import summarize_names
from supervisor.fleet.core.backup_rules import is_key_group
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.planning_messages import SecretFacts
from supervisor.fleet.secrets import rules
from supervisor.fleet.secrets.rules import Departure, GroupReaders
from supervisor.model.secrets.restrictions import RESTRICTION_PREFIX
from supervisor.ring.lock.core.trust import PERMIT_SECRET

REASONS_TO_STAY: Final = {
    Departure.RUNS_BY_HAND: "where it was loaded by hand",
    Departure.UNREACHABLE: "which is unreachable and may still run it",
    Departure.IRREPLACEABLE: "because no other reader is reachable",
}
NAMED_SECRETS_MAX: Final = 20  # The operator needs the names, but the advice should stay one line.


def describe_readers(
    inputs: Inputs, access: GroupAccess, replaced_keys: Collection[str] = ()
) -> GroupReaders:
    """Describe a group as it will be once the new values are stored and the new readers added."""
    secrets: dict[str, SecretFacts] = {}
    for key, secret in access.facts.secrets.items():
        can_be_shared = any(map(inputs.state.is_reachable, secret.readers))
        can_be_shared = can_be_shared and not is_left_behind(inputs, access.group, key, secret)
        if key in replaced_keys:
            secrets[key] = replace(secret, readers=sorted(access.list_first_readers()))
        elif can_be_shared and not secret.is_restricted:
            secrets[key] = replace(secret, readers=sorted(access.hosts.union(secret.readers)))
        else:
            secrets[key] = secret
    entitled = list_pinned(inputs.declaration, access.roles) | access.instances
    entitled |= rules.list_entitled_hosts(inputs.state.fleet.other_declarations, access.group)
    if access.rules:  # In an unlocked ring, rules apply only while their author is a reader.
        entitled.add(access.facts.rules_author)
    return GroupReaders(
        group=access.group,
        secrets=secrets,
        entitled=frozenset(entitled),
        # A host that was removed earlier and has the role again is about to be added back.
        excluded=frozenset(access.facts.excluded) - access.hosts,
        members=frozenset(access.facts.members),
    )


def plan_former_readers(
    inputs: Inputs, access: GroupAccess, replaced_keys: Collection[str]
) -> Planned[RemoveHosts]:
    """Plan one group. `replaced_keys` get a new value, and with it the right readers."""
    state, subject = inputs.state, f"readers of {access.group}"
    readers = describe_readers(inputs, access, replaced_keys)
    departures = rules.judge_departures(readers, inputs.declaration, state.members)

    def select(*kinds: Departure) -> tuple[str, ...]:
        return tuple(member_id for member_id in departures if departures[member_id] in kinds)

    notes = [
        f"the {subject} still include {summarize_names(state.name_members(staying))}, {reason}"
        for kind, reason in REASONS_TO_STAY.items()
        if (staying := select(kind))
    ]
    if _keeps_author(inputs, access):
        (name,) = state.name_members([access.facts.rules_author])
        notes.append(f"the {subject} still include {name}, which wrote their rules")
    removed = select(Departure.DUE, Departure.UNLOADING)
    if not removed:
        return Planned(notes=tuple(notes))
    reader = find_reader_of_all(inputs, access.facts.secrets)
    # An unlocked ring changes readers only through a reader's control socket.
    can_use_reader = state.facts.is_locked or reader in inputs.sockets
    # The keys that the removed hosts read, and that a remaining reader can encrypt again.
    keys = [
        key
        for key in sorted(rules.list_transferable_keys(readers, departures, state.members))
        if any(member_id in readers.secrets[key].readers for member_id in removed)
    ]
    hosts = state.name_members(removed)
    action = RemoveHosts(
        line=PlanLine("remove", subject, "they lack the role", hosts, is_removal=True),
        group=access.group,
        member_ids=removed,
        unloading=select(Departure.UNLOADING),
        keys=tuple(keys),
        reader=reader if can_use_reader else None,
    )
    return Planned(actions=(action,), notes=tuple(notes))


def _keeps_author(inputs: Inputs, access: GroupAccess) -> bool:
    """Return whether a host remains a reader only because it has written the group's rules."""
    author, declaration = access.facts.rules_author, inputs.declaration
    is_managed = author in list_pinned(declaration) or author in declaration.former_hosts
    has_role = author in access.hosts or author in access.instances
    is_reader = any(author in secret.readers for secret in access.facts.secrets.values())
    return bool(access.rules) and is_managed and is_reader and not has_role


def plan_known_secrets(inputs: Inputs, removals: Iterable[RemoveHosts]) -> tuple[PlanLine, ...]:
    """Return one risk that names the secrets which the removed hosts know."""
    if inputs.fleet.owner != FLEET_FILE:
        return ()  # A project's command deletes the hosts' copies, or else names them itself.
    declared: set[str] = set()
    others: set[str] = set()
    for removal in removals:
        for key in removal.keys:
            location = f"{removal.group}:{key}"
            if is_key_group(removal.group):
                # A key cannot be rotated, but it is useless without the access to the location.
                is_remote = not inputs.declaration.backups.place.startswith(("/", "file:"))
                declared.update([ACCESS_SECRET] if is_remote else [])
            elif name := inputs.declaration.find_secret_name(removal.group, key):
                declared.add(name)
            elif key != PERMIT_SECRET and not key.startswith(RESTRICTION_PREFIX):  # No values.
                others.add(location)
    declared.difference_update(inputs.rotated_secrets)
    if not declared and not others:
        return ()
    names = summarize_names([*sorted(declared), *sorted(others)], limit=NAMED_SECRETS_MAX)
    method = "with --rotate NAME"
    if others:
        method = "as in docs/reference/secrets.md#rotating-secrets"
    advice = f"unless you trust those hosts, rotate each secret that encrypts no data {method}"
    return (plan_risk("known secrets", f"the removed readers know {names}; {advice}"),)
