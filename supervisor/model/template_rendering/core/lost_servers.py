"""Tell whether the servers of a client have stopped. A server is a member of a bound group.

Only a server's own host can say that it has stopped. One that is unreachable, suspect or unhealthy
may still serve its clients, and one that is restarting will serve them again.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from supervisor.gossip.messages import MemberHealth
from supervisor.model.groups.census import Census, GroupMember, index_members, update_census
from supervisor.model.lifecycle.events import ServiceState

# What a host in another state has last published may be outdated.
CERTAIN_HEALTH: Final = frozenset({MemberHealth.ALIVE, MemberHealth.DEPARTED})
STOPPED_STATES: Final = frozenset({ServiceState.DOWN, ServiceState.WAITING})


def has_stopped(
    server: GroupMember, census: Census, *, host_health: MemberHealth | None, is_published: bool
) -> bool:
    """Return whether a former server has no process, and is not about to get one.

    `is_published` says whether its host still lists it. The census may hide such a member.
    """
    if host_health not in CERTAIN_HEALTH:
        return False
    for member in (*census.rebooting, *_list_loaded(census, str(server.group))):
        if (member.group, member.sys.member_id) == (server.group, server.sys.member_id):
            return member.state in STOPPED_STATES and not member.is_restarting
    return not is_published


def restore_servers(census: Census, servers: Sequence[GroupMember], *, are_alone: bool) -> Census:
    """Return the census in which only these members of one group serve.

    If `are_alone` is set, the group has no other members at all.
    """
    others = index_members(
        replace(member, serving=False, is_restarting=False)
        for member in _list_loaded(census, str(servers[0].group))
    )
    restored = index_members(
        replace(member, serving=True, host_health=MemberHealth.ALIVE) for member in servers
    )
    changes = {key: None if are_alone else member for key, member in others.items()} | restored
    return replace(update_census(census, changes), leaders=census.leaders)


def _list_loaded(census: Census, group: str) -> tuple[GroupMember, ...]:
    return (*census.members(group), *census.inactive.get(group, ()))
