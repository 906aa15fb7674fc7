"""The state of a group at a moment, from copies of its rollouts and configurations."""

from __future__ import annotations

import zlib
from base64 import b64encode
from random import Random

import pytest

from steadlib.limits import HISTORY_RETENTION_S, RING_CONFIG_KEPT, RING_CONFIG_MAX
from steadlib.wire import encode
from supervisor.api.restore.core.history import (
    HISTORY_ENTRIES,
    HISTORY_RELEASES,
    GroupHistory,
    Sighting,
    UnknownReason,
    UnknownState,
    parse_history,
)
from supervisor.cluster.rollout.core.document import Result
from supervisor.model.groups.config import ConfigDocument
from tests.support.rollouts.history_records import record, rollout, state

FIRST = GroupHistory(sightings=(Sighting(50, state(0).release),))


def test_a_moment_has_the_state_after_the_last_rollout_and_none_during_one() -> None:
    history = FIRST.with_entries([*rollout(1), *rollout(2, Result.ROLLED_BACK), rollout(3)[0]], [])
    assert [history.state_at(at) for at in (49, 50, 99, 100, 110, 205, 210, 301)] == [
        UnknownState(UnknownReason.NOT_SEEN, ends_at=50),
        state(0),
        state(0),
        UnknownState(UnknownReason.CHANGING, 100, 110),
        state(1),
        UnknownState(UnknownReason.CHANGING, 200, 210),
        state(1),
        UnknownState(UnknownReason.CHANGING, 300),
    ]


def test_a_rollout_that_was_replaced_lasts_until_the_end_of_the_next() -> None:
    history = FIRST.with_entries([rollout(1)[0], *rollout(2)], [])
    assert (
        history.state_at(150)
        == history.state_at(205)
        == UnknownState(UnknownReason.CHANGING, 100, 210)
    )


def test_no_state_is_guessed_where_revisions_are_missing() -> None:
    """As after a time in which only hosts of an earlier version ran."""
    history = FIRST.with_entries(rollout(1), []).with_entries(rollout(3), [])
    assert history.state_at(250) == UnknownState(UnknownReason.NOT_KEPT, 110, 300)
    assert history.with_entries(rollout(2), []).state_at(250) == state(2)
    assert GroupHistory().with_entries(rollout(3), []).state_at(250) == UnknownState(
        UnknownReason.NOT_KEPT, ends_at=300
    )


def test_no_state_is_guessed_where_configurations_are_missing() -> None:
    documents = [
        ConfigDocument(number, "", applied_at=100.0 * number)
        for number in range(RING_CONFIG_KEPT + 4, 4, -1)
    ]
    history = FIRST.with_entries([], documents)
    assert (history.state_at(450), history.state_at(550)) == (
        UnknownState(UnknownReason.NOT_KEPT, ends_at=500),
        state(0, 5),
    )


def test_a_configuration_counts_when_it_was_in_force() -> None:
    documents = [
        ConfigDocument(5, "", applied_at=310, reverted_version=4),
        ConfigDocument(4, "", applied_at=300),
        ConfigDocument(3, "", applied_at=150, uses_rollout=True),  # no rollout has brought it
        ConfigDocument(2, "", applied_at=90, uses_rollout=True),
        ConfigDocument(1, "", applied_at=60),
    ]
    history = FIRST.with_entries(rollout(1, config=2), documents)
    found = [history.state_at(at) for at in (55, 95, 200, 305, 310)]
    assert found == [
        state(0),
        state(0, 1),
        state(1, 2),
        UnknownState(UnknownReason.CHANGING, 300, 310),
        state(1, 5),
    ]
    assert history.get_config_text(3) is None


def test_the_oldest_moments_go_first_and_do_not_come_back() -> None:
    revisions = [each for number in range(1, HISTORY_ENTRIES + 4) for each in rollout(number)]
    history = FIRST.with_entries(revisions, []).trim_to_limits(20_000)
    assert len(history.rollouts) == HISTORY_ENTRIES
    assert (history.state_at(150), history.state_at(550)) == (
        UnknownState(UnknownReason.NOT_KEPT, ends_at=500),
        state(5),
    )
    assert history.with_entries(revisions, []) == history == parse_history(record(history.body()))
    assert history.list_retained_releases(20_000) == [
        state(HISTORY_ENTRIES + 3 - back).release for back in range(HISTORY_RELEASES)
    ]


def test_the_period_begins_with_the_state_of_that_time() -> None:
    history = FIRST.with_entries([*rollout(1), *rollout(2), *rollout(3)], []).trim_to_limits(
        HISTORY_RETENTION_S + 250
    )
    assert (history.state_at(249), history.state_at(250)) == (
        UnknownState(UnknownReason.NOT_KEPT, ends_at=250),
        state(2),
    )
    assert history.list_retained_releases(HISTORY_RETENTION_S + 250) == [
        state(3).release,
        state(2).release,
    ]


def test_large_configurations_shorten_the_history() -> None:
    documents = [
        ConfigDocument(number, Random(number).randbytes(15_000).hex(), applied_at=100.0 * number)
        for number in (3, 2, 1)
    ]
    history = FIRST.with_entries([], documents).trim_to_limits(1000)
    assert len(history.body()) <= RING_CONFIG_MAX
    assert (history.state_at(150), history.state_at(250)) == (
        UnknownState(UnknownReason.NOT_KEPT, ends_at=200),
        state(0, 2),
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
        parse_history(record(packed))
        is parse_history(record(encode({"lines": "", "packed": packed})))
        is None
    )


def test_two_large_configurations_of_rollouts_do_not_exceed_the_record() -> None:
    documents = [
        ConfigDocument(
            number, b64encode(Random(number).randbytes(45_000)).decode(), uses_rollout=True
        )
        for number in (2, 1)
    ]
    history = FIRST.with_entries(
        [*rollout(1, config=1), *rollout(2, config=2)], documents
    ).trim_to_limits(1000)
    assert len(history.body()) <= RING_CONFIG_MAX
    assert history.state_at(210) == state(2, 2)


def test_the_size_does_not_tell_how_near_a_guess_is_to_a_password() -> None:
    """The role operate can add a value, and read the size of the record."""

    def size(guess: str) -> int:
        text = f'password = "k3Jx9QmZ7wPa2LbV"\nother = "{guess}"\n'
        history = FIRST.with_entries(
            [],
            [
                ConfigDocument(2, text, applied_at=100.0),
                ConfigDocument(1, text[:30], applied_at=60.0),
            ],
        )
        assert parse_history(record(history.body())) == history
        return len(history.body())

    assert size("k3Jx9QmZ7wPa") == size("R5tYu8HnE4cD")
