"""Refuse a name, a port or a domain that belongs to another owner in the ring.

An *owner* is the fleet file, or a project's environment. A *claim* is what one of its services
takes. A project also yields to the services that were loaded by hand, which it cannot know about.
A *verdict* is a host's report on one group, with the ports that its package would use.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from hart.toml import loads
from stead.plan.placement import place_services
from stead.plan.port_conflicts import find_listener
from stead.plan.ring_state import RingState
from steadlib.errors import ConflictError
from supervisor.fleet.core.claims import Claim, find_conflicts, list_claimed_names, read_routes
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.planning_messages import GroupVerdict


def find_taken_claims(
    declaration: Declaration, state: RingState, verdicts: Mapping[str, GroupVerdict]
) -> Iterator[ConflictError]:
    """Yield an error for each conflict. Of a group without a verdict, only the name is known."""
    owner, hosts = declaration.owner, place_services(declaration, state)
    wanted = []
    for name in list_claimed_names(declaration):
        service = declaration.services.get(name)
        verdict = verdicts.get(str(service.parse().service_group)) if service else None
        if verdict is None:
            wanted.append(Claim(service=name, owner=owner))
            continue
        wanted.append(
            Claim(
                service=name,
                owner=owner,
                hosts=frozenset(hosts[name]),
                ports=frozenset(find_listener(verdict).ports),
                routes=read_routes(loads(verdict.config, thing="configuration")),
            )
        )
    present = [item for item in state.fleet.claims if item.owner is not None or owner != FLEET_FILE]
    host_names = {member_id: host.label for member_id, host in state.members.items()}
    for conflict in find_conflicts(wanted, present, owner):
        yield conflict.build_error(host_names)
