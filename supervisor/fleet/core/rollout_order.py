"""Arrange the groups that one edit of the fleet file affects in stages.

The groups of a *stage* change together, once all stages with a lower number are done.

- New groups come first and start together, unless they bind a group that is being updated.
- Any other group comes after the groups that it binds, also through groups that do not change.
- If every update returns a group to an earlier state, the edit is a revert. The updates then go in
  the reverse order, so that the fleet passes only through combinations that it has run before. That
  is impossible if a new group stands between two of them.
- Groups that stop come last.

For example, if `web` binds `db`, an update changes `db` and then `web`. Its revert changes `web`
first, so that the new `web` never runs against the old `db`.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import Enum, auto

from supervisor.model.groups.stages import assign_stages, find_dependencies


class Direction(Enum):
    ADD = auto()
    UPDATE = auto()
    REVERT = auto()
    STOP = auto()


def arrange_stages(
    directions: Mapping[str, Direction], binds: Mapping[str, frozenset[str]]
) -> dict[str, int]:
    """Return the stage of each group. `binds` has the groups that each group binds."""
    updates = {
        group
        for group, direction in directions.items()
        if direction in (Direction.UPDATE, Direction.REVERT)
    }
    additions = {group for group, direction in directions.items() if direction is Direction.ADD}
    is_revert = all(directions[group] is Direction.REVERT for group in updates)
    # The new groups that bind an updated one, and whether an updated one binds them in turn.
    dependent_additions = {
        group for group in additions if find_dependencies(binds, group) & updates
    }
    has_addition_between = any(
        find_dependencies(binds, group) & dependent_additions for group in updates
    )
    if is_revert and not has_addition_between:
        stages = assign_stages(_reverse(binds), sorted(updates))
        stages |= dict.fromkeys(dependent_additions, max(stages.values(), default=0) + 1)
    else:
        stages = assign_stages(binds, sorted(updates | dependent_additions))
    last_stage = max(stages.values(), default=0) + 1
    for group, direction in directions.items():
        if direction is Direction.STOP:
            stages[group] = last_stage
        elif group not in stages:
            stages[group] = 0
    return stages


def _reverse(binds: Mapping[str, frozenset[str]]) -> dict[str, frozenset[str]]:
    clients: dict[str, set[str]] = {}
    for client, servers in binds.items():
        for server in servers:
            clients.setdefault(server, set()).add(client)
    return {server: frozenset(groups) for server, groups in clients.items()}
