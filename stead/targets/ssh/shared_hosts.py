"""Keep the commands that stop or erase whole hosts away from the services of other owners.

An *owner* is the fleet file, or a project's environment. A host is *shared* while another owner
than the command's lists it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator

from stead.plan.placement import list_pinned
from steadlib.errors import ConflictError
from supervisor.fleet.core.owners import describe_owner
from supervisor.fleet.messages import FleetState


def list_shared_hosts(state: FleetState) -> set[str]:
    return set[str]().union(*map(list_pinned, state.other_declarations))


def refuse_shared_hosts(state: FleetState, member_ids: Collection[str], *, is_purge: bool) -> None:
    """Raise ConflictError if stopping the hosts, or erasing them, would affect another owner."""
    for owner, member_id in _iter_uses(state, member_ids, includes_stopped=is_purge):
        name = next((host.label for host in state.hosts if host.member_id == member_id), member_id)
        advice = "first remove the host there, with stead host remove"
        if not is_purge:
            advice = (
                "first run stead down there; or, to stop only this file's services, give them "
                'desired_state = "down"'
            )
        cause = f"also has services of {describe_owner(owner)}; nothing was changed"
        raise ConflictError(name, cause, next=advice)


def _iter_uses(
    state: FleetState, member_ids: Collection[str], *, includes_stopped: bool
) -> Iterator[tuple[str, str]]:
    for declaration in state.other_declarations:
        for service in declaration.services.values():
            if includes_stopped or service.parse().should_run:
                used = list_pinned(declaration, service.roles).intersection(member_ids)
                yield from ((declaration.owner, member_id) for member_id in sorted(used))
