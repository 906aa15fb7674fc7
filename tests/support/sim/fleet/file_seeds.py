"""Apply random series of fleet files to simulated fleets, and check the results.

python -m tests.support.sim.fleet.file_seeds --count 300 --jobs 2
python -m tests.support.sim.fleet.file_seeds --pairs --count 100 --jobs 2
python -m tests.support.sim.fleet.file_seeds --steps --count 300 --jobs 2
python -m tests.support.sim.fleet.file_seeds --seed 17 --log
"""

from __future__ import annotations

import gc
import sys
import traceback
from contextlib import nullcontext
from functools import partial
from random import Random
from typing import Final

import pytest

from tests.support.ring.operator_keys import OperatorAccounts
from tests.support.sim import seed_runner
from tests.support.sim.fleet.file_scenario import FileScenario
from tests.support.sim.fleet.fleet import simulated_fleet
from tests.support.sim.fleet.isolation import assuming_isolation
from tests.support.sim.fleet.seeds import create_directory
from tests.support.sim.fleet.sites import serving_sites
from tests.support.sim.fleet.tunnels import linking_hosts

MODULE: Final = "tests.support.sim.fleet.file_seeds"
# The seeds that end in these digits also have domains, backups, workers and isolation.
ALL_KEYS_DIGITS: Final = (4, 7)
REBOOT_DIGIT: Final = 3  # With faults, such a seed reboots a host during its change.


def run_seed(
    seed: int, *, has_faults: bool, kills_at_steps: bool = False
) -> tuple[Exception | None, list[str]]:
    """Return the violation, if there is one, and the log."""
    with create_directory() as directory, pytest.MonkeyPatch.context() as monkeypatch:
        try:
            with (
                simulated_fleet(directory, seed=seed) as fleet,
                serving_sites(fleet),
                assuming_isolation(),
                linking_hosts(fleet) if kills_at_steps else nullcontext(),
            ):
                people = OperatorAccounts(directory / "people", monkeypatch)
                rng = Random(f"files {seed} {has_faults}")
                uses_all_keys = seed % 10 in ALL_KEYS_DIGITS
                scenario = FileScenario(
                    fleet,
                    rng,
                    people,
                    monkeypatch,
                    has_faults=has_faults,
                    uses_all_keys=uses_all_keys,
                )
                if kills_at_steps:
                    scenario.kill_after_each_step(monkeypatch)
                else:
                    scenario.run(has_reboot=seed % 10 == REBOOT_DIGIT)
        except Exception as failure:  # noqa: BLE001  Every failure must name its seed.
            return failure, fleet.log
    return None, fleet.log


def describe_failure(seed: int, *, has_faults: bool, kills_at_steps: bool = False) -> str:
    """Return the report of a seed that fails, or "" if it passes."""
    error, _ = run_seed(seed, has_faults=has_faults, kills_at_steps=kills_at_steps)
    if error is None:
        return ""
    summary, option = str(error).partition("\n")[0], "" if has_faults else " --pairs"
    if kills_at_steps:
        option += " --steps"
    return f"seed {seed}: {summary}\nreplay: python -m {MODULE}{option} --seed {seed} --log"


def main(arguments: list[str]) -> int:
    parser = seed_runner.create_parser(MODULE, "Apply random fleet files, with random faults.")
    parser.add_argument("--log", action="store_true", help="with --seed, print all journals")
    parser.add_argument("--pairs", action="store_true", help="apply five edits without faults")
    parser.add_argument("--steps", action="store_true", help="kill the command after each step")
    options = parser.parse_args(arguments)
    gc.freeze()  # The imported modules would slow down every full collection.
    mode = {"has_faults": not options.pairs, "kills_at_steps": options.steps}
    if options.seed is None:
        return seed_runner.run_many(options, partial(describe_failure, **mode))
    error, log = run_seed(options.seed, **mode)
    if options.log:
        print("\n".join(log))
    if error is not None:
        traceback.print_exception(error)
    return int(error is not None)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
