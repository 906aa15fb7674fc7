"""Plan the rotation of a secret, and find secrets whose keys may have different values.

- A rotation follows the publication at once. It does not wait for the services, because they may be
  failing with the old value.
- The new value is encrypted for named readers, and never for a host that the file removes.
- A server that accepts a second value under `second_KEY` gets the new value there first. Its
  clients follow, and the server's `KEY` changes last. All other keys change together.
- The value is stored without a fallback, because a rollback would restore only one of the keys.

For example, Redis gets the new value as `second_password`, then its clients switch, and then its
`password` changes. At no time does a client have a password that Redis refuses.

A secret's *keys* are the configuration keys that share its value, and a *stage* is a set of keys
that change together. A value's *stamp* is the time at which it was set. Keys that were stored
together have the same stamp, so the command can compare them without reading a value.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from msgspec.structs import replace

from stead.fleet.data_keys import ACCESS_SECRET
from stead.fleet.fleet_file import SecretKey, to_variable
from stead.fleet.placement import list_pinned
from stead.fleet.secrets.actions import NewValue, Planned, RotateSecret
from stead.fleet.secrets.former_readers import describe_readers
from stead.fleet.secrets.inputs import GroupAccess, Inputs
from stead.fleet.secrets.instance_readers import list_entitled_instances, list_managed_readers
from stead.fleet.steps import Step, plan_risk
from stead.fleet.takeover import list_running
from steadlib.errors import ConflictError, UnavailableError, UsageError
from steadlib.listing import summarize_names
from steadlib.spelling import did_you_mean
from supervisor.features.fleet.planning_messages import GroupVerdict
from supervisor.features.fleet.secrets import rules
from supervisor.features.fleet.secrets.rules import Departure


def to_second_key(key: SecretKey) -> SecretKey:
    """Return the key under which a server may accept another value, as Redis does."""
    table, dot, name = key.key.rpartition(".")
    return replace(key, key=f"{table}{dot}second_{name}")


def order_keys(keys: Sequence[SecretKey]) -> tuple[tuple[SecretKey, ...], ...]:
    """Return the stages of a rotation."""
    servers = tuple(key for key in keys if to_second_key(key) in keys)
    seconds = tuple(map(to_second_key, servers))
    clients = tuple(key for key in keys if key not in servers and key not in seconds)
    return tuple(stage for stage in (seconds, clients, servers) if stage)


def plan_rotation(inputs: Inputs, name: str) -> Planned[RotateSecret]:
    """Plan one rotation, or raise UsageError if the file has no such secret."""
    fleet = inputs.fleet
    if (secret := fleet.secrets.get(name)) is None:
        cause = f"is not in {fleet.source}{did_you_mean(name, fleet.secrets)}"
        raise UsageError(f"secret {name}", cause, next="name one of its [secret] tables")
    source = "generate a value" if secret.is_generated else "ask"
    if name in inputs.supplied_secrets:
        source = f"use {to_variable(name)}, which must hold a new value,"
    stages = order_keys(secret.keys)
    order = ", then ".join(" and ".join(map(str, keys)) for keys in stages)
    reason = f"{source} for {order}; the old value is lost, as is any data encrypted with it"
    if name == ACCESS_SECRET:
        reason = (
            "the hosts get new credentials for the backup location; revoke the old ones afterwards"
        )
    # Clients may switch only when the server has its second key, unless they fail anyway.
    has_new_second_key = len(stages) > 1 and not all(map(inputs.is_in_use, stages[0]))
    action = RotateSecret(
        step=Step("rotate", f"secret {name}", reason, is_removal=True),
        value=NewValue(name=name, first_key=secret.keys[0], may_generate=secret.is_generated),
        stages=stages,
        awaits_configuration=has_new_second_key and _are_serving(inputs, secret.keys),
    )
    obstacles = (*check_reachable(inputs, name), *_check_former_keys(inputs, name))
    return Planned(actions=(action,), obstacles=obstacles)


def _check_former_keys(inputs: Inputs, name: str) -> tuple[ConflictError, ...]:
    """Refuse a rotation that would miss a key from an earlier file.

    For example, the file has renamed `db.password` to `db.secret`, but a freeze delays that change.
    The group still reads `db.password`, which would keep the old value.
    """
    state, keys = inputs.state, inputs.fleet.secrets[name].keys
    stamps = {facts.stamp for key in keys if (facts := inputs.find_secret(key))}
    declared = {*state.fleet.declaration.secret_names, *inputs.declaration.secret_names}
    # An undeclared key with the same stamp has the same value. `file_keys` are the keys that a
    # fleet file has set in the configuration that the group runs.
    missed = [
        f"{group}:{key}"
        for group, facts in sorted(state.facts.groups.items())
        for key, secret in facts.secrets.items()
        if facts.members and secret.stamp in stamps and key.split(".") in facts.file_keys
        if f"{group}:{key}" not in declared
    ]
    if not missed or not state.fleet.open_changes:
        return ()
    cause = f"cannot be rotated while {summarize_names(missed)} from an earlier file is in use"
    advice = "finish or revert the change that renames or removes that key, and rotate then"
    return (ConflictError(f"secret {name}", cause, next=advice),)


def _are_serving(inputs: Inputs, keys: Sequence[SecretKey]) -> bool:
    groups = (inputs.state.get_group(key.group) for key in keys)
    return all(set(group.members) <= set(group.serving) for group in groups)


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
    cause = f"cannot be rotated without {summarize_names(state.name_members(missed))}"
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


def plan_outages(inputs: Inputs, verdicts: Mapping[str, GroupVerdict]) -> Iterator[Step]:
    """Yield a risk for each rotation whose old and new values cannot overlap."""
    for name in inputs.rotated_secrets:
        keys = inputs.fleet.secrets[name].keys
        if len(keys) == 1 or len(order_keys(keys)) > 1:
            continue
        advice = "see docs/reference/fleet-file.md#rotation"
        for key in map(to_second_key, keys):
            if key.group in verdicts and key.key in verdicts[key.group].declared_keys:
                advice = f'add "{key}" to its keys'
        reason = f"requests can fail until all services have the new secret {name}"
        yield plan_risk("failed requests", reason, advice)


def list_diverged(inputs: Inputs, replaced: Mapping[str, frozenset[str]]) -> Iterator[str]:
    """Describe the secrets whose keys were not stored together. Only readers see the values.

    `replaced` has the keys that get another value in this command, by group.
    """
    if list_running(inputs.fleet, inputs.state):
        return  # The fleet first takes over running services, which compares their values.
    for name, secret in inputs.fleet.secrets.items():
        stamps = {
            str(key): facts.stamp
            for key in secret.keys
            if (facts := inputs.find_secret(key))
            and inputs.is_in_use(key)
            and key.key not in replaced[key.group]
        }
        if name not in inputs.rotated_secrets and len(set(stamps.values())) > 1:
            yield (
                f"the keys of the secret {name} may differ, because "
                f"{max(stamps, key=stamps.__getitem__)} was set separately; next: "
                f"apply the file with --rotate {name}"
            )
