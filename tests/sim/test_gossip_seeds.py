"""Test the gossip protocol under random faults, and test that the simulator is deterministic.

`run_seed` simulates a ring (a gossip cluster). It raises an error if an invariant is violated, or
if the members do not converge within 100 protocol periods after the faults end.
"""

import os
import subprocess
import sys
from dataclasses import fields

import pytest

from tests.support.marks import mark_long_after_first
from tests.support.paths import PROJECT
from tests.support.seeds import scale_seeds
from tests.support.sim.gossip.faults import Faults, draw_faults
from tests.support.sim.gossip.seeds import SeedError, main, override_faults, run_seed

pytestmark = pytest.mark.simulation

FAST_SEEDS = range(4)
SLOW_SEEDS = scale_seeds(range(1000, 1030))


@pytest.mark.parametrize("first_seed", range(FAST_SEEDS.start, FAST_SEEDS.stop, 4))
def test_rings_are_safe_under_random_faults(first_seed: int) -> None:
    for seed in range(first_seed, first_seed + 4):
        run_seed(seed)


@pytest.mark.slow
@pytest.mark.parametrize(
    "first_seed", mark_long_after_first(range(SLOW_SEEDS.start, SLOW_SEEDS.stop, 10))
)
def test_rings_are_safe_with_many_seeds(first_seed: int) -> None:
    """Use tests/support/sim/gossip/seeds.py to run tens of thousands of seeds."""
    for seed in range(first_seed, first_seed + 10):
        run_seed(seed)


def test_the_seeds_draw_every_kind_of_fault() -> None:
    runs = [draw_faults(seed) for seed in SLOW_SEEDS]
    for field in fields(Faults):
        assert any(getattr(faults, field.name) for faults in runs), field.name
    # Only an encrypted ring has a key to rotate.
    assert any(faults.rotation and faults.encrypted for faults in runs)


def test_ring_without_faults_converges_immediately() -> None:
    assert run_seed(1, Faults(members=6)).recovery_periods <= 1


@pytest.mark.parametrize("seed", [3, 5])
def test_the_same_seed_gives_the_same_trace(seed: int) -> None:
    """A run must not depend on set order, memory addresses or real clocks."""
    assert run_seed(seed) == run_seed(seed)


def test_different_seeds_give_different_traces() -> None:
    assert run_seed(3, Faults()).trace != run_seed(4, Faults()).trace


def test_trace_does_not_depend_on_the_python_hash_seed() -> None:
    """PYTHONHASHSEED changes the order of sets of str and bytes; it must not change a run."""
    code = (
        "from tests.support.sim.gossip.seeds import run_seed; "
        "print([run_seed(seed).trace for seed in (6, 7)])"
    )
    traces = set()
    for hash_seed in ("0", "4242"):
        environment = {**os.environ, "PYTHONHASHSEED": hash_seed, "PYTHONPATH": str(PROJECT)}
        result = subprocess.run(
            [sys.executable, "-c", code],
            cwd=PROJECT,
            env=environment,
            capture_output=True,
            text=True,
            check=True,
        )
        traces.add(result.stdout)
    assert len(traces) == 1
    assert traces != {""}


def test_failure_report_includes_the_faults_and_a_replay_command(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    # Force a failure: allow no time to converge, and always report a difference.
    monkeypatch.setattr("tests.support.sim.gossip.seeds.HEALED_PERIODS", -1)
    monkeypatch.setattr(
        "tests.support.sim.gossip.seeds.list_differences", lambda ring: ["nobody agrees"]
    )
    with pytest.raises(SeedError) as failure:
        run_seed(7)
    report = str(failure.value)
    assert failure.value.rule == "liveness after healing"
    assert "nobody agrees" in report
    assert f"faults: {draw_faults(7)}" in report
    assert "replay: python -m tests.support.sim.gossip.seeds --seed 7\n" in report
    with pytest.raises(SeedError) as failure:
        # The replay command must include overridden faults.
        run_seed(7, override_faults(7, {"loss": "0.5", "pause": "2"}))
    assert "pause=2" in str(failure.value).split("replay: ")[1].splitlines()[0]


def test_command_line_repeats_one_seed_or_runs_a_range(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--seed", "2", "--twice", "members=5"]) == 0
    assert capsys.readouterr().out.count("trace ") == 2
    assert main(["--count", "2", "--from", "50"]) == 0
    assert "2 of 2 seeds passed" in capsys.readouterr().out


def test_the_simulator_reconnects_a_host_that_lost_its_peers_and_has_a_clone() -> None:
    assert run_seed(487).recovery_periods > 0
