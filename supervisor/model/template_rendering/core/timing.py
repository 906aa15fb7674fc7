"""Decide when a running service applies a change to its rendered files."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from enum import Enum, auto
from typing import Any

from msgspec import Struct

from supervisor.model.groups.census import Census
from supervisor.model.template_rendering.core.restart_or_reload import FileAction


class Timing(Enum):
    NOW = auto()
    WHEN_READY = auto()
    WHEN_BOUND = auto()  # Once every strict bind has a member again, and the group its leader.
    IN_TURN = auto()  # See groups/turns.py.


class Change(Struct, frozen=True, kw_only=True):
    """A change to a service's rendered files, and the situation of that service."""

    action: FileAction
    changes_leader: bool = False
    changes_bound_leader: bool = False
    has_lost_servers: bool = False  # Whether the old files name only stopped members of a bind.
    changes_config: bool = False  # False if only other members have changed.
    is_applied_at_once: bool = False  # Whether the operator applied it without a rollout.
    is_rolling: bool = False
    is_starting_up: bool = False
    has_workers: bool = False
    lacks_strict_bind: bool = False
    lacks_leader: bool = False

    @property
    def stops_a_process(self) -> bool:
        is_reload = self.action is FileAction.RECONFIGURE
        return self.action is FileAction.RESTART or (is_reload and self.has_workers)


def has_new_leader(before: Mapping[str, Any], after: Mapping[str, Any]) -> bool:
    """Return whether the template data `svc` names another leader than before.

    A member can learn of a lease before it receives the leader's address.
    """
    has_become_known = before["leader"] is None and after["leader"] is not None
    return has_become_known or before["leader_term"] != after["leader_term"]


def restore_leader(census: Census, group: str, svc: Mapping[str, Any]) -> Census:
    """Return the census with the lease that the template data `svc` describes."""
    leaders = {name: lease for name, lease in census.leaders.items() if name != group}
    if svc["leader_term"]:
        leaders[group] = svc["leader"]["member_id"] if svc["leader"] else "", svc["leader_term"]
    return replace(census, leaders=leaders)


def restore_bound_leader(census: Census, group: str, former_id: str) -> Census:
    """Return the census with a group's former leader, or with no leader for an empty ID.

    If the former leader has left the census, any member but the current leader stands in for it.
    """
    leaders = dict(census.leaders)
    current_id, token = leaders.pop(group, ("", 1))
    if former_id and census.index_of(group, former_id) is None:
        others = (member.sys.member_id for member in census.members(group))
        former_id = next((member_id for member_id in others if member_id != current_id), "")
    if former_id:
        leaders[group] = former_id, token
    return replace(census, leaders=leaders)


def choose_timing(change: Change) -> Timing:
    """Return when to apply a change."""
    # A former leader must stop at once, and a new one may need its followers to become ready.
    if change.changes_leader:
        return Timing.NOW
    is_restart = change.action is FileAction.RESTART
    is_reload = change.action is FileAction.RECONFIGURE
    if is_reload and change.is_starting_up:
        return Timing.WHEN_READY  # The process may have no signal handler yet.
    if (
        is_restart
        and (change.lacks_strict_bind or change.lacks_leader)
        and not change.changes_config
    ):
        return Timing.WHEN_BOUND  # The service could not start again.
    # No turn protects a client of a former leader or of stopped servers.
    if change.changes_bound_leader or change.has_lost_servers:
        return Timing.NOW
    if change.stops_a_process and change.is_rolling and not change.is_applied_at_once:
        return Timing.IN_TURN
    return Timing.NOW
