"""Which configuration a service goes back to when the newest one breaks it."""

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


def test_it_is_the_last_with_which_the_service_has_worked() -> None:
    assert find_rollback_document([THIRD, SECOND, FIRST], ConfigId(3), ConfigId(1)) == FIRST
    assert find_rollback_document([SECOND, FIRST], ConfigId(2), ConfigId(1)) == FIRST


def test_without_any_configuration_it_worked_too() -> None:
    good = find_rollback_document([FIRST], ConfigId(1), ConfigId(0))
    assert good is not None
    assert (good.version, good.text) == (0, "")


@pytest.mark.parametrize(
    ("documents", "active", "proven", "why"),
    [
        ([], 0, 0, "there is no configuration"),
        (
            [SECOND, FIRST],
            2,
            2,
            "it has worked with the one that is active: the cause is another one",
        ),
        ([SECOND, FIRST], 1, 1, "the newest one is not what failed"),
        ([SECOND, FIRST], 2, None, "it has never worked"),
        ([THIRD, SECOND], 3, 1, "the last good one is not kept any more"),
        ([ConfigDocument(2, "port = 2", uses_rollout=True), FIRST], 2, 1, "a rollout undoes it"),
        (
            [ConfigDocument(3, "port = 1", reverted_version=2), SECOND, FIRST],
            3,
            1,
            "the same text fails now: the cause is another one",
        ),
        (
            [SECOND, ConfigDocument(1, "", read_error="cannot be read")],
            2,
            1,
            "the last good one cannot be read",
        ),
    ],
)
def test_nothing_is_rolled_back_where_it_would_not_help(
    documents: list[ConfigDocument], active: int, proven: int | None, why: str
) -> None:
    served = None if proven is None else ConfigId(proven)
    assert find_rollback_document(documents, ConfigId(active), served) is None, why


def test_a_version_that_fails_after_it_has_worked_is_nothing_to_return_to() -> None:
    """The database is down, say: what an operator applies then stays, although the service still
    does not start.
    """
    back = ConfigDocument(4, FIRST.text, reverted_version=3)
    assert is_good_version_failing([FIRST], ConfigId(1), ConfigId(1))
    assert is_good_version_failing([back, THIRD, SECOND, FIRST], ConfigId(4), ConfigId(1)), (
        "the same text again"
    )
    assert is_good_version_failing([], ConfigId(0), ConfigId(0))
    assert not is_good_version_failing([SECOND, FIRST], ConfigId(2), ConfigId(1))
    assert not is_good_version_failing([SECOND, FIRST], ConfigId(2), None)


def test_a_version_that_served_for_a_moment_is_not_the_last_way_back() -> None:
    """SECOND breaks the service after some seconds. THIRD is applied before that, and keeps what is
    wrong.
    """
    returned = ConfigDocument(4, SECOND.text, reverted_version=3)
    assert choose_rollback([THIRD, SECOND, FIRST], ConfigId(3), ConfigId(2), ConfigId(1)) == (
        ConfigId(2),
        SECOND,
    )
    assert choose_rollback(
        [returned, THIRD, SECOND, FIRST], ConfigId(4), ConfigId(2), ConfigId(1)
    ) == (ConfigId(1), FIRST)
    again = ConfigDocument(5, FIRST.text, reverted_version=4)
    assert choose_rollback(
        [again, returned, THIRD, SECOND, FIRST], ConfigId(5), ConfigId(1), ConfigId(1)
    ) == (None, None), "the cause is another one"
    assert choose_rollback([SECOND, FIRST], ConfigId(2), None, None) == (None, None)


def test_a_concurrent_text_with_the_same_number_is_another_version() -> None:
    twin = ConfigDocument(2, "crash = true")
    assert choose_rollback([twin, SECOND], twin.id, SECOND.id, None) == (SECOND.id, SECOND)
    assert find_rollback_document([THIRD, twin, SECOND], THIRD.id, SECOND.id) == SECOND
    assert find_rollback_document([THIRD, twin], THIRD.id, SECOND.id) is None
