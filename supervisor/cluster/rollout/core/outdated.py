"""Detect a stored rollout that is older than the state of this host's service.

The service's state and the rollout document are separate files. Stead 0.1 stored only the two
oldest revisions of the document when a host joined, and a power cut can lose the newest ones.
Following such a document would take the service back, and so would any proposal built on it.

The host therefore acts as if the group had no rollout, until a revision arrives that accounts for
the service's state. The service record names no revision, and a host that joined after the last
rollout has no report, so the main evidence is the state itself.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from hart.version import ident_key
from supervisor.cluster.rollout.core.document import Rollout
from supervisor.cluster.rollout.core.steps import LocalState
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.gossip.messages import MemberId


@dataclass(frozen=True, slots=True, kw_only=True)
class StoredState:
    """What a member's disk held for one group when its supervisor started."""

    member: MemberId
    service_state: RolloutTarget  # The release and configuration for the service's next start.
    local_state: LocalState
    rollout_id: str


def is_outdated(rollout: Rollout, stored: StoredState, revisions: Iterable[Rollout]) -> bool:
    """Return whether the service reached its stored state after this revision was written.

    `revisions` are all revisions of the group's rollouts that this host has.
    """
    state, local_state = stored.service_state, stored.local_state
    report = local_state.report
    is_asked_to_take_part = (
        rollout.id != stored.rollout_id
        and rollout.open
        and rollout.position_of(stored.member) is not None
    )
    if rollout.desired.matches(state) or report.rollout_id == rollout.id or is_asked_to_take_part:
        return False
    if report.revision_id.revision > rollout.revision_id.revision:
        return True
    # In each of these cases, the group has left the state on purpose.
    is_from_earlier_rollout = bool(report.rollout_id) and state.matches(local_state.target)
    was_desired = any(state.matches(revision.desired) for revision in revisions)
    if is_from_earlier_rollout or was_desired or rollout.find_quarantine_entry(state.release):
        return False
    return _is_ahead(state, rollout.desired)


def _is_ahead(state: RolloutTarget, other: RolloutTarget) -> bool:
    """Return whether the release or the configuration is newer than in the other state."""
    has_newer_release = (
        state.release is not None
        and other.release is not None
        and ident_key(state.release) > ident_key(other.release)
    )
    has_newer_config = other.config is not None and (state.config or 0) > other.config
    return has_newer_release or has_newer_config
