"""Decide whether the hosts that Auto Scaling launches can get a permit without an operator."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from steadlib.errors import ConflictError
from supervisor.gossip.records.records import Records
from supervisor.ring.lock.core.loaded_groups import LoadedGroups, read_loaded_groups


def list_scaled_hosts(
    records: Records, may_run: Callable[[bytes, str], bool]
) -> dict[str, dict[bytes, LoadedGroups]]:
    """Return the members that Auto Scaling may replace, by group and public key."""
    scaled: dict[str, dict[bytes, LoadedGroups]] = {}
    for public_key, host in read_loaded_groups(records).items():
        for group in host.groups:
            if host.is_auto_scaled and may_run(public_key, group):
                scaled.setdefault(group, {})[public_key] = host
    return scaled


def can_obtain_secret(hosts: Mapping[bytes, LoadedGroups], *, has_rules: bool) -> bool:
    """Return whether a new host with the settings of these hosts gets a group's permit secret."""
    return any(
        host.has_snapshot or (has_rules and host.has_aws_identity) for host in hosts.values()
    )


def build_admission_error(group: str, host_names: str, remedy: str) -> ConflictError:
    return ConflictError(
        f"group {group}",
        f"would no longer admit the hosts with which Auto Scaling replaces {host_names}, "
        "so nothing was changed",
        next=remedy,
        group=group,
    )
