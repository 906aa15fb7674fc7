"""Run random scenarios on a fleet of complete supervisors, and check its invariants.

python -m tests.support.sim.fleet.seeds --from 0 --count 2000 --jobs 2
python -m tests.support.sim.fleet.seeds --seed 17 --log
python -m tests.support.sim.fleet.seeds --declared --count 300 --jobs 2
"""

from __future__ import annotations

import gc
import os
import sys
import tempfile
import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from random import Random
from typing import Final

import pytest

from tests.support.ring.operator_keys import OperatorAccounts
from tests.support.sim import seed_runner
from tests.support.sim.fleet.declaration_scenario import DeclarationScenario
from tests.support.sim.fleet.fleet import simulated_fleet
from tests.support.sim.fleet.lock_scenario import LockScenario, LockSetup
from tests.support.sim.fleet.scenario import Scenario, Setup

MODULE: Final = "tests.support.sim.fleet.seeds"
MEMORY_DIRECTORY: Final = Path("/dev/shm")


@dataclass(frozen=True, slots=True, kw_only=True)
class Outcome:
    """The result of one seed. `error` is None if no invariant was violated."""

    seed: int
    error: Exception | None
    trace_hash: str
    duration_s: float
    most_unavailable: int
    log: list[str]
    is_declared: bool

    def describe(self) -> str:
        if self.error is None:
            return (
                f"seed {self.seed}: {self.duration_s:.0f} s, at most {self.most_unavailable} "
                f"unavailable, trace {self.trace_hash}"
            )
        summary = str(self.error).partition("\n")[0]
        option = " --declared" if self.is_declared else ""
        return (
            f"seed {self.seed}: {summary}\n"
            f"replay: python -m {MODULE}{option} --seed {self.seed} --log\n"
            f"{''.join(traceback.format_exception(self.error))}"
        )


@contextmanager
def create_directory() -> Iterator[Path]:
    """Create a temporary directory for a fleet, in memory if possible."""
    parent = MEMORY_DIRECTORY if os.access(MEMORY_DIRECTORY, os.W_OK) else None
    with tempfile.TemporaryDirectory(prefix="stead-fleet-", dir=parent) as directory:
        yield Path(directory)


def run_seed(
    seed: int, *, is_varied: bool = True, may_lock: bool = True, is_declared: bool = False
) -> Outcome:
    """Run one history.

    Unless `is_varied` is set, it has a rolling group, temporary faults and an unlocked ring.
    With `is_declared`, the services come from a declaration, and the other options do not apply.
    """
    rng = Random(f"scenario {seed}")
    setup = Setup.choose(rng)
    is_varied &= not is_declared
    if is_varied:
        setup = setup.vary(Random(f"variation {seed}"))
    lock = LockSetup.choose(Random(f"lock {seed}")) if is_varied and may_lock else None
    if lock is not None:
        setup = lock.adapt(setup)
    error = None
    with create_directory() as directory, pytest.MonkeyPatch.context() as monkeypatch:
        try:
            with simulated_fleet(directory, seed=seed, snapshot=setup.has_snapshot) as fleet:
                if is_declared:
                    people = OperatorAccounts(Path(directory, "people"), monkeypatch)
                    scenario = DeclarationScenario(fleet, setup, rng, people)
                elif lock is None:
                    scenario = Scenario(fleet, setup, rng)
                else:
                    people = OperatorAccounts(Path(directory, "people"), monkeypatch)
                    scenario = LockScenario(fleet, setup, rng, lock, people)
                scenario.run()
        except Exception as failure:  # noqa: BLE001  Every failure must name its seed.
            error = failure
    return Outcome(
        seed=seed,
        error=error,
        trace_hash=fleet.trace.hash,
        duration_s=fleet.now,
        most_unavailable=scenario.budget.most_unavailable,
        log=fleet.log,
        is_declared=is_declared,
    )


def describe_failure(seed: int, *, is_declared: bool = False) -> str:
    """Return the report of a seed that fails, or "" if it passes."""
    outcome = run_seed(seed, is_declared=is_declared)
    return "" if outcome.error is None else outcome.describe()


def main(arguments: list[str]) -> int:
    parser = seed_runner.create_parser(MODULE, "Simulate fleets with random changes and faults.")
    parser.add_argument("--log", action="store_true", help="with --seed, print all journals")
    parser.add_argument("--plain", action="store_true", help="with --seed, do not vary the setup")
    parser.add_argument("--unlocked", action="store_true", help="with --seed, never lock the ring")
    parser.add_argument("--declared", action="store_true", help="use fleet declarations")
    options = parser.parse_args(arguments)
    gc.freeze()  # The imported modules would slow down every full collection.
    if options.seed is None:
        return seed_runner.run_many(
            options, partial(describe_failure, is_declared=options.declared)
        )
    outcome = run_seed(
        options.seed,
        is_varied=not options.plain,
        may_lock=not options.unlocked,
        is_declared=options.declared,
    )
    if options.log:
        print("\n".join(outcome.log))
    print(outcome.describe())
    return int(outcome.error is not None)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
