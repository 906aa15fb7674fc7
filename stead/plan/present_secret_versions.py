"""Find the version that each key of a secret has before an apply, and declare the next ones.

A key's *present* version is the one that the published declaration names. The exception is a value
that an operator has stored since with `stead config apply --secret`, which always has version 0.

A *key* is a configuration key such as `db.password`, and each version of its value is stored under
its own name. A value's *stamp* is the time at which it was set.
"""

from __future__ import annotations

from hart.config.layers import get_path
from stead.files.fleet_file import FleetFile, SecretKey
from stead.plan.configuration import build_reference, read_config
from stead.plan.ring_state import RingState
from supervisor.model.secrets.versions import name_version


def find_present_version(state: RingState, group: str, key: str) -> int:
    facts, version = state.get_group(group), state.fleet.declaration.get_secret_version(group, key)
    first, declared = facts.secrets.get(key), facts.secrets.get(name_version(key, version))
    # `first` is the value with version 0. It counts only if it is newer than the declared one.
    if first is None or declared is None or first.stamp <= declared.stamp:
        return version
    # The operator's value does not count if its configuration was rolled back.
    first_key = SecretKey(group, key, roles=())
    if not first_key.is_configured:
        return 0
    return (
        0 if get_path(read_config(facts), key.split(".")) == build_reference(first_key) else version
    )


def name_present_value(state: RingState, group: str, key: str) -> str:
    return name_version(key, find_present_version(state, group, key))


def declare_versions(fleet: FleetFile, state: RingState) -> dict[str, int]:
    """Return the versions of the file's keys, and those of former keys that still have a value."""
    versions = {}
    for location, version in state.fleet.declaration.secret_versions.items():
        group, _, key = location.partition(":")
        if name_version(key, version) in state.get_group(group).secrets:
            versions[location] = version
    versions |= {str(key): key.version for key in fleet.secret_keys}
    return {location: versions[location] for location in sorted(versions) if versions[location]}
