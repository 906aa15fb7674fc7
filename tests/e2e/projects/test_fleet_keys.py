"""The exit codes of `apply` and `status` agree with each key's effect on real hosts."""

import pytest

from tests.support.fleet_keys.lab_rows import FLEETS
from tests.support.fleet_keys.lab_stage import LabStage
from tests.support.fleet_keys.situations import Situations

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(3000)]


@pytest.mark.parametrize("name", FLEETS)
def test_the_keys_have_their_effects(lab, ann, name, subtests):
    host_count, rows = FLEETS[name]
    stage = LabStage(lab, ann, host_count)
    for row in rows:
        with subtests.test(row.key):
            stage.before_apply.clear()
            Situations(row, stage).run()
