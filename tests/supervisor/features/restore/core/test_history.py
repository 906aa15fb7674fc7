"""Tests of `GroupHistory`, which reconstructs a service group's state at a past time.

`make_rollout_revisions(n)` returns the start and the end of a rollout to release n, at the times
100 * n and 100 * n + 10. `make_target(n, c)` is release n with configuration version c. An
`UnknownState` has a reason, a start time and an end time.
"""

from __future__ import annotations

import zlib
from base64 import b64encode
from random import Random

import pytest

from steadlib.limits import HISTORY_RETENTION_S, RING_CONFIG_KEPT, RING_CONFIG_MAX
from steadlib.wire import encode
from supervisor.cluster.rollout.core.document import Result
from supervisor.features.restore.core.history import (
    HISTORY_ENTRIES,
    HISTORY_RELEASES,
    GroupHistory,
    Sighting,
    UnknownReason,
    UnknownState,
    parse_history,
)
from supervisor.model.groups.config import ConfigDocument
from tests.support.rollouts.history_records import (
    make_history_record,
    make_rollout_revisions,
    make_target,
)

# The group was first seen at time 50, running release 0.
INITIAL_HISTORY = GroupHistory(sightings=(Sighting(50, make_target(0).release),))


def test_state_is_known_between_rollouts_and_unknown_during_one() -> None:
    history = INITIAL_HISTORY.with_entries(
        [
            *make_rollout_revisions(1),
            *make_rollout_revisions(2, Result.ROLLED_BACK),
            make_rollout_revisions(3)[0],
        ],
        [],
    )
    assert [history.state_at(at) for at in (49, 50, 99, 100, 110, 205, 210, 301)] == [
        UnknownState(UnknownReason.NOT_SEEN, ends_at=50),
        make_target(0),
        make_target(0),
        UnknownState(UnknownReason.CHANGING, 100, 110),
        make_target(1),
        UnknownState(UnknownReason.CHANGING, 200, 210),
        make_target(1),
        UnknownState(UnknownReason.CHANGING, 300),
    ]


def test_a_rollout_that_was_replaced_lasts_until_the_end_of_the_next() -> None:
    history = INITIAL_HISTORY.with_entries(
        [make_rollout_revisions(1)[0], *make_rollout_revisions(2)], []
    )
    assert (
        history.state_at(150)
        == history.state_at(205)
        == UnknownState(UnknownReason.CHANGING, 100, 210)
    )


def test_state_is_unknown_where_rollouts_are_missing() -> None:
    """Such gaps occur when all hosts ran an older version of Stead for a while."""
    history = INITIAL_HISTORY.with_entries(make_rollout_revisions(1), []).with_entries(
        make_rollout_revisions(3), []
    )
    assert history.state_at(250) == UnknownState(UnknownReason.NOT_KEPT, 110, 300)
    assert history.with_entries(make_rollout_revisions(2), []).state_at(250) == make_target(2)
    assert GroupHistory().with_entries(make_rollout_revisions(3), []).state_at(250) == UnknownState(
        UnknownReason.NOT_KEPT, ends_at=300
    )


def test_state_is_unknown_where_configurations_are_missing() -> None:
    """The oldest remaining configuration is version 5, which was applied at time 500."""
    documents = [
        ConfigDocument(number, "", applied_at=100.0 * number)
        for number in range(RING_CONFIG_KEPT + 4, 4, -1)
    ]
    history = INITIAL_HISTORY.with_entries([], documents)
    assert (history.state_at(450), history.state_at(550)) == (
        UnknownState(UnknownReason.NOT_KEPT, ends_at=500),
        make_target(0, 5),
    )


def test_configuration_counts_only_while_it_was_in_effect() -> None:
    documents = [
        # Version 5 reverts version 4, which therefore never counts as a settled state.
        ConfigDocument(5, "", applied_at=310, reverted_version=4),
        ConfigDocument(4, "", applied_at=300),
        ConfigDocument(3, "", applied_at=150, uses_rollout=True),  # Never rolled out.
        ConfigDocument(2, "", applied_at=90, uses_rollout=True),
        ConfigDocument(1, "", applied_at=60),
    ]
    history = INITIAL_HISTORY.with_entries(make_rollout_revisions(1, config=2), documents)
    states = [history.state_at(at) for at in (55, 95, 200, 305, 310)]
    assert states == [
        make_target(0),
        make_target(0, 1),
        make_target(1, 2),
        UnknownState(UnknownReason.CHANGING, 300, 310),
        make_target(1, 5),
    ]
    assert history.get_config_text(3) is None


def test_oldest_entries_are_trimmed_and_not_added_again() -> None:
    revisions = [
        revision
        for number in range(1, HISTORY_ENTRIES + 4)
        for revision in make_rollout_revisions(number)
    ]
    history = INITIAL_HISTORY.with_entries(revisions, []).trim_to_limits(now_s=20_000)
    assert len(history.rollouts) == HISTORY_ENTRIES
    assert (history.state_at(150), history.state_at(550)) == (
        UnknownState(UnknownReason.NOT_KEPT, ends_at=500),
        make_target(5),
    )
    assert (
        history.with_entries(revisions, [])
        == history
        == parse_history(make_history_record(history.body()))
    )
    assert history.list_retained_releases(20_000) == [
        make_target(HISTORY_ENTRIES + 3 - back).release for back in range(HISTORY_RELEASES)
    ]


def test_trimming_keeps_the_state_at_the_start_of_the_retention_period() -> None:
    history = INITIAL_HISTORY.with_entries(
        [*make_rollout_revisions(1), *make_rollout_revisions(2), *make_rollout_revisions(3)], []
    ).trim_to_limits(now_s=HISTORY_RETENTION_S + 250)
    assert (history.state_at(249), history.state_at(250)) == (
        UnknownState(UnknownReason.NOT_KEPT, ends_at=250),
        make_target(2),
    )
    assert history.list_retained_releases(HISTORY_RETENTION_S + 250) == [
        make_target(3).release,
        make_target(2).release,
    ]


def test_large_configurations_shorten_the_history() -> None:
    documents = [
        ConfigDocument(number, Random(number).randbytes(15_000).hex(), applied_at=100.0 * number)
        for number in (3, 2, 1)
    ]
    history = INITIAL_HISTORY.with_entries([], documents).trim_to_limits(now_s=1000)
    assert len(history.body()) <= RING_CONFIG_MAX
    assert (history.state_at(150), history.state_at(250)) == (
        UnknownState(UnknownReason.NOT_KEPT, ends_at=200),
        make_target(0, 2),
    )


@pytest.mark.parametrize(
    "packed",
    [
        b"x",
        zlib.compress(b"\xc1"),
        zlib.compress(encode({"newest": 1, "rollouts": [[1]], "configs": [], "sightings": []})),
        zlib.compress(
            encode(
                {
                    "newest": 1,
                    "rollouts": [],
                    "configs": [[1, 1.0, "0 7", False, 0]],
                    "sightings": [],
                }
            )
        ),
    ],
)
def test_an_invalid_record_is_unreadable(packed: bytes) -> None:
    assert (
        parse_history(make_history_record(packed))
        is parse_history(make_history_record(encode({"lines": "", "packed": packed})))
        is None
    )


def test_large_rollout_configurations_stay_within_the_record_size_limit() -> None:
    documents = [
        ConfigDocument(
            number, b64encode(Random(number).randbytes(45_000)).decode(), uses_rollout=True
        )
        for number in (2, 1)
    ]
    history = INITIAL_HISTORY.with_entries(
        [*make_rollout_revisions(1, config=1), *make_rollout_revisions(2, config=2)], documents
    ).trim_to_limits(now_s=1000)
    assert len(history.body()) <= RING_CONFIG_MAX
    assert history.state_at(210) == make_target(2, 2)


def test_compressed_size_does_not_leak_a_password() -> None:
    """An unprivileged operator can add a guess to the configuration and read the record's size."""

    def measure_size(guess: str) -> int:
        text = f'password = "k3Jx9QmZ7wPa2LbV"\nother = "{guess}"\n'
        history = INITIAL_HISTORY.with_entries(
            [],
            [
                ConfigDocument(2, text, applied_at=100.0),
                ConfigDocument(1, text[:30], applied_at=60.0),
            ],
        )
        assert parse_history(make_history_record(history.body())) == history
        return len(history.body())

    assert measure_size("k3Jx9QmZ7wPa") == measure_size("R5tYu8HnE4cD")
