"""Plan the new value of a rotated secret, and find secrets whose keys may have different values.

A rotation only stores a new version, which the revision then rolls out like any other setting. The
value is encrypted for named readers, and never for a host that the file removes.

A secret's *keys* are the configuration keys that share its value. A value's *stamp* is the time at
which it was set. Keys that were stored together have the same stamp, so the command can compare
them without reading a value.

A *reader* can decrypt a secret. `access` has the readers that the file wants for a group, and
`access.facts` the present ones. A *return* is a rollback to an earlier value.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping

from msgspec.structs import replace

from stead.files.backup_and_data_settings import ACCESS_SECRET
from stead.files.fleet_file import SecretKey, to_variable
from stead.plan.adoptable_services import list_running
from stead.plan.lines import PlanLine
from stead.plan.placement import list_pinned
from stead.plan.secrets.actions import Destination, NewValue, Planned, StoreValue
from stead.plan.secrets.former_readers import describe_readers
from stead.plan.secrets.inputs import GroupAccess, Inputs
from stead.plan.secrets.instance_readers import list_entitled_instances, list_managed_readers
from steadlib.errors import ConflictError, UnavailableError, UsageError
from steadlib.listing import summarize_names
from steadlib.spelling import did_you_mean
from supervisor.fleet.secrets import rules
from supervisor.fleet.secrets.rules import Departure


def require_known_secrets(inputs: Inputs) -> None:
    """Raise UsageError if the file lacks a secret that is to be rotated."""
    fleet = inputs.fleet
    for name in inputs.rotated_secrets:
        if name not in fleet.secrets:
            cause = f"is not in {fleet.source}{did_you_mean(name, fleet.secrets)}"
            raise UsageError(f"secret {name}", cause, next="name one of its [secret] tables")


def plan_rotation(
    inputs: Inputs, access: Mapping[str, GroupAccess], name: str
) -> Planned[StoreValue]:
    """Plan the new value of a secret that has one."""
    secret = inputs.fleet.secrets[name]
    source = "generate a value" if secret.is_generated else "ask"
    if name in inputs.supplied_secrets:
        source = f"use {to_variable(name)}, which must hold a new value,"
    keys = " and ".join(map(str, secret.keys))
    reason = f"{source} for {keys}; data that is encrypted with the old value becomes unreadable"
    action = StoreValue(
        line=PlanLine("rotate", f"secret {name}", reason, is_removal=True),
        value=NewValue(name=name, first_key=secret.keys[0], may_generate=secret.is_generated),
        destinations=tuple(
            Destination(key=key, readers=list_next_readers(inputs, access[key.group], key))
            for key in secret.keys
        ),
    )
    return Planned(actions=(action,), obstacles=check_reachable(inputs, name))


def name_access_rotation(inputs: Inputs, store: StoreValue) -> StoreValue:
    """Show new credentials for the backups as a rotation. To the planner, they are a new key."""
    if ACCESS_SECRET not in inputs.rotated_secrets or not isinstance(store.value, NewValue):
        return store
    if store.value.name != ACCESS_SECRET:
        return store
    reason = "the hosts get new credentials for the backup location; revoke the old ones afterwards"
    return replace(
        store, line=PlanLine("rotate", f"secret {ACCESS_SECRET}", reason, is_removal=True)
    )


def plan_returns(inputs: Inputs) -> Iterator[PlanLine]:
    """Yield a line for each secret that returns to an earlier value."""
    for name in filter(inputs.restores_value, inputs.fleet.secrets):
        yield PlanLine(
            "revert", f"secret {name}", "its earlier value is used again", is_removal=True
        )


def check_returns(inputs: Inputs) -> list[UnavailableError]:
    """Refuse a return to an earlier value on the same terms as a rotation."""
    names = filter(inputs.restores_value, inputs.fleet.secrets)
    return [error for name in names for error in check_reachable(inputs, name)]


def check_admissions(inputs: Inputs, groups: Collection[str]) -> tuple[ConflictError, ...]:
    """Refuse to rotate in `groups`, whose rules would pass the new value to former AWS readers."""
    return tuple(
        ConflictError(
            f"secret {name}",
            "cannot be rotated while AWS instances that lose their access could still read it",
            next="apply the file without --rotate first",
        )
        for name in inputs.rotated_secrets
        if any(key.group in groups for key in inputs.fleet.secrets[name].keys)
    )


def check_reachable(inputs: Inputs, name: str) -> tuple[UnavailableError, ...]:
    """Refuse to change a shared secret while a host may keep serving with its old value."""
    state, declaration, keys = inputs.state, inputs.declaration, inputs.fleet.secrets[name].keys
    if len(keys) == 1:
        return ()  # No other key has to agree with it.
    missed: set[str] = set()
    for key in keys:
        members = set(state.get_group(key.group).members).difference(declaration.former_hosts)
        unreachable = {member for member in members if not state.is_reachable(member)}
        if unreachable == members:
            missed |= unreachable
        else:  # Only listed hosts count, as Auto Scaling replaces the unreachable instances.
            missed |= unreachable & list_pinned(declaration, key.roles)
    if not missed:
        return ()
    cause = f"cannot get another value without {summarize_names(state.name_members(missed))}"
    advice = "start the unreachable hosts, or replace them"
    return (UnavailableError(f"secret {name}", cause, next=advice),)


def list_next_readers(inputs: Inputs, access: GroupAccess, key: SecretKey) -> frozenset[str]:
    """Return the readers of a key's next value.

    They are the listed hosts and AWS instances that have the key's roles, plus those present
    readers that an operator has added by hand. The latter remain after dropping every reader that
    got its access from the file and should lose it.
    """
    state, declaration = inputs.state, inputs.declaration
    if (secret := inputs.find_secret(key)) is None:
        return access.list_first_readers()
    readers = describe_readers(inputs, access)
    readers = replace(readers, secrets={**readers.secrets, str(key): secret})  # It may be lost.
    departures = rules.judge_departures(readers, declaration, state.members)
    dropped = set(access.facts.excluded)  # Their removal is already recorded.
    # These hosts have lost the group's roles. One that runs the service by hand still needs it.
    for member_id in rules.list_leaving(readers, declaration):
        if departures.get(member_id) is not Departure.RUNS_BY_HAND:
            dropped.add(member_id)
    # These had access through an AWS role. Those that still should are added again below.
    dropped |= list_managed_readers(inputs, access) - list_entitled_instances(inputs, access)
    # These instances are no longer in the ring. Their role admits them again if they return.
    dropped.update(reader for reader in secret.admitted if reader not in state.members)
    kept = {reader for reader in secret.readers if reader not in dropped}
    # If the group needs rules to admit AWS instances (it has a `keeper`), their author stays,
    # because the rules apply only while it is a reader.
    if access.keeper and access.facts.rules_author in secret.readers:
        kept.add(access.facts.rules_author)
    instances = access.instances.difference(access.facts.excluded)
    return access.hosts.union(access.role_keys, instances, kept)


def list_diverged(inputs: Inputs) -> Iterator[str]:
    """Describe the secrets whose keys were not stored together. Only readers see the values."""
    if list_running(inputs.fleet, inputs.state):
        return  # The fleet first takes over running services, which compares their values.
    for name, secret in inputs.fleet.secrets.items():
        stamps = {
            str(key): facts.stamp
            for key in secret.keys
            if (facts := inputs.find_version(key)) and inputs.is_in_use(key)
        }
        if len(set(stamps.values())) > 1:
            yield (
                f"the keys of the secret {name} may differ, because "
                f"{max(stamps, key=stamps.__getitem__)} was set separately; next: "
                f"apply the file with --rotate {name}"
            )
