"""Decide which earlier values of a fleet's secrets can be deleted.

A value stays while a stored version of its group's configuration refers to it. Of the others, each
key keeps the last few, so that `stead rollback` can return to them.

A value that is newer than the declared one is never deleted, because a revision that has not
reached this host may name it. If a command has left it behind, it goes after later rotations.

A project's variables have no declared version. Such a value goes once no stored version refers to
it, if it is older than all of those, and so cannot be waiting for its revision. Each key keeps
the last few of the values that the project's history refers to.

Each rotation stores a key's value under a new, versioned name, which `split_name` takes apart. A
value's *stamp* is the time at which it was set.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.core.project_history import Entry
from supervisor.fleet.planning_messages import SecretFacts
from supervisor.model.secrets.restrictions import is_certificate_secret
from supervisor.model.secrets.versions import KEPT_VALUES, split_name


def list_obsolete(
    declaration: Declaration, group: str, secrets: Mapping[str, SecretFacts]
) -> list[str]:
    """Return the names of the values to delete. `secrets` has all of the group's, by name."""
    names_by_key: dict[str, list[str]] = {}
    for name in sorted(secrets, key=split_name):
        names_by_key.setdefault(split_name(name)[0], []).append(name)
    obsolete = []
    for location in sorted({*declaration.secret_names, *declaration.secret_versions}):
        owner, _, key = location.partition(":")
        declared = declaration.name_stored_secret(owner, key)
        if owner != group or declared not in secrets:
            continue
        names = names_by_key[split_name(declared)[0]]
        # The first version has a later stamp if an operator has set it by hand since.
        earlier = [
            name
            for name in names[: names.index(declared)]
            if secrets[name].stamp <= secrets[declared].stamp
        ]
        obsolete += [name for name in earlier[:-KEPT_VALUES] if not secrets[name].is_used]
    return obsolete


def list_obsolete_variables(
    declaration: Declaration,
    group: str,
    secrets: Mapping[str, SecretFacts],
    oldest_config_at: float,
    history: Sequence[Entry],
) -> list[str]:
    """Return the values of `stead set` to delete. The time is that of the oldest stored version."""
    if declaration.owner == FLEET_FILE or declaration.find_service(group) is None:
        return []
    kept = _list_kept_variables(group, history)
    return [
        name
        for name, secret in sorted(secrets.items())
        if split_name(name)[1] and not secret.is_used and secret.stamp < oldest_config_at
        if not declaration.find_secret_name(group, name) and not is_certificate_secret(name)
        if name not in kept
    ]


def _list_kept_variables(group: str, history: Sequence[Entry]) -> set[str]:
    changes = filter(None, (entry.former_values for entry in history))
    names = {name.removeprefix(f"{group}/") for item in changes for name in item.list_secrets()}
    names_by_key: dict[str, list[str]] = {}
    for name in sorted(names, key=split_name):
        names_by_key.setdefault(split_name(name)[0], []).append(name)
    return {name for versions in names_by_key.values() for name in versions[-KEPT_VALUES:]}
