"""Decide how the services of one restore switch their data together, and return together.

Each service's host stages its *part* of the restore. One of these hosts is the *lead*. It has all
clients paused, and then begins a new generation of its own service's data. That one write decides
the restore: every other part begins its generation when it sees it, even after a restart.

- The lead then watches the application. If that fails, the lead begins a further generation with
  the data that it has replaced, and the other parts follow again.
- A restore that also returns to an earlier release is tied to a change of the fleet. The parts then
  begin when that change is published, and return if it fails. A service waits for its step, so that
  its present release never migrates the restored data. The lead begins its watch once the services
  and their clients have finished their steps. If the data returns then, the change fails too.
- Nothing returns to a state that did not work, or after another host has taken the data over.
- If the lead is lost while it watches, the restore stays.
- The operator can undo a restore that has stayed, with a further restore of the replaced data.
"""

from __future__ import annotations

from enum import Enum, auto
from typing import Final

from msgspec import Struct

from supervisor.fleet.core.change import Change, ChangeProgress
from supervisor.fleet.core.data_reports import Generation, PendingRestore
from supervisor.fleet.core.data_start_rules import Situation
from supervisor.model.lifecycle.events import TRIAL_S

# A lead that is cut off loses its lease within this time, and then no longer returns the data.
LOST_PART_S: Final = 30.0
START_S: Final = 300.0  # The time for the clients to serve, once their migrations are done.
WATCH_MAX_S: Final = 3000.0  # The standbys of a large database must copy it.


class ChangeStanding(Enum):
    NONE = auto()  # The restore has no change, or this host has yet to see it.
    OPEN = auto()
    UNDONE = auto()  # It has failed, and the data returns with the releases.
    ENDED = auto()


def may_return_with(change: Change) -> bool:
    """Return whether both the data and the releases from before a change are known to work."""
    do_releases_return = all(step.may_return or step.is_addition for step in change.steps)
    return change.restore is not None and change.restore.may_return and do_releases_return


def judge_change(progress: ChangeProgress | None, change: Change | None) -> ChangeStanding:
    """Return the standing of a restore's change. `progress` is that of its present round."""
    if progress is None or change is None or change.restore is None:
        return ChangeStanding.NONE
    if progress.has_failed or any(item.is_rolling_back for item in progress.steps):
        is_first_round = progress.change.id == change.id
        is_undone = is_first_round and may_return_with(change)
        return ChangeStanding.UNDONE if is_undone else ChangeStanding.ENDED
    # Other groups may wait for days, and the restored data takes writes meanwhile.
    steps = (item for item in progress.steps if item.step.group in change.restore.groups)
    is_open = progress.change.id == change.id and not all(item.is_passed for item in steps)
    return ChangeStanding.OPEN if is_open else ChangeStanding.ENDED


def is_primary(seen: Situation) -> bool:
    """Return whether this host's copy of the data has every write, unlike that of a standby."""
    return seen.is_leading or not seen.is_replicated


def can_be_undone(seen: Situation) -> bool:
    """Return whether a further restore could bring back what this host has now."""
    needs_data = bool(seen.kind) or seen.is_replicated
    return is_primary(seen) and not (needs_data and seen.is_empty)


class PartSituation(Struct, frozen=True, kw_only=True):
    """What the host of one part knows.

    Attributes:
        known, lead_known: The latest generation of this service, and of the lead's service.
        is_staged: Whether the staging area still has this restore's data.
        has_switched: Whether the data directory has the latest generation.
        is_taken_over: Whether another member of a replicated part continues with the restored data.
        elapsed_s: The time since this part has begun.
        is_lead_active: Whether the lead may still begin the restore, or return from it.
    """

    pending: PendingRestore
    known: Generation | None
    lead_known: Generation | None
    change: ChangeStanding = ChangeStanding.NONE
    is_staged: bool = True
    has_switched: bool = True
    is_taken_over: bool = False
    elapsed_s: float = 0.0
    is_lead: bool = False
    is_lead_reachable: bool = True
    is_lead_active: bool = True


class PartAction(Enum):
    WAIT = auto()
    BEGIN = auto()  # Make the staged data the latest generation.
    RETURN = auto()  # Make the replaced data the latest generation.
    FINISH = auto()  # Forget the restore.


def has_begun(known: Generation | None, restore_id: str) -> bool:
    return known is not None and known.restore_id == restore_id and not known.is_return


def has_returned(known: Generation | None, restore_id: str) -> bool:
    return known is not None and known.restore_id == restore_id and known.is_return


def decide_part(seen: PartSituation) -> PartAction:
    restore_id = seen.pending.id
    if has_returned(seen.known, restore_id):
        return PartAction.FINISH if seen.has_switched else PartAction.WAIT
    if has_begun(seen.known, restore_id):
        return _decide_after_beginning(seen)
    is_overtaken = not seen.is_staged or seen.known != seen.pending.base
    is_undone = has_returned(seen.lead_known, restore_id) or seen.change is ChangeStanding.UNDONE
    if is_overtaken or is_undone:
        return PartAction.FINISH
    if has_begun(seen.lead_known, restore_id) or seen.change is ChangeStanding.OPEN:
        return PartAction.BEGIN
    # The other parts are staged before the lead's, so they cannot tell that it has given up.
    is_abandoned = seen.is_lead and not seen.is_lead_active
    return PartAction.FINISH if is_abandoned else PartAction.WAIT


def _decide_after_beginning(seen: PartSituation) -> PartAction:
    is_undone = seen.change is ChangeStanding.UNDONE
    must_return = has_returned(seen.lead_known, seen.pending.id)
    # A reachable lead goes first, because it has the clients paused.
    must_return = must_return or (is_undone and (seen.is_lead or not seen.is_lead_reachable))
    if must_return:
        if not seen.has_switched:
            return PartAction.WAIT
        return PartAction.FINISH if seen.is_taken_over else PartAction.RETURN
    if seen.change is ChangeStanding.OPEN:
        return PartAction.WAIT if seen.elapsed_s < WATCH_MAX_S else PartAction.FINISH
    if seen.is_lead_reachable:
        return PartAction.WAIT if seen.is_lead_active else PartAction.FINISH
    # A lead that is only cut off may yet return. A much later failure of the change must not count.
    is_overdue = seen.change is ChangeStanding.ENDED and seen.elapsed_s >= WATCH_MAX_S
    return PartAction.FINISH if is_overdue else PartAction.WAIT


class WatchedGroup(Struct, frozen=True, kw_only=True):
    """A restored service or one of its clients, which has served until the restore."""

    name: str
    is_part: bool = False
    is_serving: bool = False  # Whether a member serves, and with the restored data.
    is_migrating: bool = False
    failure: str = ""  # Why it does not work with the restored data, as the rest of a sentence.


class Watch(Struct, frozen=True, kw_only=True):
    """The application, as the lead sees it. Each duration is that of the present state.

    Attributes:
        absent_s: For each part that lacks its host or has not begun, how long that has lasted.
        starting_s: How long only the start of a client has been missing.
        serving_s: How long the same processes of all groups have served.
    """

    groups: tuple[WatchedGroup, ...]
    absent_s: dict[str, float] = {}
    elapsed_s: float = 0.0
    starting_s: float = 0.0
    serving_s: float = 0.0

    @property
    def are_servers_ready(self) -> bool:
        is_waiting = any(
            group.is_migrating or (group.is_part and not group.is_serving) for group in self.groups
        )
        return not (is_waiting or self.absent_s)

    def list_unavailable(self) -> list[str]:
        return [group.name for group in self.groups if not group.is_serving]


class WatchResult(Struct, frozen=True):
    """Whether the restore stays, or else why it must return. Neither is set while it is open."""

    is_kept: bool = False
    failure: str = ""


def judge_watch(watch: Watch) -> WatchResult:
    for name, absent_s in sorted(watch.absent_s.items()):
        if absent_s >= LOST_PART_S:
            return WatchResult(failure=f"the host of {name} has not restored its data")
    for group in watch.groups:
        if group.failure:
            return WatchResult(failure=f"{group.name} {group.failure}")
    unavailable, is_overdue = watch.list_unavailable(), watch.elapsed_s >= WATCH_MAX_S
    if unavailable and (is_overdue or watch.starting_s >= START_S):
        return WatchResult(failure=f"{unavailable[0]} does not serve with the restored data")
    is_steady = not unavailable and watch.are_servers_ready and watch.serving_s >= TRIAL_S
    return WatchResult(is_kept=is_steady or is_overdue)


class Hold(Enum):
    """Why a service with a step in a restore's open change must not start."""

    NONE = auto()
    OWN_STEP = auto()  # Its present release would migrate the restored data.
    DATA = auto()  # A part has yet to begin.


def find_hold(change: Change, group: str, release: str, *, has_all_data: bool) -> Hold:
    step = next((step for step in change.steps if step.group == group), None)
    if step is None:
        return Hold.NONE
    if not has_all_data:
        return Hold.DATA
    changes_release = step.release not in (None, step.base_release)
    return Hold.OWN_STEP if changes_release and release == step.base_release else Hold.NONE
