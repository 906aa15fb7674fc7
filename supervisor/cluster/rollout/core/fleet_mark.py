"""The record, in a group's rollout document, of the last step that a fleet file took in the group.

A step is one group's part in a change of the fleet (see features/fleet/core/change.py). Every later
rollout of the group inherits the mark, so the step's result outlasts the history of rollouts.

A mark also changes who follows the group's rollouts. The versions of such a group's configuration
include its spec, so every member follows them, whatever its update strategy.
"""

from __future__ import annotations

from enum import StrEnum
from typing import Final

from msgspec import Struct

from steadlib.errors import InputError
from steadlib.messages import from_plain

REVISION_LEAD_MAX: Final = 1000


class StepState(StrEnum):
    WAITING = "waiting"  # The step has not begun, so no mark has this state.
    STARTING = "starting"  # The group did not run before, and its hosts are starting it.
    RUNNING = "running"  # The rollout that has this mark carries out the step.
    DONE = "done"
    FAILED = "failed"
    RETURNING = "returning"  # The rollout that has this mark undoes the step.
    RETURNED = "returned"
    STAYS = "stays"  # The step should have been undone, but the old state no longer works.


# The states in which a rollout decides a step, and what follows if it succeeds or fails.
RESULTS: Final = {
    StepState.RUNNING: (StepState.DONE, StepState.FAILED),
    StepState.RETURNING: (StepState.RETURNED, StepState.STAYS),
}


class FleetMark(Struct, frozen=True, kw_only=True, omit_defaults=True):
    step_id: str
    revision: int  # The newest revision of the fleet that the writer knew.
    state: StepState
    reason: str = ""  # Why the step has failed or stays.

    def is_newer_than(self, revision: int) -> bool:
        """Return whether the writer knew a later revision. An implausible number is ignored."""
        return revision < self.revision <= revision + REVISION_LEAD_MAX


def parse_mark(value: object, subject: str) -> FleetMark | None:
    """Return a stored mark, or None if there is no valid one."""
    try:
        return None if value is None else from_plain(value, FleetMark, thing=subject)
    except InputError:
        return None
