"""Test rollouts in groups of up to a thousand members, which need a compact rollout document.

`roll_out` takes a scenario name, the group's size and the max-unavailable percentage. All scenarios
except "good" permanently lose about 1% of the hosts. `steps` counts the members by outcome, and
lost hosts are "absent". See benchmarks/large/rollout.py for measurements.
"""

import pytest

from supervisor.cluster.rollout.core import decide
from tests.support.sim.gossip.checkers import InvariantError
from tests.support.sim.rollouts.large_fleet import roll_out

pytestmark = pytest.mark.simulation


def test_260_members_are_updated_in_batches() -> None:
    run = roll_out("good", 260, 50)
    # 50% of the 260 members are unavailable at the peak.
    assert (run.result, run.steps, run.peak_unavailable) == ("done", {"done": 260}, 130)


def test_checkers_detect_members_that_update_out_of_turn(monkeypatch: pytest.MonkeyPatch) -> None:
    # Disable the checks that make a member wait, so that more than 10% update at once.
    monkeypatch.setattr(decide, "find_turn_blocker", lambda *_: "")
    monkeypatch.setattr(decide, "describe_capacity_shortage", lambda *_: "")
    with pytest.raises(InvariantError, match="may be"):
        roll_out("good", 20, 10)


def test_late_failure_rolls_back_all_members_despite_other_faults() -> None:
    run = roll_out("late failure", 40, 25)
    assert (run.result, run.steps["absent"]) == ("rolled back", 1)
    # The failure occurs once half of the 40 members have been updated.
    assert run.steps["reverted"] >= 20


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.timeout(900)
@pytest.mark.parametrize(
    ("scenario", "members", "result", "lost_hosts"),
    [("faults", 300, "done", 2), ("bad release", 1000, "rolled back", 9)],
)
def test_large_rollout_is_safe_under_faults(
    scenario: str, members: int, result: str, lost_hosts: int
) -> None:
    """`make benchmarks NAMES=large-rollout` runs every scenario with a thousand members."""
    run = roll_out(scenario, members, 10)
    assert (run.result, run.steps["absent"]) == (result, lost_hosts)
