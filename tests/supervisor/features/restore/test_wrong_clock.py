"""Tests of a service group's restore history when some timestamps come from a wrong clock.

With a correct clock, the rollout to release n starts at START + 100 * n and takes 10 s.
`make_target(n, c)` is release n with configuration version c.
"""

from __future__ import annotations

from dataclasses import replace

import pytest

from steadlib.limits import HISTORY_RETENTION_S
from supervisor.cluster.rollout.core.document import Rollout
from supervisor.features.restore.core.history import GroupHistory, Sighting, UnknownState
from supervisor.features.restore.wrong_clock import correct_times
from supervisor.model.groups.config import ConfigDocument
from tests.support.rollouts.history_records import make_rollout_revisions, make_target

DAY_S = 86_400.0
START = 1000 * DAY_S
NOW, AHEAD, BEHIND = START + 1000, START + 200 * DAY_S, 0.0
INITIAL_HISTORY = GroupHistory(sightings=(Sighting(START + 50, make_target(0).release),))


def make_shifted_rollout(number: int, offset_s: float = START, config: int = 0) -> list[Rollout]:
    """Return the revisions of rollout `number` with `offset_s` added to their timestamps."""
    return [
        replace(
            revision,
            proposed_at=revision.proposed_at + offset_s,
            ended_at=revision.ended_at and revision.ended_at + offset_s,
        )
        for revision in make_rollout_revisions(number, config=config)
    ]


def trim_and_correct(history: GroupHistory) -> GroupHistory:
    return correct_times(history.trim_to_limits(NOW), NOW)


def test_correct_timestamps_are_unchanged() -> None:
    history = INITIAL_HISTORY.with_entries(
        [*make_shifted_rollout(1), *make_shifted_rollout(2), make_shifted_rollout(3)[0]],
        [ConfigDocument(1, "a = 1\n", applied_at=START + 60)],
    )
    assert correct_times(history, NOW) == history


@pytest.mark.parametrize("wrong_s", [AHEAD, BEHIND])
def test_only_the_moments_around_a_wrongly_dated_rollout_are_unknown(wrong_s: float) -> None:
    history = trim_and_correct(
        INITIAL_HISTORY.with_entries(
            [
                *make_shifted_rollout(1),
                *make_shifted_rollout(2, wrong_s),
                *make_shifted_rollout(3),
                *make_shifted_rollout(4),
            ],
            [],
        )
    )
    assert [history.state_at(START + at) for at in (60, 350, 450)] == [
        make_target(0),
        make_target(3),
        make_target(4),
    ]
    assert isinstance(history.state_at(START + 250), UnknownState)
    assert history.list_retained_releases(NOW) == [
        make_target(number).release for number in (4, 3, 2, 1, 0)
    ]


def test_a_first_release_and_configuration_from_the_future_do_not_hide_later_rollouts() -> None:
    first = GroupHistory(sightings=(Sighting(AHEAD, make_target(0).release),))
    history = trim_and_correct(
        first.with_entries(
            [*make_shifted_rollout(1, config=1), *make_shifted_rollout(2, config=1)],
            [ConfigDocument(1, "a = 1\n", applied_at=AHEAD)],
        )
    )
    assert history.state_at(START + 250) == make_target(2, 1)


def test_configuration_with_a_future_timestamp_is_ordered_by_its_version() -> None:
    documents = [
        ConfigDocument(version, f"a = {version}\n", applied_at=at)
        for version, at in ((3, START + 300), (2, AHEAD), (1, START + 100))
    ]
    history = trim_and_correct(INITIAL_HISTORY.with_entries([], documents))
    assert isinstance(history.state_at(START + 250), UnknownState)
    assert history.state_at(START + 350) == make_target(0, 3)


def test_a_history_that_was_pruned_while_the_clock_was_ahead_grows_again() -> None:
    history = INITIAL_HISTORY.with_entries(
        [*make_shifted_rollout(1), *make_shifted_rollout(2, AHEAD)], []
    ).trim_to_limits(AHEAD + 300)
    assert history.starts_at == AHEAD + 300 - HISTORY_RETENTION_S
    for number in (3, 4, 5):
        history = (
            history.with_corrected_start(NOW)
            .with_entries(make_shifted_rollout(number), [])
            .trim_to_limits(NOW)
        )
    assert [trim_and_correct(history).state_at(START + at) for at in (350, 450, 550)] == [
        make_target(3),
        make_target(4),
        make_target(5),
    ]


def test_an_entry_from_the_future_expires_with_its_neighbours() -> None:
    history = INITIAL_HISTORY.with_entries(
        [*make_shifted_rollout(1, AHEAD), *make_shifted_rollout(2), *make_shifted_rollout(3)], []
    ).trim_to_limits(NOW + 2 * HISTORY_RETENTION_S)
    # The last rollout is kept, because it defines the current state.
    assert [past.id for past in history.rollouts] == ["r3"]
