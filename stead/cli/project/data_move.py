"""Restore a project onto other hosts while those that have its data are reachable.

The data is first restored where it is, which the hosts undo if the application fails. A deployment
then moves it, together with any later writes. The project therefore works after each step.
"""

from __future__ import annotations

from contextlib import ExitStack, suppress

from msgspec.structs import replace

from stead.apply.project_backup_key import keep_key
from stead.apply.target import Target
from stead.cli.fleet.backup_stores import list_copy_hosts
from stead.cli.project import connecting
from stead.cli.project.backup_choice import Choice
from stead.cli.project.backup_gathering import BackupGathering
from stead.cli.project.data_recovery import place_services
from stead.files.completed_fleet import FleetWithBackups
from stead.files.fleet_file import FleetFile
from stead.files.project_directory import ProjectDirectory
from stead.hosts.login import Login
from stead.plan import placement
from stead.plan.ring_state import RingState
from steadlib.errors import SteadError
from supervisor.model.backups.moments import LATEST
from supervisor.model.backups.source_paths import is_on_hosts


def find_present_hosts(checkout: ProjectDirectory) -> ProjectDirectory | None:
    """Return the checkout with the hosts that run the project, if it would leave their data."""
    labels = {login.label for login in checkout.project.hosts}
    if all(login.label in labels for login in checkout.previous_hosts):
        return None
    with (
        suppress(SteadError),
        connecting.open_project(
            _with_hosts(checkout, checkout.previous_hosts), is_quiet=True
        ) as opened,
    ):
        state = opened.state
        declared = state.fleet.declaration.hosts
        logins = {
            host.member_id: Login.parse(entry)
            for entry, host in declared.items()
            if state.is_reachable(host.member_id) and entry not in opened.connections.failures
        }
        staying = {key for key, login in logins.items() if login.label in labels}
        placed = placement.place_services(state.fleet.declaration, state)
        data_hosts = [placed[item.service] for item in state.fleet.data if item.has_data]
        is_lost = any(hosts.isdisjoint(logins) for hosts in data_hosts)
        if not is_lost and (not staying or any(map(staying.isdisjoint, data_hosts))):
            return _with_hosts(checkout, tuple(logins.values()))
    return None


def _with_hosts(checkout: ProjectDirectory, hosts: tuple[Login, ...]) -> ProjectDirectory:
    """Return a checkout with other hosts, which never saves its file."""
    labels = {login.label for login in hosts}
    kept = {
        process: tuple(login for login in logins if login.label in labels)
        for process, logins in checkout.project.placement.items()
    }
    project = replace(checkout.project, hosts=hosts, placement=kept)
    return replace(checkout, project=project, is_changed=False)


def bring_combined_backups(target: Target, fleet: FleetFile, state: RingState) -> None:
    """Give the services' hosts the backups of Stead 0.5.0, which no copy host follows."""
    place = fleet.backups.place
    if not (place and place == state.fleet.declaration.backups.place and is_on_hosts(place)):
        return
    keep_key(target.ring, state)
    hosts = [min(hosts) for hosts in place_services(target, fleet, state).values() if hosts]
    with ExitStack() as cleanup:
        BackupGathering(target.ring, state, fleet, hosts, cleanup).bring_combined(hosts)


def bring_backups(
    target: Target, fleet: FleetFile, state: RingState, cleanup: ExitStack
) -> FleetFile:
    """Give the new hosts the backups that would stay behind, and return a file that says so."""
    if fleet.backups.place != state.fleet.declaration.backups.place:
        return fleet
    keep_key(target.ring, state)
    before = placement.place_services(state.fleet.declaration, state)
    after = place_services(target, fleet, state)
    new_hosts = sorted(set[str]().union(*after.values()))
    gathering = BackupGathering(target.ring, state, fleet, new_hosts, cleanup)
    moved = []
    for name in state.fleet.declaration.backups.services:
        hosts = after.get(name, set())
        if hosts and hosts.isdisjoint({*before[name], *list_copy_hosts(state, name)}):
            gathering.bring_combined([min(hosts)])
            gathering.bring(name, min(hosts), Choice(at=LATEST))
            moved.append(name)
    return replace(FleetWithBackups.start_from(fleet), moved_backups=tuple(moved))
