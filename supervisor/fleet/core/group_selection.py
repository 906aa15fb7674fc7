"""Decide what applying a file does with each group, given the changes that have not succeeded.

`stead apply` shows this decision as its plan, and the host that publishes the file carries it out.

- A group changes if it differs from the file.
- An unfinished or failed change is left as it is, unless the file edits or removes one of its
  groups. The new change then takes over all of its groups and its removals. It also takes over an
  unfinished change if one of its groups has drifted since its step.
- The groups of a failed change are otherwise held: they keep their old state until the operator
  retries. So is a group that an operator has rolled back.

A *change* applies one edit of the file, with a *step*, a rollout, for each affected group. A
group's *standing* says whether it matches the ring's declaration, is changing to it, was rolled
back from it (UNDONE), or has drifted.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from enum import StrEnum

from msgspec import Struct

from supervisor.fleet.core.group_comparison import Standing


class Treatment(StrEnum):
    KEEP = "keep"  # The group already matches the file.
    CONTINUE = "continue"  # An earlier change is bringing it there.
    HOLD = "hold"
    CHANGE = "change"


class GroupEdit(Struct, frozen=True, kw_only=True):
    """How a group in the file relates to the ring."""

    standing: Standing | None  # None if the ring's declaration does not have the group.
    is_edited: bool  # Whether the file differs from the declaration.
    differs: bool  # Whether the file differs from what the group runs or is changing to.


class OpenChange(Struct, frozen=True, kw_only=True):
    """An earlier change that is unfinished, or has failed and still holds something back."""

    id: str
    groups: tuple[str, ...]
    begun_groups: tuple[str, ...] = ()  # Those that have left, or are leaving, their old state.
    removals: tuple[str, ...] = ()  # The names of what it has yet to remove.
    has_failed: bool = False
    is_expired: bool = False  # Whether a step can no longer begin as it was published.


class Selection(Struct, frozen=True):
    treatments: dict[str, Treatment]
    taken_over: frozenset[str]  # The IDs of the changes that the new one replaces.


def select_groups(
    edits: Mapping[str, GroupEdit], changes: Sequence[OpenChange], *, retry: bool
) -> Selection:
    """Return the treatment of each group in `edits`, which has all groups of the file."""
    taken_over = frozenset(
        change.id for change in changes if _is_taken_over(change, edits, retry=retry)
    )
    change_by_group = {group: change for change in changes for group in change.groups}
    treatments = {}
    for group, edit in edits.items():
        change = change_by_group.get(group)
        if change is None:
            treatments[group] = _treat_alone(edit, retry=retry)
        elif change.id in taken_over:
            needs_step = edit.differs or group in change.begun_groups
            treatments[group] = Treatment.CHANGE if needs_step else Treatment.KEEP
        elif not change.has_failed:
            treatments[group] = Treatment.CONTINUE
        else:
            is_undone = edit.standing is Standing.UNDONE
            treatments[group] = Treatment.HOLD if is_undone else Treatment.KEEP
    return Selection(treatments, taken_over)


def _is_taken_over(change: OpenChange, edits: Mapping[str, GroupEdit], *, retry: bool) -> bool:
    if change.is_expired or (change.has_failed and retry):
        return True
    if any(group not in edits or edits[group].is_edited for group in change.groups):
        return True
    has_drifted = any(edits[group].standing is Standing.DRIFTED for group in change.groups)
    return has_drifted and not change.has_failed


def _treat_alone(edit: GroupEdit, *, retry: bool) -> Treatment:
    if not edit.differs:
        return Treatment.KEEP
    is_held = edit.standing is Standing.UNDONE and not edit.is_edited and not retry
    return Treatment.HOLD if is_held else Treatment.CHANGE
