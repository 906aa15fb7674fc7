"""Random moves, renames, restores and losses of a service's data, and a planted bug."""

import pytest

from supervisor.fleet.data.handover import Handover
from tests.support.sim.fleet.data_seeds import describe_failure

pytestmark = pytest.mark.simulation


def test_a_move_that_is_reverted_before_its_switch_loses_no_write():
    assert describe_failure(1) == ""


@pytest.mark.long
@pytest.mark.parametrize("seed", range(2, 30))
def test_no_history_loses_a_write_unnoticed(seed):
    assert describe_failure(seed) == ""


@pytest.mark.long
def test_a_move_that_does_not_stop_its_service_is_found(monkeypatch):
    async def finish_without_a_last_copy(self, *arguments):
        self._is_stopped = lambda: True
        await finish(self, *arguments)

    finish = Handover._finish
    monkeypatch.setattr(Handover, "_finish", finish_without_a_last_copy)
    monkeypatch.setattr(Handover, "is_paused", property(lambda _: False, lambda *_: None), False)
    assert any(describe_failure(seed) for seed in range(5))
