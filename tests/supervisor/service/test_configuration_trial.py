"""Tests for choosing the configuration to roll back to when the newest one breaks a service.

The functions take the stored versions (newest first), the active version, and the last version with
which the service served. Version 0 is the empty configuration. `choose_rollback` also takes the
last version that passed its whole health-check period, and returns the target's ID and document.
"""

from __future__ import annotations

import pytest

from supervisor.model.groups.config import ConfigDocument, ConfigId
from supervisor.service.auto_rollback.configuration import (
    choose_rollback,
    find_rollback_document,
    is_good_version_failing,
)

FIRST, SECOND, THIRD = (
    ConfigDocument(1, "port = 1"),
    ConfigDocument(2, "port = 2"),
    ConfigDocument(3, "port = 3"),
)


def test_rollback_target_is_last_working_version() -> None:
    assert (
        find_rollback_document(
            [THIRD, SECOND, FIRST], active_version=ConfigId(3), served_version=ConfigId(1)
        )
        == FIRST
    )
    assert (
        find_rollback_document(
            [SECOND, FIRST], active_version=ConfigId(2), served_version=ConfigId(1)
        )
        == FIRST
    )


def test_rollback_target_can_be_empty_configuration() -> None:
    target = find_rollback_document([FIRST], active_version=ConfigId(1), served_version=ConfigId(0))
    assert target is not None
    assert (target.version, target.text) == (0, "")


@pytest.mark.parametrize(
    ("documents", "active", "proven", "explanation"),
    [
        ([], 0, 0, "there is no configuration"),
        (
            [SECOND, FIRST],
            2,
            2,
            "the active version has worked before, so it is not the cause",
        ),
        ([SECOND, FIRST], 1, 1, "the newest version is not the one that failed"),
        ([SECOND, FIRST], 2, None, "the service has never worked"),
        ([THIRD, SECOND], 3, 1, "the last good version is no longer stored"),
        ([ConfigDocument(2, "port = 2", uses_rollout=True), FIRST], 2, 1, "the rollout reverts it"),
        (
            [ConfigDocument(3, "port = 1", reverted_version=2), SECOND, FIRST],
            3,
            1,
            "the same content has worked before, so it is not the cause",
        ),
        (
            [SECOND, ConfigDocument(1, "", read_error="cannot be read")],
            2,
            1,
            "the last good version cannot be read",
        ),
    ],
)
def test_nothing_is_rolled_back_where_it_would_not_help(
    documents: list[ConfigDocument], active: int, proven: int | None, explanation: str
) -> None:
    proven_id = None if proven is None else ConfigId(proven)
    assert find_rollback_document(documents, ConfigId(active), proven_id) is None, explanation


def test_failure_of_previously_working_version_is_detected() -> None:
    """Such a version is not a useful rollback target.

    If the database is down, for example, an operator's next change is kept even though the service
    still fails to start.
    """
    reverted = ConfigDocument(4, FIRST.text, reverted_version=3)
    assert is_good_version_failing([FIRST], active_version=ConfigId(1), served_version=ConfigId(1))
    assert is_good_version_failing(
        [reverted, THIRD, SECOND, FIRST], active_version=ConfigId(4), served_version=ConfigId(1)
    ), "version 4 has the same content as version 1"
    assert is_good_version_failing([], active_version=ConfigId(0), served_version=ConfigId(0))
    assert not is_good_version_failing(
        [SECOND, FIRST], active_version=ConfigId(2), served_version=ConfigId(1)
    )
    assert not is_good_version_failing(
        [SECOND, FIRST], active_version=ConfigId(2), served_version=None
    )


def test_rollback_continues_past_version_that_worked_only_briefly() -> None:
    """SECOND breaks the service after a few seconds.

    THIRD is applied before that and has the same defect.
    """
    first_rollback = ConfigDocument(4, SECOND.text, reverted_version=3)
    assert choose_rollback(
        [THIRD, SECOND, FIRST],
        active_version=ConfigId(3),
        served_version=ConfigId(2),
        trial_passed_version=ConfigId(1),
    ) == (
        ConfigId(2),
        SECOND,
    )
    assert choose_rollback(
        [first_rollback, THIRD, SECOND, FIRST],
        active_version=ConfigId(4),
        served_version=ConfigId(2),
        trial_passed_version=ConfigId(1),
    ) == (ConfigId(1), FIRST)
    second_rollback = ConfigDocument(5, FIRST.text, reverted_version=4)
    assert choose_rollback(
        [second_rollback, first_rollback, THIRD, SECOND, FIRST],
        active_version=ConfigId(5),
        served_version=ConfigId(1),
        trial_passed_version=ConfigId(1),
    ) == (None, None), "the configuration is not the cause"
    assert choose_rollback(
        [SECOND, FIRST], active_version=ConfigId(2), served_version=None, trial_passed_version=None
    ) == (None, None)


def test_concurrent_documents_with_same_number_are_distinct_versions() -> None:
    concurrent = ConfigDocument(2, "crash = true")
    assert choose_rollback(
        [concurrent, SECOND],
        active_version=concurrent.id,
        served_version=SECOND.id,
        trial_passed_version=None,
    ) == (
        SECOND.id,
        SECOND,
    )
    assert (
        find_rollback_document(
            [THIRD, concurrent, SECOND], active_version=THIRD.id, served_version=SECOND.id
        )
        == SECOND
    )
    assert (
        find_rollback_document(
            [THIRD, concurrent], active_version=THIRD.id, served_version=SECOND.id
        )
        is None
    )
