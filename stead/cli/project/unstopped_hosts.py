"""Find the lost hosts that have come back after their expulsion.

Such a host cannot learn that it has left the project, and runs it with outdated data. The project's
declaration therefore keeps its *entry*, such as `root@web1`, until a command has stopped it over
SSH, or the user has said that it is permanently lost.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator

from msgspec import Struct
from msgspec.structs import replace

from hart.installed.c_library import parse_version
from stead.cli.project.host_reset import list_own_services, reset_host
from stead.files.project_file import Project
from stead.hosts.login import Login
from stead.plan.leaving_hosts import list_used_by_others
from stead.plan.ring_state import RingState
from stead.targets.ssh import teardown
from stead.targets.ssh.connections import Connections
from stead.targets.ssh.setup_rules import FIRST_CONVERTING_VERSION
from steadlib.errors import ConflictError, NotFoundError
from supervisor.fleet.core.owners import name_application
from supervisor.model.messages.service import UnloadService
from supervisor.model.project_checks import Check, CheckKind


class Sighting(Struct, frozen=True):
    """What has become of some hosts. Any other one has been erased, or has another purpose."""

    returned: dict[str, str]  # The member IDs, by entry.
    silent: list[str]
    unconverted: list[str]  # They have returned with the project as Stead 0.5.0 deployed it.


def look_for_hosts(
    connections: Connections, state: RingState, entries: Collection[str]
) -> Sighting:
    """Ask the hosts through separate connections, whose failures do not concern the command."""
    if not entries:
        return Sighting({}, [], [])
    returned: dict[str, str] = {}
    unconverted: list[str] = []
    fleet = replace(connections.fleet, name=state.fleet.ring)
    with Connections(fleet, former_entries=entries) as separate:

        def inspect(entry: str) -> None:
            if has_unconverted_project(separate, entry):
                unconverted.append(entry)
                return
            member_id, own_state = separate.open_member(entry).member_id, separate.read_state(entry)
            is_listed = member_id in own_state.fleet.declaration.list_member_ids()
            is_used = state.is_reachable(member_id) or member_id in list_used_by_others(
                own_state, [member_id]
            )
            if is_listed and not is_used:
                returned[entry] = member_id

        separate.try_each(inspect, entries, is_quiet=True)
    failures = separate.failures.items()
    silent = [
        key for key, error in failures if not isinstance(error, NotFoundError | ConflictError)
    ]
    return Sighting(returned, sorted(silent), sorted(unconverted))


def has_unconverted_project(connections: Connections, entry: str) -> bool:
    system = connections.survey(entry).system
    if name_application(connections.fleet.owner) not in system.services:
        return False
    is_old = parse_version(system.stead_version) < FIRST_CONVERTING_VERSION
    return is_old or not connections.read_fleet(entry).revision


def describe_return(project: Project, entry: str) -> str:
    label = Login.parse(entry).label
    return f"{label} is back online with outdated data: stop {project.service} on that host"


def stop_unconverted(project: Project, connections: Connections, entries: Collection[str]) -> None:
    """Stop the project on hosts that follow no declaration. Any other services keep running."""
    own = list_own_services(project)
    with Connections(connections.fleet, former_entries=entries) as separate:
        for entry in entries:
            loaded = separate.survey(entry).system.services
            host = separate.open_agent(entry)
            if own.issuperset(loaded):
                reset_host(project, separate, entry)
            else:
                names = sorted(own.intersection(loaded).difference(teardown.BUNDLED_SERVICES))
                # The application goes last, because it tells a repeated command what is left to do.
                for name in reversed(names):
                    host.send(UnloadService(name=name))
                host.ssh.run(teardown.DELETE_SECRETS_SCRIPT, *names)
            host.say(f"stopped {project.service}; data is kept in /hab/svc")


def check_returned_hosts(
    project: Project, connections: Connections, state: RingState
) -> Iterator[Check]:
    sighting = look_for_hosts(connections, state, state.fleet.declaration.unstopped_hosts)
    for entry in sorted([*sighting.returned, *sighting.unconverted]):
        login = str(Login.parse(entry))
        yield Check(
            kind=CheckKind.RETURNED_HOST,
            subject=login,
            host=login,
            saw=f"{login} was removed from the project, but is back online with outdated data",
            advice="remove it from DNS, because it cannot serve visitors, and stop it",
            command=project.format_command("up"),
        )
