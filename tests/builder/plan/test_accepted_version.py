"""Which versions of a runtime a plan accepts."""

from __future__ import annotations

import pytest

from builder.plan.accepted_version import describe_requirement, satisfies


@pytest.mark.parametrize(
    ("wanted", "right", "wrong"),
    [
        ("20", ("20.0.0", "20.11.1"), ("2.0", "21.0.0", "200.1")),
        ("20.11.1", ("20.11.1",), ("20.11.10", "20.11")),
        ("18+", ("18.0.0", "22.1.0"), ("17.9.9",)),
        ("3.10-3.12", ("3.10.0", "3.11.7", "3.12.99"), ("3.9.1", "3.13.0")),
        ("20.9-20,22+", ("20.9.0", "20.20.2", "22.0.0"), ("20.8.1", "21.7.0")),
        (None, ("1.0",), ()),
    ],
)
def test_a_version_fits_if_one_alternative_accepts_it(
    wanted: str | None, right: tuple[str, ...], wrong: tuple[str, ...]
) -> None:
    """Numbers are compared, not texts."""
    assert [version for version in (*right, *wrong) if satisfies(version, wanted)] == list(right)


@pytest.mark.parametrize(
    ("wanted", "words"),
    [
        ("20.11.1", "20.11.1"),
        ("17,17+", "17 or newer"),
        ("3.12,3.10+", "3.12, otherwise 3.10 or newer"),
        ("3.14,3.14-3", "3.14 or newer 3.x"),
        ("20.9.0-20,22+", "20.9.0 or newer 20.x, otherwise 22 or newer"),
        ("3.10-3.12", "3.10 to 3.12"),
        (None, ""),
    ],
)
def test_people_read_versions_in_words(wanted: str | None, words: str) -> None:
    """Messages have them, as of plan init."""
    assert describe_requirement(wanted) == words
