"""What applying a file does with each group, and with the changes that have not succeeded."""

import pytest
from msgspec.structs import replace

from supervisor.fleet.core.group_comparison import Standing
from supervisor.fleet.core.group_selection import GroupEdit, OpenChange, select_groups

EDITS = {
    "new": GroupEdit(standing=None, is_edited=True, differs=True),
    "same": GroupEdit(standing=Standing.MATCHES, is_edited=False, differs=False),
    "edited": GroupEdit(standing=Standing.MATCHES, is_edited=True, differs=True),
    "drifted": GroupEdit(standing=Standing.DRIFTED, is_edited=False, differs=True),
    "changing": GroupEdit(standing=Standing.CHANGING, is_edited=False, differs=True),
    "undone": GroupEdit(standing=Standing.UNDONE, is_edited=False, differs=True),
    "corrected": GroupEdit(standing=Standing.UNDONE, is_edited=True, differs=True),
    "reverted": GroupEdit(standing=Standing.UNDONE, is_edited=True, differs=False),
}
UNFINISHED = OpenChange(id="earlier", groups=("db", "web"), begun_groups=("db",))
EXPIRED = replace(UNFINISHED, is_expired=True)
FAILED = OpenChange(id="earlier", groups=("db", "web"), has_failed=True)
RETURNING = replace(FAILED, begun_groups=("db",))


def select(edits, changes, *, retry):
    """Return the treatments of db, web and cache, if the file has them, and the takeovers."""
    by_group = dict(zip(("db", "web", "cache"), map(EDITS.get, edits.split()), strict=False))
    selection = select_groups(by_group, changes, retry=retry)
    return " ".join(selection.treatments[group] for group in by_group), selection.taken_over


@pytest.mark.parametrize(
    ("edit", "treatment", "with_retry"),
    [
        ("new", "change", "change"),
        ("same", "keep", "keep"),
        ("edited", "change", "change"),
        ("drifted", "change", "change"),
        ("undone", "hold", "change"),
        ("corrected", "change", "change"),
        ("reverted", "keep", "keep"),
    ],
)
def test_a_group_that_differs_changes_unless_it_was_rolled_back(edit, treatment, with_retry):
    assert select(edit, [], retry=False) == (treatment, set())
    assert select(edit, [], retry=True) == (with_retry, set())


@pytest.mark.parametrize(
    ("change", "edits", "retry", "treatments"),
    [
        (UNFINISHED, "same changing edited", False, "continue continue change"),
        (UNFINISHED, "same changing same", True, "continue continue keep"),
        (FAILED, "undone undone edited", False, "hold hold change"),
        (FAILED, "same undone same", False, "keep hold keep"),
    ],
)
def test_other_edits_leave_an_earlier_change_as_it_is(change, edits, retry, treatments):
    assert select(edits, [change], retry=retry) == (treatments, set())


@pytest.mark.parametrize(
    ("change", "edits", "retry", "treatments"),
    [
        pytest.param(UNFINISHED, "same edited same", False, "change change keep", id="edit"),
        pytest.param(EXPIRED, "same changing", False, "change change", id="expired"),
        pytest.param(FAILED, "undone corrected", False, "change change", id="correction"),
        pytest.param(FAILED, "undone", False, "change", id="removal"),
        pytest.param(FAILED, "undone undone", True, "change change", id="retry"),
        pytest.param(FAILED, "reverted reverted", False, "keep keep", id="revert"),
        pytest.param(RETURNING, "reverted reverted", False, "change keep", id="early-revert"),
    ],
)
def test_a_new_change_takes_over_all_groups_of_an_earlier_one(change, edits, retry, treatments):
    assert select(edits, [change], retry=retry) == (treatments, {"earlier"})


def test_each_earlier_change_is_judged_by_its_own_groups():
    other = OpenChange(id="other", groups=("cache",), has_failed=True)
    result = select("undone undone corrected", [FAILED, other], retry=False)
    assert result == ("hold hold change", {"other"})
