"""A short run of benchmarks/ring_flood.py, which floods real member processes with datagrams."""

from __future__ import annotations

import argparse

import pytest

from benchmarks import ring_flood


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["garbage", "forged", "member"])
def test_a_flood_leaves_honest_members_undisturbed(kind: str) -> None:
    """At 10,000 datagrams per second, no member is suspected, and most datagrams are dropped
    before decryption.
    """
    results = ring_flood.measure(
        argparse.Namespace(kind=kind, members=4, seconds=3.0, rate=10_000.0)
    )
    assert results["datagrams sent"] > 20_000
    assert results["false suspicions"] == 0
    assert results["live members afterwards (target's view, minimum of other views)"] == (4, 4)
    inspected_count = sum(results["refused"].values())
    assert 0 < inspected_count < results["datagrams sent"] / 10
