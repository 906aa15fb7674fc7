"""The backups of a project's services are shown and restored as those of the project."""

import pytest
from msgspec.structs import replace

from stead.cli.fleet.backup import merge_catalogs
from stead.cli.fleet.backup_stores import choose_catalog
from stead.cli.project.backup_sets import choose_companion_id, list_sets
from supervisor.model.backups.tasks import BackupRow, Catalog


def make_row(at, **fields):
    row = BackupRow(
        id=str(at), at=at, host="", generation=0, complete=True, test_passed=True, needs_log=False
    )
    return replace(row, **fields)


def test_each_backup_has_one_row_with_the_worst_of_its_parts():
    catalogs = {
        "shop": Catalog(backups=[make_row(10), make_row(20, is_interim=True), make_row(5010)]),
        "shop-redis": Catalog(backups=[make_row(5), make_row(5005, test_passed=False)]),
    }
    rows = list_sets("shop", catalogs)
    assert [(row.id, row.test_passed) for row in rows] == [("10", True), ("5010", False)]


def test_a_backup_that_is_dated_in_the_future_keeps_its_place():
    behind = Catalog(backups=[make_row(10), make_row(9e10)])
    current = Catalog(backups=[*behind.backups, make_row(20)])
    rows = list_sets("shop", {"shop": merge_catalogs([behind, current])})
    assert [row.at for row in rows] == [10, 9e10, 20]
    assert choose_catalog([behind, current], "", None) == 1


@pytest.mark.parametrize(
    ("is_scheduled", "log_ranges", "expected"),
    [
        (False, [], "4990"),
        (False, [(0, 9000)], "4990"),
        (True, [], "5005"),
        (True, [(0, 9000)], ""),
        (True, [(0, 4000)], "5005"),
    ],
)
def test_a_server_returns_to_the_same_run_or_to_its_log(is_scheduled, log_ranges, expected):
    rows = [make_row(at, is_scheduled=is_scheduled) for at in (1000, 4990, 5005, 8000)]
    catalog = Catalog(backups=rows, log_ranges=log_ranges)
    assert choose_companion_id(make_row(5000, is_scheduled=is_scheduled), catalog) == expected
