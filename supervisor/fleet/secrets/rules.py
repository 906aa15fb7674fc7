"""Decide which hosts lose a group's secrets, and when. The hosts and `stead apply` share this.

- A *leaving* reader is a host that the file lists, or once listed, and that has none of the roles
  that read the group's secrets. A reader that the file has never listed is left alone.
- A leaving reader keeps its access until it has unloaded the group's service, so that the service
  can restart until then, and the change can be rolled back.
- A host that has left the file is not waited for if it is unreachable or runs the service by hand.
- A secret never loses its last reachable reader, because its value could not be passed on.

A *reader* is a host for whose public key a secret is encrypted. Only a reader can pass a secret on.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from enum import Enum, auto
from typing import Final

from msgspec import Struct

from supervisor.fleet.core.backup_rules import get_reading_service
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.core.status_types import Convergence, FleetHost
from supervisor.fleet.planning_messages import SecretFacts
from supervisor.model.secrets.versions import split_name
from supervisor.model.secrets.webhook import SIGNING_SECRET_NAME, URL_SECRET_NAME

# The header marks the reader rules that `stead apply` has written.
RULES_HEADER: Final = "# Written by stead apply from the fleet file.\n"
RULE_START: Final = "[[host]]\n"


class Departure(Enum):
    """What happens to a leaving reader."""

    DUE = auto()  # It can be removed now.
    UNLOADING = auto()  # It can be removed once it has unloaded the service.
    RUNS_BY_HAND = auto()  # It stays, because an operator has loaded the service there.
    UNREACHABLE = auto()  # It stays, because it had the service when it was last seen.
    IRREPLACEABLE = auto()  # It stays, because no other reader of a secret is reachable.


class GroupReaders(Struct, frozen=True, kw_only=True):
    """Who reads a group's secrets and who runs the group. All hosts are given by member ID."""

    group: str
    secrets: Mapping[str, SecretFacts]  # By key.
    entitled: frozenset[str]  # The readers that the declaration wants.
    excluded: frozenset[str]  # The readers whose removal is recorded, but may not be finished.
    members: frozenset[str]  # The hosts that have the group's service loaded.


def list_hosts_with_roles(declaration: Declaration, roles: Collection[str]) -> frozenset[str]:
    """Return the listed hosts that have any of the roles.

    A role that a host claims with `--role` does not count, because any host can claim any role.
    """
    return frozenset(
        host.member_id
        for host in declaration.hosts.values()
        if host.member_id and any(role in roles for role in host.roles)
    )


def list_entitled_hosts(declarations: Iterable[Declaration], group: str) -> frozenset[str]:
    """Return the hosts that any owner wants as a group's readers. Several share the proxy's."""
    return frozenset[str]().union(
        *(list_hosts_with_roles(item, item.reader_roles.get(group, ())) for item in declarations)
    )


def list_leaving(readers: GroupReaders, declaration: Declaration) -> set[str]:
    managed = {host.member_id for host in declaration.hosts.values()}
    managed.update(declaration.former_hosts)
    return {
        reader
        for secret in readers.secrets.values()
        for reader in secret.readers
        if reader in managed and reader not in readers.entitled
    }


def list_transferable_keys(
    readers: GroupReaders, leaving: Collection[str], hosts: Mapping[str, FleetHost]
) -> set[str]:
    """Return the keys that a reachable host will still read after the leaving ones have gone."""

    def has_successor(reader_ids: Iterable[str]) -> bool:
        staying = (id_ for id_ in reader_ids if id_ not in leaving and id_ not in readers.excluded)
        return any(id_ in hosts and hosts[id_].is_reachable for id_ in staying)

    return {key for key, secret in readers.secrets.items() if has_successor(secret.readers)}


def judge_departures(
    readers: GroupReaders, declaration: Declaration, hosts: Mapping[str, FleetHost]
) -> dict[str, Departure]:
    """Return what happens to each leaving reader. `hosts` has the ring's members by ID.

    The result omits a lost host whose secrets no other host can encrypt again.
    """
    leaving = list_leaving(readers, declaration)
    transferable = list_transferable_keys(readers, leaving, hosts)
    listed = {host.member_id for host in declaration.hosts.values()}
    departures = {}
    for member_id in sorted(leaving):
        host = hosts.get(member_id)
        is_listed = member_id in listed  # Otherwise it has left the file.
        is_lost = not is_listed and (host is None or not host.is_reachable)
        keys = {key for key, secret in readers.secrets.items() if member_id in secret.readers}
        # A certificate that an operator has restricted to this host is not meant to be passed on.
        is_last_reader = any(not readers.secrets[key].is_restricted for key in keys - transferable)
        if is_last_reader and not is_lost:
            departures[member_id] = Departure.IRREPLACEABLE
        elif keys & transferable:
            departures[member_id] = _judge_host(readers, declaration, host, is_listed=is_listed)
    return departures


def _judge_host(
    readers: GroupReaders, declaration: Declaration, host: FleetHost | None, *, is_listed: bool
) -> Departure:
    """Judge a leaving reader by whether it still runs the service. `host` is None if unknown."""
    if host is None:
        return Departure.DUE
    is_loaded = host.member_id in readers.members
    if not host.is_reachable:
        return Departure.UNREACHABLE if is_listed and is_loaded else Departure.DUE
    service = get_reading_service(readers.group)
    status = host.services.get(service)
    is_managed = status is not None and status.state is not Convergence.MANUAL
    if not is_managed:
        return Departure.RUNS_BY_HAND if is_listed and is_loaded else Departure.DUE
    # The host may keep the service through a role that it claims, or that does not read the
    # secrets. It then never unloads it, so there is nothing to wait for.
    roles = declaration.list_roles(host.member_id, host.claimed_roles)
    keeps_service = service in declaration.list_services(roles)
    return Departure.DUE if keeps_service else Departure.UNLOADING


def list_webhook_values(stored_names: Iterable[str], url_name: str) -> list[str]:
    """Return what to delete when alerts end: all versions of the webhook's two secrets.

    The URL in use, `url_name`, comes last, because it shows that work is left.
    """
    keys = (SIGNING_SECRET_NAME, URL_SECRET_NAME)
    others = [name for name in stored_names if split_name(name)[0] in keys and name != url_name]
    return [*sorted(others), url_name]
