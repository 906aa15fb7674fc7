"""Marks for the parameters of a test."""

from collections.abc import Iterable

import pytest


def mark_long_after_first(seeds: Iterable[int]) -> list[object]:
    """Keep the first seed in the test's own suite, and move the others to a long suite."""
    first, *others = seeds
    return [first, *(pytest.param(seed, marks=pytest.mark.long) for seed in others)]
