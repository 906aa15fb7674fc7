"""Rings with random faults: a few seeds in each test run, many on request. A seed always gives the
same run.
"""

import os
import subprocess
import sys

import pytest

from tests.support.marks import mark_long_after_first
from tests.support.paths import PROJECT
from tests.support.sim.gossip.faults import Faults, drawn
from tests.support.sim.gossip.seeds import Failed, altered, main, run_seed

pytestmark = pytest.mark.simulation

FAST = range(4)
SLOW = range(1000, 1300)


@pytest.mark.parametrize("first", range(FAST.start, FAST.stop, 4))
def test_rings_are_safe_under_random_faults(first: int) -> None:
    """Safety after every event; after healing one view and equal records within 100 periods."""
    for seed in range(first, first + 4):
        run_seed(seed)


@pytest.mark.slow
@pytest.mark.parametrize("first", mark_long_after_first(range(SLOW.start, SLOW.stop, 10)))
def test_rings_are_safe_with_many_seeds(first: int) -> None:
    """The same with more seeds; tests/support/sim/gossip/seeds.py runs tens of thousands."""
    for seed in range(first, first + 10):
        run_seed(seed)


def test_a_ring_without_faults_has_one_view_immediately() -> None:
    """Without faults nothing has to heal."""
    assert run_seed(1, Faults(members=6)).healed <= 1


@pytest.mark.parametrize("seed", [3, 5])
def test_the_same_seed_gives_the_same_trace(seed: int) -> None:
    """Only the seed decides: not the order of sets, addresses in memory, or clocks."""
    assert run_seed(seed) == run_seed(seed)


def test_different_seeds_give_different_traces() -> None:
    """The hash depends on all events."""
    assert run_seed(3, Faults()).trace != run_seed(4, Faults()).trace


def test_the_same_seed_gives_the_same_trace_in_processes_that_hash_differently() -> None:
    """PYTHONHASHSEED changes the order of sets of str and bytes; it must not change a run."""
    code = "from tests.support.sim.gossip.seeds import run_seed; print([run_seed(seed).trace for seed in (6, 7)])"
    traces = set()
    for hashes in ("0", "4242"):
        environment = {**os.environ, "PYTHONHASHSEED": hashes, "PYTHONPATH": str(PROJECT)}
        done = subprocess.run(
            [sys.executable, "-c", code],
            cwd=PROJECT,
            env=environment,
            capture_output=True,
            text=True,
            check=True,
        )
        traces.add(done.stdout)
    assert len(traces) == 1
    assert traces != {""}


def test_a_failure_has_the_command_to_repeat_it(monkeypatch: pytest.MonkeyPatch) -> None:
    """Seed, faults in full, the command, the last events."""
    monkeypatch.setattr("tests.support.sim.gossip.seeds.HEALED_PERIODS", -1)
    monkeypatch.setattr(
        "tests.support.sim.gossip.seeds.differences", lambda ring: ["nobody agrees"]
    )
    with pytest.raises(Failed) as failed:
        run_seed(7)
    text = str(failed.value)
    assert failed.value.rule == "liveness after healing"
    assert "nobody agrees" in text
    assert f"faults: {drawn(7)}" in text
    assert "replay: python -m tests.support.sim.gossip.seeds --seed 7\n" in text
    with pytest.raises(Failed) as failed:
        run_seed(7, altered(7, {"loss": "0.5", "pause": "2"}))
    assert "pause=2" in str(failed.value).split("replay: ")[1].splitlines()[0]


def test_the_command_runs_one_seed_twice_and_many_once(capsys: pytest.CaptureFixture[str]) -> None:
    """Exit status: failures."""
    assert main(["--seed", "2", "--twice", "members=5"]) == 0
    assert capsys.readouterr().out.count("trace ") == 2
    assert main(["--count", "2", "--from", "50"]) == 0
    assert "2 of 2 seeds hold" in capsys.readouterr().out
