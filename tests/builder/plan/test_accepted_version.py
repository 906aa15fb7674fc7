"""Tests for a plan's runtime version requirements, such as `20`, `18+` and `3.10-3.12`."""

from __future__ import annotations

import pytest

from builder.plan.accepted_version import describe_requirement, satisfies


@pytest.mark.parametrize(
    ("requirement", "accepted", "rejected"),
    [
        ("20", ("20.0.0", "20.11.1"), ("2.0", "21.0.0", "200.1")),
        ("20.11.1", ("20.11.1",), ("20.11.10", "20.11")),
        ("18+", ("18.0.0", "22.1.0"), ("17.9.9",)),
        ("3.10-3.12", ("3.10.0", "3.11.7", "3.12.99"), ("3.9.1", "3.13.0")),
        ("20.9-20,22+", ("20.9.0", "20.20.2", "22.0.0"), ("20.8.1", "21.7.0")),
        (None, ("1.0",), ()),
    ],
)
def test_version_satisfies_requirement_if_any_alternative_matches(
    requirement: str | None, accepted: tuple[str, ...], rejected: tuple[str, ...]
) -> None:
    """Version components are compared as numbers, not as strings."""
    assert [
        version for version in (*accepted, *rejected) if satisfies(version, requirement)
    ] == list(accepted)


@pytest.mark.parametrize(
    ("requirement", "description"),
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
def test_requirement_is_described_in_words(requirement: str | None, description: str) -> None:
    """Commas separate alternatives in order of preference. `3.14-3` means 3.14 to the last 3.x."""
    assert describe_requirement(requirement) == description
