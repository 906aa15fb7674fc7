"""Let the fleet file and the environments of projects share a simulated ring.

python -m tests.support.sim.fleet.owner_seeds --count 300 --jobs 2
python -m tests.support.sim.fleet.owner_seeds --seed 17
"""

from __future__ import annotations

import gc
from random import Random
from typing import Final

import pytest

from tests.support.ring.operator_keys import OperatorAccounts
from tests.support.sim import seed_runner
from tests.support.sim.fleet.fleet import simulated_fleet
from tests.support.sim.fleet.isolation import assuming_isolation
from tests.support.sim.fleet.owner_scenario import OwnerScenario
from tests.support.sim.fleet.seeds import create_directory
from tests.support.sim.fleet.sites import serving_sites

MODULE: Final = "tests.support.sim.fleet.owner_seeds"


def run_seed(seed: int) -> tuple[Exception | None, list[str]]:
    """Return the violation, if there is one, and the log."""
    with create_directory() as directory, pytest.MonkeyPatch.context() as monkeypatch:
        try:
            with (
                simulated_fleet(directory, seed=seed) as fleet,
                serving_sites(fleet),
                assuming_isolation(),
            ):
                people = OperatorAccounts(directory / "people", monkeypatch)
                OwnerScenario(fleet, Random(f"owners {seed}"), people).run()
        except Exception as failure:  # noqa: BLE001  Every failure must name its seed.
            return failure, fleet.log
    return None, fleet.log


if __name__ == "__main__":
    gc.freeze()  # The imported modules would slow down every full collection.
    seed_runner.run_histories(MODULE, "Apply the files of several owners to one ring.", run_seed)
