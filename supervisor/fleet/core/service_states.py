"""The states of one service on one host, and what the host does in each of them.

A host only loads, adopts and unloads the services of the fleet's declaration. Once it manages a
service, the rollouts of the service's group change its release, configuration and spec.

`classify` derives the state from an observation, so a restart of the supervisor loses nothing.

A *change* is the set of rollouts for one edit of the file. It *retains* a removed service until all
of them have succeeded. A revision is *lost* if a concurrent one has won, or if the ring was
restored to an earlier one.

For example, the file drops `cache` and updates its client `web`. On its host, `cache` is RETAINED
until `web` has rolled out, then REMOVED while its clients leave, then UNLOADING and UNDECLARED.
"""

from __future__ import annotations

from enum import Enum, auto
from typing import Final

from msgspec import Struct

from supervisor.fleet.core.status_types import Convergence


class Observation(Struct, frozen=True, kw_only=True):
    # What the declaration says:
    is_assigned: bool = False  # The host has one of the service's roles.
    is_retained: bool = False  # The service must stay until an unfinished change has succeeded.
    is_due: bool = True  # The group's state is known, and no other group has to change first.
    is_removed: bool = False  # A revision whose author knew that it ran here has removed it.
    lacks_successor: bool = False  # It is moving to other hosts, and none of them runs it yet.
    must_give_way: bool = False  # Another service is about to start in its place.
    is_withdrawn: bool = False  # It has taken another one's place in a change that has failed.
    is_still_needed: bool = False  # It serves, and that other service has yet to return.
    # What the host has:
    is_loaded: bool = False
    is_unloading: bool = False
    was_managed: bool = False  # The host has loaded or adopted it for the declaration.
    is_untouched: bool = False  # No operator has changed its settings since then.
    has_expected_spec: bool = False  # Its spec belongs to its version of the configuration.
    is_outdated_before_start: bool = False  # No rollout can switch it, as it has no release yet.
    is_stray: bool = False  # A lost revision has put it in a group from which nothing moves it.
    is_behind: bool = False  # The group's last rollout has ended without it.
    is_starting: bool = False  # It has yet to serve for a health-check period.
    is_stopped_by_hand: bool = False
    is_started_by_hand: bool = False


class State(Enum):
    UNDECLARED = auto()
    UNLOADING = auto()
    NOT_DUE = auto()
    MISSING = auto()
    ADOPTABLE = auto()
    CHANGED_BY_HAND = auto()
    STOPPED_BY_HAND = auto()
    STARTED_BY_HAND = auto()
    OUTDATED_BEFORE_START = auto()
    STRAY = auto()
    BEHIND = auto()
    OUTDATED = auto()
    STARTING = auto()
    CURRENT = auto()
    RETAINED = auto()
    ORPHANED = auto()
    AWAITING_SUCCESSOR = auto()
    REMOVED = auto()
    GIVING_WAY = auto()
    REPLACED = auto()
    AWAITING_RETURN = auto()
    WITHDRAWN = auto()


class Action(Enum):
    NONE = auto()
    FORGET = auto()  # Stop reporting the service.
    LOAD = auto()  # Install and validate its package, and write its spec.
    ADOPT = auto()  # Manage it from now on.
    DISOWN = auto()  # Never unload it, unless a later revision assigns it again.
    REWRITE = auto()  # Give it its group's spec and configuration at once.
    WATCH_START = auto()
    WATCH_ROLLOUT = auto()
    UNLOAD = auto()  # Wait for its clients to leave, and remove its spec.
    GIVE_WAY = auto()  # Remove its spec, although its clients have nowhere to go yet.


class Rule(Struct, frozen=True):
    """An action, and the status to report unless the action has a more precise one."""

    action: Action
    convergence: Convergence
    reason: str = ""
    remedy: str = ""  # The `stead svc` command with which an operator ends this state.
    next_step: str = ""  # What the operator does if no such command helps.


PENDING: Final = Convergence.PENDING
MANUAL: Final = Convergence.MANUAL
RULES: Final = {
    State.UNDECLARED: Rule(Action.FORGET, Convergence.CONVERGED),
    State.UNLOADING: Rule(Action.NONE, PENDING, "unloading"),
    State.NOT_DUE: Rule(Action.NONE, PENDING, "waiting for its turn in the change"),
    State.MISSING: Rule(Action.LOAD, PENDING, "starting"),
    State.ADOPTABLE: Rule(Action.ADOPT, PENDING, "being adopted"),
    State.CHANGED_BY_HAND: Rule(
        Action.NONE, MANUAL, "was loaded or changed by hand, and differs", "unload"
    ),
    State.STOPPED_BY_HAND: Rule(
        Action.NONE, Convergence.STOPPED, "was stopped by an operator", "start"
    ),
    State.STARTED_BY_HAND: Rule(Action.NONE, MANUAL, "was started by hand", "stop"),
    State.OUTDATED_BEFORE_START: Rule(Action.REWRITE, PENDING, "catching up with its group"),
    State.STRAY: Rule(Action.UNLOAD, PENDING, "leaving a group that the file does not have"),
    State.BEHIND: Rule(Action.WATCH_ROLLOUT, PENDING, "catching up with its group"),
    State.OUTDATED: Rule(
        Action.NONE,
        Convergence.FAILED,
        "has an earlier spec than its group",
        next_step="apply the file again",
    ),
    State.STARTING: Rule(Action.WATCH_START, PENDING, "starting"),
    State.CURRENT: Rule(Action.NONE, Convergence.CONVERGED),
    State.RETAINED: Rule(Action.NONE, Convergence.CONVERGED),
    State.ORPHANED: Rule(
        Action.DISOWN, MANUAL, "is no longer declared for this host, but was kept", "unload"
    ),
    State.AWAITING_SUCCESSOR: Rule(
        Action.NONE, PENDING, "stays loaded until one of its declared hosts runs it"
    ),
    State.REMOVED: Rule(Action.UNLOAD, PENDING, "waiting for its clients to switch"),
    State.GIVING_WAY: Rule(Action.GIVE_WAY, PENDING, "giving way to another service"),
    State.REPLACED: Rule(Action.NONE, Convergence.CONVERGED),
    State.AWAITING_RETURN: Rule(
        Action.NONE, PENDING, "keeps serving until the service that it has replaced is back"
    ),
    State.WITHDRAWN: Rule(
        Action.NONE,
        Convergence.STOPPED,
        "was withdrawn, because its change has failed",
        next_step="correct the file and apply it",
    ),
}


def classify(seen: Observation) -> State:
    if seen.is_unloading:
        return State.UNLOADING
    if seen.is_withdrawn and not seen.is_loaded:
        return State.WITHDRAWN
    if seen.is_withdrawn and seen.is_untouched:
        may_stay = seen.is_still_needed and not seen.must_give_way
        return State.AWAITING_RETURN if may_stay else State.GIVING_WAY
    return _classify_assigned(seen) if seen.is_assigned else _classify_unassigned(seen)


def _classify_assigned(seen: Observation) -> State:
    if not seen.is_loaded:
        return State.MISSING if seen.is_due else State.NOT_DUE
    if not seen.was_managed or not seen.is_untouched:
        return State.ADOPTABLE if seen.has_expected_spec else State.CHANGED_BY_HAND
    if seen.is_outdated_before_start:
        return State.OUTDATED_BEFORE_START
    if seen.is_stray:
        return State.STRAY
    if seen.is_behind:
        return State.BEHIND
    if not seen.has_expected_spec:
        return State.OUTDATED
    if seen.is_stopped_by_hand:
        return State.STOPPED_BY_HAND
    if seen.is_started_by_hand:
        return State.STARTED_BY_HAND
    return State.STARTING if seen.is_starting else State.CURRENT


def _classify_unassigned(seen: Observation) -> State:
    if not seen.was_managed:
        return State.UNDECLARED
    if not seen.is_loaded:
        return State.REPLACED if seen.is_retained else State.UNDECLARED
    # A host unloads nothing that an operator has changed, or that the file's author did not know.
    if not seen.is_removed or not seen.is_untouched:
        return State.ORPHANED
    if seen.must_give_way and not seen.lacks_successor:
        return State.GIVING_WAY
    if seen.is_retained:
        return State.RETAINED
    return State.AWAITING_SUCCESSOR if seen.lacks_successor else State.REMOVED
