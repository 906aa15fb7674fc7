"""A short run of benchmarks/ring_fuzz.py, which feeds malformed messages to a gossip node.

A failure reports the seed and the input.
"""

from __future__ import annotations

import argparse
import gc

import pytest

from benchmarks import ring_fuzz


@pytest.fixture(autouse=True)
def _freeze_existing_objects() -> None:
    """Exclude objects from earlier tests from garbage collection.

    The fuzzer collects garbage before each memory check, which would otherwise dominate its run
    time.
    """
    gc.collect()
    gc.freeze()


@pytest.mark.parametrize("seed", [1, 2])
def test_fuzzed_input_is_refused_or_accepted_without_raising(seed: int) -> None:
    """Some inputs use the ring key and are accepted. Otherwise only decryption would be tested."""
    # The fuzzer sends `count` inputs and replaces the node after every `life` of them.
    results = ring_fuzz.measure(argparse.Namespace(count=3000, seed=seed, life=1000))
    outcomes, counters = results["outcomes"], results["node counters"]
    assert outcomes["datagrams without the key: refused"] > 1000
    assert outcomes["datagrams with the key: accepted"] > 100
    assert outcomes["frames: responded"] > 100
    assert {
        "refused tag",
        "refused shape",
        "refused replay",
        "refused key",
        "refused turn",
    } < counters.keys()


def test_same_seed_reproduces_a_run() -> None:
    first, second = (
        ring_fuzz.measure(argparse.Namespace(count=300, seed=3, life=100)) for _ in range(2)
    )
    assert first["outcomes"] == second["outcomes"]
    assert first["node counters"] == second["node counters"]
