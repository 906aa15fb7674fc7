"""Decide whether the request behind a displaced rollout has taken effect anyway."""

from __future__ import annotations

from supervisor.cluster.rollout.core.document import ROLLBACK_MODES, Mode, Result, Rollout


def is_reverting(rollout: Rollout) -> bool:
    """Return whether a rollout's target was given up."""
    return rollout.mode in ROLLBACK_MODES or rollout.result in (Result.ROLLED_BACK, Result.ABORTED)


def is_request_met(displaced: Rollout, current: Rollout, *, has_config: bool) -> bool:
    """Return whether the current rollout does what the displaced one was meant to do.

    The base of `displaced` must be the state before the first request that `current` has not seen.
    `has_config` says whether the configuration changes since then are in effect.
    """
    release = displaced.target.release
    changes_release = release not in (None, displaced.base.release)
    changes_config = displaced.target.config not in (None, displaced.base.config)
    has_release = current.target.release == release
    if is_reverting(displaced):
        is_target_kept = (changes_release and has_release) or (changes_config and has_config)
        return is_reverting(current) or not is_target_kept
    if displaced.open and displaced.mode is Mode.PAUSED:
        return current.mode is Mode.PAUSED or is_reverting(current)
    if displaced.id == current.id and current.open and not _has_same_commands(displaced, current):
        return False
    return (has_release or not changes_release) and (has_config or not changes_config)


def _has_same_commands(displaced: Rollout, current: Rollout) -> bool:
    skipped_ids = {outcome.id for outcome in current.skipped}
    return (
        displaced.mode is current.mode
        and displaced.urgent <= current.urgent
        and displaced.attempt <= current.attempt
        and all(outcome.id in skipped_ids for outcome in displaced.skipped)
    )
