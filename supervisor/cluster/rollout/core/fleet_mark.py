"""The record, in a group's rollout document, of the last step that a fleet file took in the group.

A step is one group's part in a change of the fleet (see fleet/core/change.py). Every later
rollout of the group inherits the mark, so the step's result outlasts the history of rollouts.

A mark also changes who follows the group's rollouts. The versions of such a group's configuration
include its spec, so every member follows them, whatever its update strategy.
"""

from __future__ import annotations

from enum import StrEnum
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from steadlib.errors import InputError
from steadlib.messages import from_plain

REVISION_LEAD_MAX: Final = 1000
# Stead 0.5.0 stores a cancellation only as this prefix of the reason, and drops `is_cancelled` from
# each document that it rewrites.
STORED_CANCELLATION: Final = "was cancelled: "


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
    # Whether the step was stopped because another one had failed. This is not a `StepState`,
    # because a host with Stead 0.5.0 takes a mark with an unknown state for a step to begin.
    is_cancelled: bool = False

    def is_newer_than(self, revision: int) -> bool:
        """Return whether the writer knew a later revision. An implausible number is ignored."""
        return revision < self.revision <= revision + REVISION_LEAD_MAX


def parse_mark(value: object, subject: str, command_reason: str) -> FleetMark | None:
    """Return a stored mark, or None if there is no valid one.

    `command_reason` is that of the rollout which has the mark.
    """
    if value is None:
        return None
    try:
        mark = from_plain(value, FleetMark, thing=subject)
    except InputError:
        return None
    reason = command_reason if mark.state is StepState.RUNNING else mark.reason
    return replace(mark, is_cancelled=True) if reason.startswith(STORED_CANCELLATION) else mark
