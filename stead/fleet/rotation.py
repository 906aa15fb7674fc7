"""Decide in which order the keys of a shared secret change, and find keys that may differ."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from msgspec.structs import replace

from stead.fleet.fleet_file import FleetFile, SecretKey
from stead.fleet.placement import list_pinned
from stead.fleet.ring import RingState
from steadlib.errors import UnavailableError
from steadlib.listing import summarize_names
from supervisor.features.fleet.core.declaration import Declaration
from supervisor.features.fleet.planning_messages import GroupVerdict


def to_second_key(key: SecretKey) -> SecretKey:
    """Return the key under which a server may accept another value, as Redis does."""
    table, dot, name = key.key.rpartition(".")
    return replace(key, key=f"{table}{dot}second_{name}")


def order_keys(keys: Sequence[SecretKey]) -> list[list[SecretKey]]:
    """Return the stages of a rotation. Keys that cannot overlap change together."""
    servers = [key for key in keys if to_second_key(key) in keys]
    seconds = list(map(to_second_key, servers))
    clients = [key for key in keys if key not in (*servers, *seconds)]
    return [stage for stage in (seconds, clients, servers) if stage]


def require_reachable(
    name: str, keys: Sequence[SecretKey], declaration: Declaration, state: RingState
) -> None:
    """Refuse to change a shared secret while a host may keep serving with its old value."""
    for key in keys if len(keys) > 1 else ():
        members = set(state.get_group(key.group).members)
        absent = {member for member in members if not state.is_reachable(member)}
        if absent != members:  # Auto Scaling replaces the instances among them.
            absent &= list_pinned(declaration, key.roles)
        if absent:
            raise UnavailableError(
                f"secret {name}",
                f"cannot be rotated without {summarize_names(state.name_members(absent))}",
                next="start the unreachable hosts, or replace them",
            )


def warn_about_outage(
    name: str, keys: Sequence[SecretKey], verdicts: Mapping[str, GroupVerdict]
) -> Iterator[str]:
    if len(keys) == 1 or len(order_keys(keys)) > 1:
        return
    advice = "see docs/reference/fleet-file.md#rotation"
    for key in map(to_second_key, keys):
        if key.group in verdicts and key.key in verdicts[key.group].declared_keys:
            advice = f'add "{key}" to its keys'
    yield f"requests can fail until all services have the new secret {name}; to avoid it, {advice}"


def list_diverged(fleet: FleetFile, state: RingState, rotated: Sequence[str]) -> Iterator[str]:
    """Describe the secrets whose keys were not stored together. Only readers see the values."""
    for name, secret in fleet.secrets.items():
        stamps = {
            str(key): facts.stamp
            for key in secret.keys
            if (facts := state.get_group(key.group).secrets.get(key.key)) and facts.is_used
        }
        if name not in rotated and len(set(stamps.values())) > 1:
            yield (
                f"the keys of the secret {name} may differ, because "
                f"{max(stamps, key=stamps.__getitem__)} was set separately; next: "
                f"apply the file with --rotate {name}"
            )
