"""Decide when a service reaches a bound group through a relay, and where that relay points.

A relay gives the service one address that follows the group's leader (see hart/relay/).
"""

from __future__ import annotations

from collections.abc import Collection

from msgspec.structs import replace

from hart.metafiles import port_number
from hart.relay.route import Route
from supervisor.gossip.messages import MemberHealth
from supervisor.model.groups.census import Census, GroupMember


def needs_relay(
    *, leader: str, known_leader: str | None, has_electors: bool, is_starting: bool
) -> bool:
    """Return whether a service that connects directly should use a relay from now on.

    `leader` is the member ID of the group's leader, or "". `known_leader` is the same for the files
    of the running process, or None if that is unknown. The new address restarts the process, so it
    is left alone until the leader changes. An upgrade of Stead therefore restarts nothing.
    """
    if is_starting:
        return bool(leader) or has_electors
    return bool(leader) and known_leader not in (None, leader)


def choose_route(route: Route, census: Census, group: str, own_ips: Collection[str]) -> Route:
    """Return the route to a group's leader.

    Without a leader, the route keeps its server while that is a member, so that an election
    closes no connection. Otherwise, it points to the first serving member.
    """
    leader = census.leader(group)
    if leader is not None and (server := _get_address(leader, own_ips)):
        return replace(route, server=server, is_leader=True, member_id=leader.sys.member_id)
    known_servers = [
        _get_address(member, own_ips)
        for member in census.members(group)
        if member.host_health is not MemberHealth.DEPARTED
    ]
    serving = census.serving_members(group)
    if serving and (route.server is None or route.server not in known_servers):
        server = _get_address(serving[0], own_ips)
        return replace(route, server=server, is_leader=False, member_id="")
    return replace(route, is_leader=False)


def _get_address(member: GroupMember, own_ips: Collection[str]) -> tuple[str, int] | None:
    """Return a member's address, if it exports a port. A local one may listen only on loopback."""
    port = port_number(str(member.exports.get("port", "")))
    if not port:
        return None
    return ("127.0.0.1" if member.sys.ip in own_ips else member.sys.ip), port
