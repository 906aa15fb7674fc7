"""Choose the release and configuration that a new group member starts with.

Admission, the check that runs when a service is loaded, validates the same state that the first
start uses, so the two cannot disagree. The state ANY specifies neither a release nor a
configuration.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from hart.version import ident_key
from supervisor.cluster.rollout.core.document import Rollout
from supervisor.cluster.rollout.core.fleet_mark import StepState
from supervisor.cluster.rollout.core.proposal import (
    RolloutCandidate,
    choose_base,
    explain_opt_out,
    explain_spec_mismatch,
    find_desired_state,
)
from supervisor.cluster.rollout.core.target import ANY_STATE, RolloutTarget
from supervisor.model.spec.spec import ServiceSpec, Strategy


def can_follow_group(spec: ServiceSpec) -> bool:
    """Return whether the spec lets the group decide what the service starts first."""
    return not spec.is_job and not explain_opt_out(spec, ANY_STATE, is_first_start=True)


def choose_first_state(
    spec: ServiceSpec,
    rollout: Rollout | None,
    others: Sequence[RolloutCandidate],
    *,
    has_predecessors: bool = False,
) -> RolloutTarget:
    """Return the group's desired state, or ANY if the service starts the newest release.

    `rollout` is the group's last rollout, and `others` are its other reachable members.
    `has_predecessors` says that further members run it until a fleet has moved it to this host.
    """
    is_rolling = spec.strategy is Strategy.ROLLING and can_follow_group(spec)
    if rollout is not None and rollout.mark is not None and not is_rolling:
        return _choose_fleet_state(
            spec, rollout, others, is_alone=not others and not has_predecessors
        )
    if not can_follow_group(spec):
        return _choose_pinned_state(spec, rollout)
    if rollout is not None:
        state = rollout.desired.with_defaults(_find_proven_release(rollout, others))
    else:
        state = choose_base(None, others)
        if spec.strategy is not Strategy.ROLLING or state.release is None:
            return ANY_STATE
    return ANY_STATE if explain_opt_out(spec, state, is_first_start=True) else state


def _choose_fleet_state(
    spec: ServiceSpec, rollout: Rollout, others: Sequence[RolloutCandidate], *, is_alone: bool
) -> RolloutTarget:
    """Return the first state of a member that is not `rolling`, but follows a fleet's rollouts."""
    state = find_desired_state(rollout, others)
    is_just_chosen = rollout.mark is not None and rollout.mark.state is StepState.STARTING
    may_be_outdated = spec.strategy is Strategy.AT_ONCE and is_alone and not is_just_chosen
    if may_be_outdated or explain_spec_mismatch(spec, state.release):
        return replace(state, release=None)
    return state


def _choose_pinned_state(spec: ServiceSpec, rollout: Rollout | None) -> RolloutTarget:
    """Return the group's configuration if only a pinned release keeps a service from following.

    The newest configuration that was applied without a rollout may be arbitrarily old.
    """
    unpinned = replace(spec, ident=spec.ident.family)
    if rollout is None or not spec.ident.is_full or spec.is_job:
        return ANY_STATE
    if explain_opt_out(unpinned, rollout.desired, is_first_start=True):
        return ANY_STATE
    return replace(rollout.desired, release=None) if rollout.desired.config else ANY_STATE


def _find_proven_release(rollout: Rollout, others: Sequence[RolloutCandidate]) -> RolloutTarget:
    """Return the newest release in use that is neither the rollout's target nor quarantined.

    The desired state names no release if the members ran different ones when the rollout began.
    """
    in_use = {member.running_state.release for member in others} - {rollout.target.release}
    proven = [
        release
        for release in in_use
        if release is not None and not rollout.find_quarantine_entry(release)
    ]
    return RolloutTarget(max(proven, key=ident_key)) if proven else ANY_STATE
