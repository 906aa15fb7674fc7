"""Detect a stored rollout that is older than the state of this host's service.

The service's state and the rollout document are separate files. Stead 0.1 stored only the two
oldest revisions of the document when a host joined, and a power cut can lose the newest ones.
Following such a document would take the service back, and so would any proposal built on it.

The host therefore acts as if the group had no rollout. The service record names no revision, and a
host that joined after the last rollout has no report, so the main evidence is the state itself.
That evidence can mislead. The host trusts the document again as soon as a revision accounts for
the state, another member serves the desired state, or an operator starts a rollout.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec import Struct

from hart.version import ident_key
from supervisor.cluster.rollout.core.document import Rollout
from supervisor.cluster.rollout.core.steps import LocalState
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.gossip.messages import MemberId


class StoredState(Struct, frozen=True, kw_only=True):
    """What a member's disk held about one group's rollouts when its supervisor started."""

    member: MemberId
    local_state: LocalState
    rollout_id: str
    config: int | None = None  # The configuration version that a rollout had selected.


def is_outdated(
    rollout: Rollout,
    state: RolloutTarget,
    stored: StoredState,
    desired_states: Iterable[RolloutTarget],
) -> bool:
    """Return whether the service reached `state` after this revision was written.

    `desired_states` are those of all revisions of the group's rollouts that this host has.
    """
    report = stored.local_state.report
    is_in_roster = rollout.position_of(stored.member) is not None
    is_asked_to_take_part = rollout.id != stored.rollout_id and rollout.open and is_in_roster
    if rollout.desired.matches(state) or report.rollout_id == rollout.id or is_asked_to_take_part:
        return False
    has_later_report = report.revision_id.revision > rollout.revision_id.revision
    # A host outside the roster may have written its report in another ring.
    if has_later_report and is_in_roster:
        return True
    # In each of these cases, the group has left the state on purpose.
    has_earlier_report = bool(report.rollout_id) and not has_later_report
    is_from_earlier_rollout = has_earlier_report and state.matches(stored.local_state.target)
    was_desired = any(state.matches(desired) for desired in desired_states)
    if is_from_earlier_rollout or was_desired or rollout.find_quarantine_entry(state.release):
        return False
    return _has_newer_part(state, rollout.desired) and not _has_newer_part(rollout.desired, state)


def _has_newer_part(state: RolloutTarget, other: RolloutTarget) -> bool:
    """Return whether the release or the configuration is newer than in the other state."""
    has_newer_release = (
        state.release is not None
        and other.release is not None
        and ident_key(state.release) > ident_key(other.release)
    )
    has_newer_config = other.config is not None and (state.config or 0) > other.config
    return has_newer_release or has_newer_config
