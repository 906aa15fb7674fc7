"""Generated histories of a fleet. `make fleet-seeds` runs thousands of them."""

import pytest

from tests.sim.fleet_seeds import run_seed

pytestmark = pytest.mark.simulation


def test_a_fleet_keeps_its_promises_and_a_seed_repeats_its_history() -> None:
    first, second = run_seed(0), run_seed(0)
    assert first.error is None, first.describe()
    assert first.most_unavailable > 0
    assert second.trace_hash == first.trace_hash
