"""The exit codes of `apply` and `status` agree with each key's effect on a simulated fleet."""

import pytest

from tests.support.fleet_keys.simulated_rows import ROWS
from tests.support.fleet_keys.simulated_stage import simulated_stage
from tests.support.fleet_keys.situations import Situations

pytestmark = [pytest.mark.simulation, pytest.mark.long]


@pytest.mark.parametrize("row", ROWS, ids=lambda row: row.key)
def test_a_key_has_its_effect(row, tmp_path):
    with simulated_stage(tmp_path, row.hosts) as stage:
        Situations(row, stage).run()
