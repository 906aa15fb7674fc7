"""The soak test's verdicts about writes, and its planted faults, which must follow the source."""

import pytest

from tests.support.paths import PROJECT
from tests.support.plans.three_tier import Write
from tests.support.soak.commits import Defect, Edition, render_program
from tests.support.soak.planted_faults import FAULTS
from tests.support.soak.rules import Restore, list_lost, list_survivors

RESTORE = Restore(moment=10, began_at=20, ended_at=30)


@pytest.mark.parametrize(
    ("began_at", "ended_at", "must_stay", "must_go"),
    [
        (8, 9, True, False),
        (9, 11, False, False),
        (11, 19, False, True),
        (19, 21, False, False),
        (29, 31, False, False),
        (31, 32, True, False),
    ],
)
def test_a_restore_decides_about_the_writes_that_overlap_neither_it_nor_its_moment(
    began_at, ended_at, must_stay, must_go
):
    writes = [Write(1, began_at, ended_at, ""), Write(2, began_at, ended_at, "timeout")]

    assert list_lost(writes, set(), [RESTORE]) == (writes[:1] if must_stay else [])
    assert list_survivors(writes, {1, 2}, RESTORE) == (writes[:1] if must_go else [])


@pytest.mark.parametrize("name", FAULTS)
def test_a_planted_fault_replaces_code_that_exists(name):
    assert (PROJECT / FAULTS[name].module).read_text().count(FAULTS[name].old) == 1


@pytest.mark.parametrize("defect", Defect)
def test_each_edition_of_the_api_compiles(defect):
    assert compile(render_program(Edition(defect=defect)), "orders.py", "exec")
