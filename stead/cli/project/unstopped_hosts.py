"""Find the lost hosts that have come back after their expulsion.

Such a host cannot learn that it has left the project, and runs it with outdated data. The project's
declaration therefore keeps its *entry*, such as `root@web1`, until a command has stopped it over
SSH, or the user has said that it is permanently lost.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator

from msgspec import Struct
from msgspec.structs import replace

from stead.files.project_file import Project
from stead.hosts.login import Login
from stead.plan.leaving_hosts import list_used_by_others
from stead.plan.ring_state import RingState
from stead.targets.ssh.connections import Connections
from steadlib.errors import ConflictError, NotFoundError
from supervisor.model.project_checks import Check, CheckKind


class Sighting(Struct, frozen=True):
    """What has become of some hosts. Any other one has been erased, or has another purpose."""

    returned: dict[str, str]  # The member IDs, by entry.
    silent: list[str]


def look_for_hosts(
    connections: Connections, state: RingState, entries: Collection[str]
) -> Sighting:
    """Ask the hosts through separate connections, whose failures do not concern the command."""
    if not entries:
        return Sighting({}, [])
    returned: dict[str, str] = {}
    fleet = replace(connections.fleet, name=state.fleet.ring)
    with Connections(fleet, former_entries=entries) as separate:

        def inspect(entry: str) -> None:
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
    return Sighting(returned, sorted(silent))


def check_returned_hosts(
    project: Project, connections: Connections, state: RingState
) -> Iterator[Check]:
    entries = state.fleet.declaration.unstopped_hosts
    for entry in sorted(look_for_hosts(connections, state, entries).returned):
        login = str(Login.parse(entry))
        yield Check(
            kind=CheckKind.RETURNED_HOST,
            subject=login,
            host=login,
            saw=f"{login} was removed from the project, but is back online with outdated data",
            advice="remove it from DNS, because it cannot serve visitors, and stop it",
            command=project.format_command("up"),
        )
