"""Find the secrets that a lost host knows, and those among them that can safely be replaced.

Only the generated password of a database login can. Any other generated value may encrypt data.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from hart.runtime.backing_services import BACKING_SERVICES
from stead.plan.ring_state import RingState
from supervisor.fleet.core.declaration import Declaration
from supervisor.model.secrets.versions import split_name
from supervisor.model.spec.spec import ServiceGroup


def list_known_keys(state: RingState, member_id: str, groups: Iterable[str]) -> set[str]:
    """Return each GROUP:KEY of which a member can read a version."""
    return {
        f"{group}:{split_name(name)[0]}"
        for group in groups
        for name, secret in state.get_group(group).secrets.items()
        if member_id in secret.readers
    }


def choose_rotations(
    state: RingState, member_ids: Iterable[str], services: Collection[str]
) -> tuple[str, ...]:
    """Return the names of the secrets to rotate. `services` are those that stay declared."""
    declaration = state.fleet.declaration
    known = _list_keys_with_known_value(state, set(member_ids))
    names = []
    for name in declaration.implied_secrets:
        keys = list_keys(declaration, name)
        users = {ServiceGroup.parse(key.partition(":")[0]).service for key in keys}
        if any(map(_is_login_password, keys)) and keys & known and users.issubset(services):
            names.append(name)
    return tuple(sorted(names))


def _list_keys_with_known_value(state: RingState, member_ids: set[str]) -> set[str]:
    """Return each GROUP:KEY whose declared version one of the members can or could read."""
    declaration, known = state.fleet.declaration, set()
    for group in declaration.list_groups():
        facts = state.get_group(group)
        was_removed = not member_ids.isdisjoint(facts.excluded)
        for name, secret in facts.secrets.items():
            key, version = split_name(name)
            is_declared = version == declaration.secret_versions.get(f"{group}:{key}", 0)
            is_reader = not member_ids.isdisjoint(secret.readers)
            if is_declared and (is_reader or (was_removed and secret.is_exposed)):
                known.add(f"{group}:{key}")
    return known


def list_keys(declaration: Declaration, name: str) -> set[str]:
    """Return each GROUP:KEY that shares the value of a declared secret."""
    return {key for key, other in declaration.secret_names.items() if other == name}


def _is_login_password(key: str) -> bool:
    return key.partition(":")[2] in {f"{kind}.password" for kind in BACKING_SERVICES}
