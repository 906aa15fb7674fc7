"""Plan the moves, restores and losses of services' data, and the changes to their backups.

The hosts decide by themselves how a service gets its data, by the rules in
supervisor/fleet/core/data_start_rules.py. The plan only tells the operator beforehand. A
*holder* is a host that has a service's current data.

A *declaration* is a fleet file as the ring stores it. `old` is the published one, and `new` the one
that this apply would publish. A service's `source` is its former name, from `data-from`, and the
backups' `place` is their directory at `backup-to`. The data of a *host-bound* package cannot be
used on another host.

A line with `is_removal` needs the user's confirmation, even if it deletes nothing. So does a
*risk*, a line that only warns.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from stead.files.backup_and_data_settings import format_location, format_schedule
from stead.files.completed_fleet import CompletedFleet
from stead.files.fleet_file import LOCAL_HOST, FleetFile
from stead.plan.host_backups import plan_lost_backups
from stead.plan.lines import PlanLine, plan_risk
from stead.plan.placement import name_hosts, place_services
from stead.plan.ring_state import RingState
from stead.plan.shared_data import find_declared_share, plan_share_moves
from steadlib.errors import ConflictError
from steadlib.listing import summarize_names
from supervisor.base import clock
from supervisor.fleet.core.backup_copy_rules import choose_copy_hosts
from supervisor.fleet.core.data_reports import DataStatus
from supervisor.fleet.core.data_start_rules import DATA_SERVERS, HOST_BOUND_PACKAGES
from supervisor.fleet.core.declaration import Declaration, DeclaredData
from supervisor.fleet.core.needs import PackageNeeds
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.core.release_choice import is_bundled
from supervisor.model.backups.backup_location import BackupPlace
from supervisor.model.host_file.host_plan import diff_fields
from supervisor.model.spec.spec import ServiceSpec, Topology

BOUND_REASON: Final = "it belongs to its former hosts, so it is neither moved nor restored"

Needs = Mapping[str, PackageNeeds]  # By service, for the packages that have been read.


def _find_status(state: RingState, name: str) -> DataStatus | None:
    """Return the hosts' report on a service's data, or None if it has no data.

    Its `saved` is the time of the newest backup, or 0.
    """
    return next((item for item in state.fleet.data if item.service == name and item.has_data), None)


def plan_data(fleet: CompletedFleet, new: Declaration, state: RingState) -> Iterator[PlanLine]:
    old = state.fleet.declaration
    yield from _plan_backup_settings(old, new)
    hosts = place_services(new, state)
    for name in sorted(new.services):
        before, after = old.data.get(name, DeclaredData()), new.data.get(name, DeclaredData())
        changes = tuple(diff_fields(_list_keys(before), _list_keys(after)))
        if changes and name in old.services:
            yield PlanLine("change", name, "the settings of its data differ", changes=changes)
        if before.share or after.share:
            yield from plan_share_moves(name, old, new)
        elif hosts[name] and not after.is_disposable:
            yield from _plan_transfer(fleet, new, state, name, hosts[name])


def _list_keys(data: DeclaredData) -> dict[str, object]:
    return {
        "disposable-data": data.is_disposable or None,
        "separate-data": data.is_separate or None,
        "shared-data": data.share.mount_point if data.share else None,
        "data-from": data.source or None,
    }


def _plan_backup_settings(old: Declaration, new: Declaration) -> Iterator[PlanLine]:
    before, after = (
        {
            "backup-to": format_location(item.place) if item.place else None,
            "backup-at": format_schedule(item) or None,
            "backup-copy-role": item.copy_role or None,
            "order of the copy hosts": ", ".join(item.copy_order) or None,
        }
        for item in (old.backups, new.backups)
    )
    if changes := tuple(diff_fields(before, after)):
        if old.backups.place and not new.backups.place:
            outcome = "stop" if new.backups.is_declined else "continue only on the hosts"
            reason = f"they {outcome}; the existing ones are kept"
            yield PlanLine("remove", "backups", reason, changes=changes, is_removal=True)
        elif new.backups.place and not old.backups.place:
            yield PlanLine("add", "backups", summarize_names(new.backups.services), changes=changes)
        elif old.services or new.backups.place:
            yield PlanLine("change", "backups", "their settings differ", changes=changes)


def _plan_transfer(
    fleet: CompletedFleet, new: Declaration, state: RingState, name: str, hosts: set[str]
) -> Iterator[PlanLine]:
    """Yield the line by which a service gets its data, if none of its hosts is a holder."""
    old, targets = state.fleet.declaration, name_hosts(hosts, new, state)
    source = name if name in old.services else new.data.get(name, DeclaredData()).source
    status, subject = _find_status(state, source), f"the data of {source or name}"
    if source == name and hosts == place_services(old, state)[name]:
        return  # The file changes nothing about that.
    spec = fleet.services[name].spec
    is_host_bound = spec.ident.name in HOST_BOUND_PACKAGES
    if status is None:
        # The ring knows of no data, but the backup location may have some, as after the loss of all
        # hosts.
        backup = fleet.saved.get(name)
        is_running = bool(state.get_group(spec.service_group).members)
        if backup is not None and backup.has_data and not is_running:
            reason = f"its newest backup is of {clock.format_timestamp(backup.at)}"
            action, reason = ("lose", BOUND_REASON) if is_host_bound else ("restore", reason)
            yield PlanLine(action, subject, reason, targets, is_removal=is_host_bound)
        return
    if source == name and hosts.intersection(status.holders):
        return
    if is_host_bound:
        yield PlanLine("lose", subject, BOUND_REASON, targets, is_removal=True)
    elif holders := state.name_members(filter(state.is_reachable, status.holders)):
        yield PlanLine("move", subject, _describe_move(spec, holders, targets), targets)
    elif status.saved and old.backups.place not in ("", new.backups.place):
        reason = "no reachable host has it, and its backups need the former backup-to"
        yield PlanLine("lose", subject, reason, targets, is_removal=True)
    elif new.owner != FLEET_FILE and _is_unseen(fleet, name):
        reason = "no reachable host has it or its backups, so the service will not start"
        yield PlanLine("lose", subject, reason, targets, is_removal=True)
    elif status.saved and name in old.backups.services and name in new.backups.services:
        moment = clock.format_timestamp(status.saved)
        reason = f"no reachable host has it, and its newest backup is of {moment}"
        yield PlanLine("restore", subject, reason, targets, is_removal=True)
    else:
        reason = "no reachable host has it and backup-to has no copy, so the service will not start"
        yield PlanLine("lose", subject, reason, targets, is_removal=True)


def _is_unseen(fleet: CompletedFleet, name: str) -> bool:
    """Return whether a service's backups are in a directory, in which its new host has none."""
    return BackupPlace.parse(fleet.backups.place).kind == "folder" and name not in fleet.saved


def _describe_move(spec: ServiceSpec, holders: Sequence[str], targets: Sequence[str]) -> str:
    has_leader = spec.topology is Topology.LEADER
    sources = f"one of {summarize_names(holders)}" if len(holders) > 1 else holders[0]
    reason = f"it is copied from {sources}, where the old copy stays"
    if not spec.should_run:
        return f"{reason}, but only when the service starts again"
    if len(targets) > 1 and not has_leader:
        return f"{reason}; only one host gets it, and the others start empty"
    return reason if has_leader else f"{reason}; the service and its clients pause briefly"


def plan_data_risks(
    fleet: CompletedFleet, new: Declaration, state: RingState
) -> Iterator[PlanLine]:
    yield from _plan_missing_backups(fleet, new, state)
    yield from _plan_unread_backups(fleet)
    yield from _plan_data_left_behind(fleet, new, state)
    yield from plan_lost_backups(new, state, fleet.moved_backups)


def _plan_unread_backups(fleet: CompletedFleet) -> Iterator[PlanLine]:
    for name in fleet.unread_backups:
        yield plan_risk(
            f"unread backups of {name}",
            "secrets that the ring has lost are not restored",
            "apply the file over SSH, or on a host of the ring",
        )
    for name, backup in sorted(fleet.saved.items()):
        if backup.problem:
            yield plan_risk(
                f"an older backup of {name}",
                f"the newest one cannot be read ({backup.problem}), so any lost secrets come from "
                f"that of {clock.format_timestamp(backup.at)}",
            )


def _plan_data_left_behind(
    fleet: FleetFile, new: Declaration, state: RingState
) -> Iterator[PlanLine]:
    """Yield a risk if hosts that have their own data leave a service."""
    old_hosts, new_hosts = (
        place_services(state.fleet.declaration, state),
        place_services(new, state),
    )
    for status in state.fleet.data:
        name, hosts = status.service, new_hosts.get(status.service, set())
        if not status.has_data or not hosts or hosts == old_hosts[name]:
            continue
        service = fleet.services[name]
        is_replicated = service.spec.topology is Topology.LEADER
        if is_replicated or service.data.is_disposable or hosts.isdisjoint(status.holders):
            continue
        if find_declared_share(state, name) is not None:
            continue
        if removed := state.name_members(set(status.holders) - hosts):
            yield plan_risk(
                f"unused data of {name}", f"its data on {summarize_names(removed)} stays behind"
            )


def name_package(fleet: FleetFile, service: str) -> str:
    """Return the name of a service's package, also if that is a server that is not built yet."""
    directory = fleet.plans[service].directory.name if service in fleet.plans else ""
    is_server = directory in (*DATA_SERVERS, *HOST_BOUND_PACKAGES)
    return directory if is_server else fleet.services[service].spec.ident.name


def list_services_with_data(
    fleet: FleetFile, state: RingState, package_needs: Needs, *, includes_likely: bool = False
) -> list[str]:
    """Return the services that have data, or whose packages are known to store some.

    `includes_likely` adds those that are only told where their data directory is.
    """
    names = []
    for name, service in sorted(fleet.services.items()):
        needs = package_needs.get(name)
        is_server = name_package(fleet, name) in DATA_SERVERS
        has_data = is_server or (needs and needs.local_files) or _find_status(state, name)
        is_likely = includes_likely and needs is not None and needs.has_data_variable
        # The reverse proxy's files are copies of the ring's certificates.
        is_disposable = service.data.is_disposable or is_bundled(service.spec.ident)
        if (has_data or is_likely) and not is_disposable:
            names.append(name)
    return names


def list_single_copies(
    fleet: FleetFile, state: RingState | None, needs: Needs, role: str
) -> list[str]:
    """Return the services of an AWS role that have data, and no replica on another instance."""
    names = []
    for name in list_services_with_data(fleet, state or RingState.build_empty(fleet.name), needs):
        service = fleet.services[name]
        count = sum(fleet.aws_roles[item].hosts for item in fleet.aws_roles.keys() & service.roles)
        if role in service.roles and not (service.spec.topology is Topology.LEADER and count > 1):
            names.append(name)
    return names


def list_departing_data(fleet: FleetFile, state: RingState, role: str) -> list[str]:
    """Return the services that have data on a role, which the file moves elsewhere or removes."""
    return [
        name
        for name, declared in sorted(state.fleet.declaration.services.items())
        if role in declared.roles and _find_status(state, name)
        if name not in fleet.services or role not in fleet.services[name].roles
    ]


def refuse_unprotected_data(fleet: FleetFile, state: RingState | None, needs: Needs) -> None:
    """Refuse data that Auto Scaling would delete with an instance, whenever it replaces one."""
    if fleet.backups.place and BackupPlace.parse(fleet.backups.place).kind != "folder":
        return
    for role in fleet.aws_roles.values():
        if not role.volume_gib and (names := list_single_copies(fleet, state, needs, role.name)):
            raise ConflictError(
                f"{fleet.source} [role.{role.name}]",
                f"would lose the data of {summarize_names(names)} with an instance, because it has "
                "no volume, no replica and no backup outside its instances",
                next="set volume_gib in its aws table; or remove backup-at and backup-to; or set "
                "disposable-data = true for the service",
            )


def _plan_missing_backups(
    fleet: CompletedFleet, new: Declaration, state: RingState
) -> Iterator[PlanLine]:
    """Yield a risk for new services with data, unless a location outside their hosts gets it."""
    if fleet.backups.is_declined or list(fleet.hosts) == [LOCAL_HOST]:
        return
    if fleet.owner != FLEET_FILE:  # A project's status reports that until it is resolved.
        return
    old, place = state.fleet.declaration, fleet.backups.place
    names = list_services_with_data(fleet, state, fleet.needs, includes_likely=True)
    if old.backups.place == place:
        names = [name for name in names if name not in old.services]
    advice = 'set backup-to in [fleet], such as "s3://BUCKET/PREFIX" or "USER@HOST:/DIRECTORY"'
    reason = "they are lost with their hosts"
    if place and BackupPlace.parse(place).kind == "folder":
        reason += f", unless {format_location(place)} is a network file system"
        if fleet.backups.copy_role:
            names = [name for name in names if not choose_copy_hosts(new, name)]
        elif len(fleet.hosts) > 1:
            advice += '; or backup-copy-role = "ROLE", for a host that may read all of the data'
    elif place:
        names = [name for name in names if name not in fleet.declared_backups.services]
        reason += ", because only listed hosts and AWS roles get the key for backup-to"
        advice = "list those hosts"
    if names:
        yield plan_risk(f"local backups of {summarize_names(names)}", reason, advice)


def describe_transfers(before: RingState, after: list[DataStatus]) -> list[str]:
    """Describe the restores and moves that have happened during a command."""
    known = {status.service: status.generation for status in before.fleet.data}
    return [
        f"the data of {status.service} was {status.origin}"
        for status in after
        if status.origin and status.generation != known.get(status.service)
    ]
