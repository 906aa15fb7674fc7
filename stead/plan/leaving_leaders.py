"""Refuse to give a group new secrets in the same edit that takes its leader away.

A member that loses its role takes no part in the rollout, and never gets a new secret. It also
stays until the change has succeeded. As the leader of a database, it would meanwhile refuse the new
password of every client and standby.
"""

from __future__ import annotations

from collections.abc import Mapping

from hart.config.secret_reference import references
from hart.toml import loads
from stead.plan.configuration import read_config
from stead.plan.placement import place_services
from stead.plan.ring_state import RingState
from steadlib.errors import ConflictError
from supervisor.fleet.core.declaration import Declaration


def refuse_leaving_leaders(new: Declaration, state: RingState, configs: Mapping[str, str]) -> None:
    """Raise ConflictError for such a group. `configs` has the file's configuration of each."""
    old_hosts, new_hosts = (place_services(item, state) for item in (state.fleet.declaration, new))
    for name, service in new.services.items():
        group = str(service.parse().service_group)
        facts = state.get_group(group)
        is_leaving = facts.leader in old_hosts.get(name, set()) - new_hosts[name]
        if not (is_leaving and state.is_reachable(facts.leader)):
            continue
        present = set(map(str, references(read_config(facts)).values()))
        wanted = set(map(str, references(loads(configs[group], thing=group)).values()))
        if wanted <= present:
            continue
        advice = "apply the change of hosts first, and the new secrets or clients afterwards"
        if successors := state.name_members(new_hosts[name].intersection(facts.serving)):
            advice = f"stead lease promote {group} {successors[0]}; then apply the file again"
        (leader,) = state.name_members([facts.leader])
        raise ConflictError(
            group, f"cannot get a new password while its leader {leader} is leaving", next=advice
        )
