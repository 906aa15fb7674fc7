"""Plan the readers that a group's stored secrets lack.

- Every secret of a declared group is read by the listed hosts of the group's roles, and by their
  *role keys*, each of which the AWS instances of one role share. That includes certificates, and
  secrets that were stored by hand. The exception is a certificate that an operator has restricted
  to particular hosts.
- Only a present reader can add another. Unless the ring is locked, the command needs that reader's
  control socket, because a token alone must not be able to obtain a value.
- If no reader is reachable, a key of the file cannot be applied. Any other secret is only drift.

Elsewhere, a *key* is the configuration key under which a secret is stored. An *excluded* reader is
recorded as removed, and an *obstacle* is a reason why the file cannot be applied.

A *reader* can decrypt a secret. `access` has the readers that the file wants, and `access.facts`
the present ones. In a *locked* ring, changes need an operator's signature, and a host needs a
*permit* to run a group. *Drift* is reported, but does not stop the apply.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from stead.plan.lines import PlanLine
from stead.plan.placement import list_pinned
from stead.plan.secrets.actions import AddHosts, AddRoleKeys, Planned, combine
from stead.plan.secrets.inputs import GroupAccess, Inputs
from stead.plan.secrets.reader_identities import check_identities
from steadlib.errors import DeniedError, SteadError, UnavailableError
from steadlib.listing import summarize_names
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.planning_messages import SecretFacts
from supervisor.model.secrets.restrictions import is_certificate_secret
from supervisor.model.secrets.versions import split_name
from supervisor.ring.lock.core.trust import PERMIT_SECRET


def plan_new_readers(
    inputs: Inputs, access: GroupAccess, replaced_keys: Collection[str]
) -> Planned[AddHosts | AddRoleKeys]:
    """Plan one group. `replaced_keys` get a new value, and with it the right readers."""
    wanted = access.hosts | access.role_keys
    incomplete = {
        key: secret
        for key, secret in access.facts.secrets.items()
        if key not in replaced_keys
        and _follows_roles(access, key, secret)
        and not is_left_behind(inputs, access.group, key, secret)
        and _list_lacking(access, wanted, secret)
    }
    readable = {
        key: secret
        for key, secret in incomplete.items()
        if any(map(inputs.state.is_reachable, secret.readers))
    }
    unreadable = {
        key: secret
        for key, secret in incomplete.items()
        if key not in readable and not _is_lost_certificate(inputs, access, key, secret)
    }
    parts: list[Planned[AddHosts | AddRoleKeys]] = [
        _report_unreadable(access, unreadable),
        _plan_hosts(inputs, access, readable),
        _plan_role_keys(inputs, access, readable),
    ]
    return combine(parts)


def is_left_behind(inputs: Inputs, group: str, key: str, secret: SecretFacts) -> bool:
    """Return whether a replaced value has only former readers, which this command cannot ask."""
    old = inputs.state.fleet.declaration
    name, version = split_name(key)
    is_replaced = version < old.get_secret_version(group, name)
    can_ask = inputs.state.facts.is_locked or any(item in inputs.sockets for item in secret.readers)
    return is_replaced and set(old.former_hosts).issuperset(secret.readers) and not can_ask


def _is_lost_certificate(
    inputs: Inputs, access: GroupAccess, key: str, secret: SecretFacts
) -> bool:
    """Return whether ../certificates.py has a secret issued again, or a backup restores it."""
    has_listed_reader = not list_pinned(inputs.declaration).isdisjoint(secret.readers)
    return is_certificate_secret(key) and not has_listed_reader and not access.aws_roles


def find_reader_of_all(inputs: Inputs, secrets: Mapping[str, SecretFacts]) -> str | None:
    """Return a reachable host that can change the readers of a whole group in one request."""
    readers = [set(secret.readers) for secret in secrets.values() if not secret.is_restricted]
    return inputs.choose_contact(set.intersection(*readers)) if readers else None


def _follows_roles(access: GroupAccess, key: str, secret: SecretFacts) -> bool:
    # In a locked ring, the readers of this secret may run the group.
    if key == PERMIT_SECRET and not access.declared_keys and not access.role_keys:
        return False  # Listed hosts get their permits from the declaration.
    return not secret.is_restricted


def _list_lacking(access: GroupAccess, wanted: frozenset[str], secret: SecretFacts) -> set[str]:
    """Return the wanted readers that cannot read a secret, or are about to lose it."""
    lacking = set(wanted.difference(secret.readers))
    lacking.update(wanted.intersection(access.facts.excluded))
    return lacking


def _report_unreadable(
    access: GroupAccess, secrets: Mapping[str, SecretFacts]
) -> Planned[AddHosts]:
    group = access.group
    if not access.declared_keys.isdisjoint(secrets):
        advice = "start such a host, or remove those hosts from the file if they are lost"
        if access.aws_roles:
            advice = "start such a host, or replace lost values with --rotate NAME"
        cause = "cannot change, because no host that reads the secrets is reachable"
        obstacle = UnavailableError(f"readers of {group}", cause, next=advice)
        return Planned(obstacles=(obstacle,))
    # No configuration refers to a certificate, but the reverse proxy needs it all the same.
    needed = [
        key for key, secret in secrets.items() if secret.is_used or is_certificate_secret(key)
    ]
    if not needed:
        return Planned()
    line = (
        f"some hosts of {group} cannot read {summarize_names(needed)}, and no reader is reachable; "
        f"next: start a reader, store the values again, or delete them with "
        f"stead config secret-readers {group} --forget KEY"
    )
    return Planned(drift=(line,))


def _plan_hosts(
    inputs: Inputs, access: GroupAccess, secrets: Mapping[str, SecretFacts]
) -> Planned[AddHosts]:
    subject = f"readers of {access.group}"
    added: set[str] = set()
    keys_by_reader: dict[str, list[str]] = {}
    for key, secret in secrets.items():
        lacking = _list_lacking(access, access.hosts, secret)
        if lacking and (reader := inputs.choose_contact(secret.readers)):
            added |= lacking
            keys_by_reader.setdefault(reader, []).append(key)
    if not added:
        return Planned()
    obstacles: list[SteadError] = []
    for reader, keys in keys_by_reader.items():
        obstacles += _require_socket(inputs, subject, reader, secrets[keys[0]])
    obstacles += check_identities(inputs, subject, added)
    is_locked = inputs.state.facts.is_locked
    # A reader passes a certificate on only with a permit, which it may lose with the revision.
    loses_permit = is_locked and any(
        reader not in access.hosts | access.instances and any(map(is_certificate_secret, keys))
        for reader, keys in keys_by_reader.items()
    )
    action = AddHosts(
        line=PlanLine("add", subject, "they have the role", inputs.state.name_members(added)),
        group=access.group,
        member_ids=tuple(sorted(added)),
        keys_by_reader={reader: tuple(keys) for reader, keys in keys_by_reader.items()},
        excluded=tuple(sorted(added.intersection(access.facts.excluded))),
        needs_signature=is_locked and not added.isdisjoint(access.facts.excluded),
        # The rules for AWS instances are written before the revision, and only by a reader.
        is_immediate=loses_permit or access.keeper in added,
    )
    return Planned(actions=(action,), obstacles=tuple(obstacles))


def _plan_role_keys(
    inputs: Inputs, access: GroupAccess, secrets: Mapping[str, SecretFacts]
) -> Planned[AddRoleKeys]:
    subject = f"readers of {access.group}"
    added: set[str] = set()
    for secret in secrets.values():
        added |= _list_lacking(access, access.role_keys, secret)
    if not added:
        return Planned()
    if (reader := find_reader_of_all(inputs, access.facts.secrets)) is None:
        obstacle = UnavailableError(
            subject,
            "cannot change, because no reachable host reads all of the group's secrets",
            next=f"compare their readers with stead config secret-readers {access.group}",
        )
        return Planned(obstacles=(obstacle,))
    action = AddRoleKeys(
        line=PlanLine("add", subject, "they have the role", inputs.state.name_members(added)),
        group=access.group,
        role_keys=tuple(sorted(added)),
        reader=reader,
    )
    obstacles = _require_socket(inputs, subject, reader, next(iter(secrets.values())))
    return Planned(actions=(action,), obstacles=obstacles)


def _require_socket(
    inputs: Inputs, subject: str, reader: str, secret: SecretFacts
) -> tuple[DeniedError, ...]:
    state = inputs.state
    if state.facts.is_locked or reader in inputs.sockets:
        return ()
    names = summarize_names(state.name_members(filter(state.is_reachable, secret.readers)))
    advice = f"apply the file over SSH, or on one of these hosts: {names}"
    if state.owner != FLEET_FILE:  # A project logs in only to its own hosts.
        advice = f"add one of these hosts to the project, or choose it instead: {names}"
    return (
        DeniedError(subject, "can only be added on a host that reads the secrets", next=advice),
    )
