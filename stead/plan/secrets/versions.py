"""Choose the version of each key of a fleet file's secrets. This is a pure function.

A stored value is never overwritten. The command stores a new one under a new name, where it affects
nothing, and the revision then refers to it. The first of these rules that fits a key decides:

1. The keys of a rotated secret get a new version.
2. In a rollback, a secret returns to its earlier versions, if they can all still be used.
3. A key that lacks a value gets version 0 if that name is free, and a new version otherwise.
4. The key keeps its present version.

The secrets for backups have no versions, because their keys are already named after their values.

A *key* is a configuration key such as `db.default:password`. Version 0 is stored under the key's
own name, and a value's *stamp* is the time at which it was set.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec.structs import replace

from stead.files.completed_fleet import CompletedFleet
from stead.files.fleet_file import SecretEntry, SecretKey
from stead.plan.present_secret_versions import find_present_version
from stead.plan.secrets.inputs import Inputs, list_access
from stead.plan.secrets.values import ValuePlanner
from supervisor.fleet.core.document import FORMAT
from supervisor.fleet.messages import build_format_error
from supervisor.model.secrets.versions import choose_next_version


def choose_secret_versions(inputs: Inputs, earlier_versions: Mapping[str, int]) -> CompletedFleet:
    """Return the file with the version of each key.

    For a rollback, `earlier_versions` has those that the later revisions have replaced.
    """
    state, values = inputs.state, ValuePlanner(inputs, list_access(inputs))
    stored_names = (name for group in state.facts.groups.values() for name in group.secrets)
    new_version = choose_next_version(stored_names, state.facts.now)

    def choose_keys(name: str, secret: SecretEntry) -> tuple[SecretKey, ...]:
        if inputs.replaces_value(name):
            return tuple(replace(key, version=new_version) for key in secret.keys)
        keys = tuple(
            replace(key, version=find_present_version(state, key.group, key.key))
            for key in secret.keys
        )
        earlier = tuple(
            replace(key, version=earlier_versions.get(str(key), key.version)) for key in keys
        )
        if earlier != keys and _can_return_to(inputs, earlier):
            return earlier
        lacking = set(map(str, values.list_lacking_keys(name, secret)))
        return tuple(
            replace(key, version=0 if values.is_first_name_free(key) else new_version)
            if str(key) in lacking
            else key
            for key in keys
        )

    secrets = {
        name: secret if secret.is_for_backups else replace(secret, keys=choose_keys(name, secret))
        for name, secret in inputs.fleet.secrets.items()
    }
    fleet = replace(inputs.fleet, secrets=secrets)
    if state.fleet.format < FORMAT and any(key.version for key in fleet.secret_keys):
        raise build_format_error("the supervisor")  # It would drop the versions.
    return fleet


def _can_return_to(inputs: Inputs, keys: tuple[SecretKey, ...]) -> bool:
    """Return whether these versions are one value that hosts can read, and no former host knows."""
    stamps = set()
    for key in keys:
        secret = inputs.find_version(key)
        if secret is None or secret.is_exposed:
            return False
        if not any(map(inputs.state.is_reachable, secret.readers)):
            return False
        stamps.add(secret.stamp)
    return len(stamps) == 1
