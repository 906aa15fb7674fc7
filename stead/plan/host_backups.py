"""Find the backups that only certain hosts have, and that are lost if those hosts leave.

Such backups are on a host's own disk, or in a `backup-to` directory. Their *writers* are the hosts
that, by the ring's records, have written any there. Two writers that report the same repository ID
share the directory.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator

from msgspec import Struct
from msgspec.structs import replace

from stead.files.backup_and_data_settings import format_location, name_directory
from stead.plan.former_backups import find_former_backups
from stead.plan.lines import PlanLine, plan_risk
from stead.plan.placement import list_unlisted_ids, place_services
from stead.plan.ring_state import RingState
from steadlib.listing import summarize_names
from supervisor.fleet.core.declaration import Declaration, DeclaredData
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.model.backups.backup_location import DEFAULT_LOCATION
from supervisor.model.backups.backup_state import HOST_PLACE
from supervisor.model.backups.source_paths import is_on_hosts


class LostBackups(Struct, frozen=True, kw_only=True):
    """A service's backups at one place, which no remaining host is known to have.

    Attributes:
        service: The present name, or the last one of a service that has been removed.
        hosts: The names of the leaving hosts that have them.
        is_listed: Whether commands still find them. They do not after `backup-to` has been set.
        can_be_copied: Whether `stead backup --copy-to` downloads them.
    """

    service: str
    place: str
    hosts: tuple[str, ...]
    is_listed: bool
    can_be_copied: bool
    is_of_former_project: bool = False

    @property
    def advice(self) -> str:
        if not self.can_be_copied:
            return ""
        command = f"stead backup --service {self.service} --copy-to DIR"
        return f"first run {command} while the file lists {summarize_names(self.hosts)}"

    def describe(self) -> str:
        hosts = summarize_names(self.hosts)
        if self.place == HOST_PLACE:
            return f"those on {hosts} can no longer be restored"
        subject = "those of the former project" if self.is_of_former_project else "those"
        return (
            f"{subject} in {format_location(self.place)} on {hosts} can no longer be restored, "
            "unless that is a network file system"
        )


def find_writers(state: RingState, service: str, place: str) -> dict[str, str]:
    """Return the members that may have backups at a place, each with its repository's ID or ""."""
    writers = {}
    for host, stores in state.fleet.written_stores.items():
        if stores is None:
            writers[host] = ""
        elif place in stores.get(service, {}):
            writers[host] = stores[service][place]
    if place != HOST_PLACE:  # Stead 0.5.0 records no stores, and has no backups on its own disk.
        hosts = set(place_services(state.fleet.declaration, state).get(service, ()))
        hosts.update(*(item.holders for item in state.fleet.data if item.service == service))
        for host in hosts & state.members.keys():
            if state.members[host].may_run_oldest_version:
                writers[host] = ""
    return {host: writers[host] for host in sorted(writers) if host in state.members}


def list_earlier_directories(state: RingState, service: str) -> list[str]:
    """Return the places on the hosts that a project may have used before its `backup-to`.

    Its key is the same at each of them. The default one may have the backups of Stead 0.5.0.
    """
    if state.owner == FLEET_FILE:
        return []
    places = {f"{DEFAULT_LOCATION}/{name_directory(state.backup_name)}"}
    for stores in filter(None, state.fleet.written_stores.values()):
        places.update(stores.get(service, {}))
    return sorted(places - {HOST_PLACE, state.fleet.declaration.backups.place})


def list_lost_backups(state: RingState, leaving_ids: Collection[str]) -> list[LostBackups]:
    """Return the backups of data that the fleet loses with these members."""
    backups = state.fleet.declaration.backups
    places = [HOST_PLACE]
    if backups.place and is_on_hosts(backups.place):
        places.append(backups.place)
    copyable = {item.service for item in state.fleet.data if item.place in places}
    former = find_former_backups(state.fleet.declaration)
    former_place = former.place if former is not None and is_on_hosts(former.place) else ""
    if former_place:
        places.append(former_place)
    lost = []
    for service, names in sorted(_list_backup_names(state).items()):
        for place in places:
            names_by_host = {
                host: name
                for name in names
                for host in _list_sole_writers(state, name, place, leaving_ids)
            }
            if not names_by_host:
                continue
            is_superseded = set(names_by_host.values()).issubset(backups.services)
            is_listed = place != HOST_PLACE or not is_superseded
            item = LostBackups(
                service=service,
                place=place,
                hosts=state.name_members(names_by_host),
                is_listed=is_listed,
                can_be_copied=is_listed and service in copyable,
                is_of_former_project=place == former_place,
            )
            lost.append(item)
    return lost


def _list_backup_names(state: RingState) -> dict[str, list[str]]:
    """Return the names in the backups of each service that has data, or has been removed."""
    declaration = state.fleet.declaration
    names = {}
    for service in (item.service for item in state.fleet.data if item.has_data):
        former_names = declaration.data.get(service, DeclaredData()).list_former_names()
        names[service] = [service, *(item.name for item in former_names)]
    written = {name for stores in state.fleet.written_stores.values() for name in stores or ()}
    removed = written.difference(
        declaration.services, state.list_foreign_services(), *names.values()
    )
    return names | {name: [name] for name in removed}


def _list_sole_writers(
    state: RingState, name: str, place: str, leaving_ids: Collection[str]
) -> list[str]:
    """Return the leaving writers that share their repository with no remaining one."""
    writers = find_writers(state, name, place)
    for status in state.fleet.data:
        if (status.service, status.place) == (name, place) and status.is_copied:
            keepers = {status.saved_by, *(key for key, copy in status.copies.items() if copy.saved)}
            if not keepers.issubset(leaving_ids):
                writers = {host: writers[host] for host in writers if host not in keepers}
    kept_ids = {writers[host] for host in writers if writers[host] and host not in leaving_ids}
    return [host for host in writers if host in leaving_ids and writers[host] not in kept_ids]


def plan_lost_backups(
    new: Declaration, state: RingState, moved: Collection[str] = ()
) -> Iterator[PlanLine]:
    """Yield a risk for each service that has backups on a host that leaves the fleet.

    The command has copied the backups of the `moved` services to their new hosts.
    """
    for item in list_lost_backups(state, list_unlisted_ids(new, state)):
        is_moved = item.service in moved and item.place == new.backups.place
        if item.is_listed and not is_moved:
            risk = plan_risk(f"lost backups of {item.service}", item.describe(), item.advice)
            yield replace(risk, shown_reason=None)  # The advice is useless after the confirmation.


def describe_lost_backups(item: LostBackups, *, is_purge: bool) -> str:
    """Return the line for the plan of `stead host remove`, or "" if nothing changes for them."""
    if is_purge and item.place == HOST_PLACE:
        line = f"permanently delete the backups of {item.service} on {summarize_names(item.hosts)}"
    elif item.is_listed:
        line = f"lose backups of {item.service}: {item.describe()}"
    else:
        return ""
    return f"{line}; to keep them, {item.advice}" if item.advice else line
