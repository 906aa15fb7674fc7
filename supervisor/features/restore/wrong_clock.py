"""Make a group's history usable when some of its timestamps come from a wrong clock.

The history, which core/history.py defines, lists a service group's rollouts, configurations and
*sightings* (releases that were observed outside a rollout).
Entries are ordered by their revision or version numbers. A timestamp is implausible if it is in the
future or clearly precedes that of an earlier entry. Such an entry was created at some point between
its plausible neighbors. The time between those neighbors is a *gap*, in which the group's state is
unknown.

The corrected history is never stored, because the reader's own clock may be the one that is wrong.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Sequence

from msgspec.structs import replace

from steadlib.limits import CLOCK_SKEW_S
from supervisor.features.restore.core.history import GroupHistory, Period, Sighting


def correct_times(history: GroupHistory, now_s: float) -> GroupHistory:
    """Move each implausible entry to the end of its gap, and record the gaps in the history."""
    rollouts, configs = list(history.rollouts), list(history.configs)
    rollout_gaps = find_gaps(
        [(past.started_at, past.ended_at or past.started_at) for past in rollouts], now_s
    )
    for index, (_, gap_end) in rollout_gaps.items():
        rollout = rollouts[index]
        rollouts[index] = replace(
            rollout, started_at=gap_end, ended_at=gap_end if rollout.ended_at else 0.0
        )
    gaps = list(rollout_gaps.values())

    config_gaps = find_gaps([(past.at, past.at) for past in configs], now_s)
    for index, (gap_start, next_config_at) in config_gaps.items():
        config = configs[index]
        # The version existed before any rollout of it or of a later version.
        rollout_times = [
            past.started_at for past in rollouts if (past.desired.config or 0) >= config.version
        ]
        gap_end = min([next_config_at, *rollout_times])
        configs[index] = replace(config, at=gap_end)
        if config.uses_rollout:
            continue  # The version took effect with its rollout, so its own time causes no gap.
        gaps.append((gap_start, gap_end))

    sightings = list[Sighting]()
    sighting_gaps = find_gaps([(sighting.at, sighting.at) for sighting in history.sightings], now_s)
    for index, sighting in enumerate(history.sightings):
        if index not in sighting_gaps:
            sightings.append(sighting)
            continue
        if rollouts:
            # Drop the sighting. It cannot be ordered among the rollouts, which record the release
            # too.
            continue
        gap_start, gap_end = sighting_gaps[index]
        sightings.append(Sighting(gap_end, sighting.release))
        gaps.append((gap_start, gap_end))
    return dataclasses.replace(
        history,
        rollouts=tuple(rollouts),
        configs=tuple(configs),
        sightings=tuple(sightings),
        gaps=tuple(gaps),
    )


def find_gaps(entry_times: Sequence[Period], now_s: float) -> dict[int, Period]:
    """Map the index of each implausible entry to the gap between its plausible neighbors.

    `entry_times` contains the recorded start and end of each entry, in the order of the history.
    """
    gaps: dict[int, Period] = {}
    pending: list[int] = []  # The implausible entries since the last plausible one.
    previous_end = 0.0
    for index, (start, end) in enumerate(entry_times):
        is_in_order = previous_end - CLOCK_SKEW_S <= min(start, end)
        is_in_past = max(start, end) <= now_s + CLOCK_SKEW_S
        if is_in_order and is_in_past:
            gaps |= dict.fromkeys(pending, (previous_end, start))
            pending = []
            previous_end = end
        else:
            pending.append(index)
    return gaps | dict.fromkeys(pending, (previous_end, now_s))
