"""The order and the report of benchmarks/failover.py. Its clusters need root and minutes."""

import json

import pytest

from benchmarks import failover
from benchmarks.failover import Case, Trial
from benchmarks.report.figure import OUTPUT_FILE_VARIABLE
from tests.support.plans import fault_scenarios
from tests.support.plans.fault_scenarios import LASTING_SCENARIOS, SCENARIOS, TRIO, VOTER

NAMES = [scenario.__name__ for scenario, _, _ in SCENARIOS]
HANDOVER, FREEZE = failover.GOALS


def make_trial(gap_s, lost=0, failure=""):
    return Trial(gap_s=gap_s, lost=lost, load=1, failure=failure)


def test_the_default_run_has_the_whole_table_and_begins_with_the_goals():
    cases = failover.select_cases(NAMES, ["pair", "voter", "trio"], None)

    assert cases[:10] == [HANDOVER, FREEZE] * 5
    assert set(cases) == {
        (scenario, layout) for scenario, layouts, _ in SCENARIOS for layout in layouts
    }


def test_scenarios_and_layouts_are_selected_by_name():
    cases = failover.select_cases(["leader_freezes", "all_standbys_stop"], ["voter"], 2)

    assert cases == [Case(fault_scenarios.leader_freezes, VOTER)] * 2


def test_a_cluster_has_one_layout_and_is_not_used_after_a_lasting_change():
    cases = failover.select_cases(NAMES, ["pair", "voter", "trio"], None)

    batches = list(failover.split_into_batches(cases))

    assert [case for batch in batches for case in batch] == cases
    for batch in batches:
        assert len({case.layout for case in batch}) == 1
        assert not {case.scenario for case in batch[:-1]} & LASTING_SCENARIOS


def test_the_table_adds_up_losses_and_shows_an_unknown_one():
    trials = {
        "stead": [make_trial(1, lost=2), make_trial(3, lost=5)],
        "patroni": [make_trial(9, lost=None, failure="no leader")],
    }

    table = failover.format_table({Case(fault_scenarios.leader_crashes, TRIO): trials})

    assert table.splitlines()[-1] == (
        "| leader_crashes, trio | 7 | 2.00 s | 1.0 | unknown | 9.00 s, failed | 1.0 |"
    )


@pytest.mark.parametrize(("failure", "ratios"), [("", [0.25]), ("refused", [])])
def test_a_ratio_is_recorded_only_without_a_failure(failure, ratios, tmp_path, monkeypatch):
    monkeypatch.setenv(OUTPUT_FILE_VARIABLE, str(output := tmp_path / "figures"))
    trials = {"stead": [make_trial(0.5, failure=failure)], "patroni": [make_trial(2)]}

    failover.record_goals({HANDOVER: trials})

    figures = map(json.loads, output.read_text().splitlines())
    assert [figure["median"] for figure in figures if figure["sides"]] == ratios
