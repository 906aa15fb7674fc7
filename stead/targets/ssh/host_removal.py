"""Take SSH hosts away from one owner, for `stead host remove` of a fleet or a project.

The caller surveys the hosts, has the plan confirmed, and applies its file without them, which moves
the services away. `finish` then deals with the hosts themselves:

- A *shared* host, which something else uses, keeps running, without the owner's rendered files.
- Any other host is stopped, loses all secrets, and is expelled from the ring.

A host is named by its *entry*, such as `root@web1`, and in the ring by its member ID.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress

from msgspec import Struct

from stead.targets.cloud import RingKeyCopy
from stead.targets.ssh import expulsion, teardown
from stead.targets.ssh.connections import Connections
from stead.targets.ssh.setup_rules import HostSurvey
from steadlib.errors import SteadError, UsageError
from supervisor.fleet.messages import FleetState


class HostRemoval(Struct, frozen=True, kw_only=True):
    """What happens to the hosts that leave a file.

    Attributes:
        surveys: The reachable hosts that are stopped, by entry.
        shared: The entries of the reachable hosts that keep running.
        services: The owner's services.
        expelled_ids: The members that leave the ring, whether or not they are reachable.
    """

    surveys: dict[str, HostSurvey]
    shared: tuple[str, ...]
    services: tuple[str, ...]
    expelled_ids: tuple[str, ...]

    def finish(
        self, connections: Connections, store_ring_key: RingKeyCopy | None, *, purge: bool
    ) -> None:
        """Stop and expel the hosts. `connections` records the failure of a single one."""

        def delete_secrets(entry: str) -> None:
            teardown.delete_service_secrets(connections.open_member(entry), self.services)

        connections.acquire_both_mutexes([*self.surveys, *self.shared], "host remove")
        connections.try_each(delete_secrets, self.shared)
        teardown.stop_hosts(connections, list(self.surveys), purge=purge, leaves_ring=True)
        expulsion.expel_members(connections, self.expelled_ids, store_ring_key)


def survey_removal(
    connections: Connections, entries: Sequence[str], state: FleetState, shared_ids: Collection[str]
) -> HostRemoval:
    """Inspect the hosts without changing them. `shared_ids` are the members that must stay."""
    connections.try_each(
        connections.log_in, [key for key in entries if key not in connections.failures]
    )
    member_ids = {entry: identify_members(connections, [entry], state) for entry in entries}
    exclusive = [entry for entry in entries if set(member_ids[entry]).isdisjoint(shared_ids)]
    reachable = [entry for entry in entries if entry not in connections.failures]
    return HostRemoval(
        surveys=teardown.survey_hosts(connections, [key for key in exclusive if key in reachable]),
        shared=tuple(entry for entry in reachable if entry not in exclusive),
        services=tuple(state.declaration.services),
        expelled_ids=tuple(sorted(set().union(*member_ids.values()).difference(shared_ids))),
    )


def identify_members(
    connections: Connections, entries: Iterable[str], state: FleetState
) -> list[str]:
    """Return the IDs of the hosts that have the ring key. Refuse one that another line names."""
    member_ids = set()
    for entry in entries:
        if declared := state.declaration.hosts.get(entry):
            member_ids.add(declared.member_id)
        with suppress(SteadError):
            member_ids.add(connections.open_member(entry).member_id)
    for key, declared in state.declaration.hosts.items():
        if key in connections.fleet.hosts and declared.member_id in member_ids:
            raise UsageError(key, "is the same host, and stays in the file", next=f"name {key}")
    # A listed host counts even if the ring has forgotten it, because it has long been switched off.
    known_ids = state.declaration.list_member_ids().union(host.member_id for host in state.hosts)
    return sorted(member_ids & known_ids)
