"""A restore of a fleet's service takes the newest data that the location can restore."""

import pytest
from msgspec.structs import replace

from steadlib.errors import ConflictError, NotFoundError
from supervisor.backups.backup_manifest import StagedBackup
from supervisor.backups.log_catalog import LogEntry
from supervisor.backups.snapshots import Snapshot
from supervisor.backups.worker.restoring import describe_files, require_complete, select
from supervisor.model.backups.moments import LATEST
from supervisor.model.backups.tasks import Stage

LATER = 20270101000000


def build_backup(number, host="a", generation=0):
    fields = {"at": 100.0 * number, "started_at": 100.0 * number, "sequence": number}
    return Snapshot(id=f"{number:08}", writer=f"{host}@1", generation=generation, **fields)


def build_chain(name, since, until, generation=0):
    fields = {"chain": name, "generation": generation, "first": 1}
    base = LogEntry(id=name, at=since, lsn=1, data_id="data", **fields)
    return [base, LogEntry(id=name, at=until, last=1, lsn=2, **fields)]


def restore(snapshots, entries=(), **wish):
    selection = select(Stage(service="db", **wish), snapshots, list(entries))
    return selection and selection.describe(0)


def test_an_empty_location_has_no_data():
    assert restore([], at=LATEST) is None


def test_leaders_may_take_turns_in_writing_the_backups():
    snapshots = [build_backup(1, "a"), build_backup(2, "b"), build_backup(3, "a")]
    assert restore(snapshots).backup_id == snapshots[-1].id


@pytest.mark.parametrize("snapshots", [[], [build_backup(1)]])
def test_the_log_of_the_last_leader_has_the_latest_data(snapshots):
    entries = [*build_chain("first", 50, 200), *build_chain("second", 210, 300)]
    assert restore(snapshots, entries, at=LATEST).at == 300
    assert restore(snapshots, entries, at=150.0).is_from_log
    with pytest.raises(NotFoundError):
        restore(snapshots, entries, at=205.0)


def test_a_replaced_host_that_keeps_saving_is_ignored():
    snapshots = [build_backup(1, "new", LATER), build_backup(2, "old")]
    point = restore(snapshots, build_chain("old", 50, 900), at=LATEST)
    assert (point.backup_id, point.is_from_log) == (snapshots[0].id, False)


def test_a_generation_counts_once_it_can_be_restored():
    first = build_chain("first", 50, 200)
    base, piece = build_chain("second", 210, 300, LATER)
    assert restore([build_backup(1)], [*first, piece], at=LATEST).at == 200
    assert restore([build_backup(1)], [*first, base, piece], at=LATEST).at == 300


@pytest.mark.parametrize(
    ("fields", "is_complete"),
    [({"problems": ["damaged"]}, False), ({"differences": ["a table"]}, True), ({}, False)],
)
def test_an_incomplete_backup_needs_consent(fields, is_complete):
    staged = StagedBackup(config={}, secrets={}, releases={}, **fields)
    backup = replace(build_backup(1), is_complete=is_complete)
    with pytest.raises(ConflictError):
        require_complete(Stage(service="db"), staged, backup)
    require_complete(Stage(service="db", allows_differences=True), staged, backup)


@pytest.mark.parametrize(
    ("wish", "is_complete", "files_at", "missing_until"),
    [
        ({"at": 150.0}, True, 150, 0),
        ({"at": 150.0}, False, 100, 150),
        ({"at": 250.0}, True, 200, 250),
        ({"at": LATEST}, True, 200, 0),
        ({"backup_id": "00000001"}, True, 100, 0),
        ({"at": 250.0, "kind": "redis"}, True, 0, 0),
    ],
)
def test_a_point_names_the_moment_that_the_files_reach(wish, is_complete, files_at, missing_until):
    task = Stage(service="web", **wish)
    snapshots = [build_backup(1), replace(build_backup(2), is_complete=is_complete)]
    selection = select(task, snapshots, [])
    point = describe_files(selection.describe(0), task, selection)
    assert (point.files_at, point.missing_until) == (files_at, missing_until)


def test_without_a_log_a_moment_gets_the_last_dump():
    dump, later = build_backup(1), replace(build_backup(2), needs_log=True)
    assert restore([dump, later], at=250.0).backup_id == dump.id
    with pytest.raises(NotFoundError):
        restore([later], at=250.0)


@pytest.mark.parametrize("snapshots", [[], [build_backup(1)]])
@pytest.mark.parametrize(
    ("copied", "at", "is_copied"),
    [
        (build_chain("copy", 60, 240), LATEST, True),
        (build_chain("copy", 60, 195), LATEST, True),  # It has more than it has recorded.
        (build_chain("copy", 60, 150), LATEST, False),
        (build_chain("namesake", 60, 240, LATER), LATEST, False),
        (build_chain("copy", 60, 240), 150.0, False),
        (build_chain("copy", 60, 240), 230.0, True),
    ],
)
def test_the_copied_log_is_used_if_it_reaches_further(snapshots, copied, at, is_copied):
    task = Stage(service="db", at=at, lost_generation=0)
    selection = select(task, snapshots, build_chain("location", 50, 200), copied)
    assert selection.is_copied == is_copied
    assert selection.recovery.base.chain == ("copy" if is_copied else "location")


def test_the_copied_log_may_have_a_generation_that_the_location_lacks():
    task = Stage(service="db", at=LATEST, lost_generation=LATER)
    copied = build_chain("copy", 210, 300, LATER)
    selection = select(task, [build_backup(1)], build_chain("location", 50, 200), copied)
    assert (selection.is_copied, selection.recovery.generation) == (True, LATER)
