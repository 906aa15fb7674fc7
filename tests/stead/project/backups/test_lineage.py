"""Tests of choosing the current data after a project has been restored or moved.

Each restore starts a new generation of the data. A host that was offline may still have backups and
a record (the stored project state) of an older generation, which must never be preferred. `Lineage`
holds what a command knows about the current generation.
"""

import pytest
from msgspec.structs import replace

from stead.project.backups.lineage import (
    LastDeployment,
    RestoreAction,
    choose_restore_action,
    describe_lineage,
    find_newer_data,
    list_hosts_to_consult,
)
from supervisor.backups.newest_backup import (
    LISTED_BACKUPS_MAX,
    Lineage,
    choose_backup,
    format_listing,
)
from supervisor.backups.retention import choose_expired
from supervisor.backups.snapshots import Snapshot
from supervisor.fleet.core.project_record import (
    Deployment,
    Member,
    Record,
    Restore,
    pick_newest_record,
)
from supervisor.model.backups.backup_state import DAY_S, BackupState
from supervisor.model.backups.generations import choose_next_generation, format_generation
from tests.support.explanations import assert_mentions, raises_explained
from tests.support.time_zone import five_hours_behind_utc

NOW = 20_000 * DAY_S
RESTORE = Restore(id="shop-1", backup="1", release="shop/shop/1/1")
DEPLOYED = (Deployment(release=RESTORE.release),)
OLD_RECORD = Record(
    revision=900, hosts={"a": Member(login="root@a")}, data_host="a", deployments=DEPLOYED
)
NEW_RECORD = Record(
    revision=5,
    hosts={"b": Member(login="root@b")},
    data_host="b",
    generation=7,
    deployments=DEPLOYED,
)


def make_snapshots(history: str) -> list[Snapshot]:
    """Build backups from words such as `b7`, which is a backup by host b in generation 7."""
    return [
        Snapshot(id=str(number), at=NOW, sequence=number, writer=word[0], generation=int(word[1:]))
        for number, word in enumerate(history.split(), start=1)
    ]


@pytest.mark.parametrize(
    ("history", "lineage", "expected"),
    [
        ("a0 a0", Lineage(), "2"),
        ("a0 b7 a0 a0", Lineage(generation=7), "2"),
        ("a0 b7 a0", Lineage(), "2"),  # The hosts are new or outdated.
        ("a0 b7", Lineage(unreachable_hosts=["b"]), "2"),
        # Generation 7 has no backup yet. The newest one qualifies only if it was the one restored.
        ("a0 a0", Lineage(generation=7, base_backup="2"), "2"),
        ("a0 a0", Lineage(generation=7, base_backup="1"), None),
        ("a0 a0", Lineage(generation=7), None),
        ("a0 a0", Lineage(unreachable_hosts=["b"]), None),  # Host b may have newer data.
        ("a0 b7", Lineage(is_in_use=True), None),  # The checkout lists an abandoned host.
        ("a0 b0 a0", Lineage(), None),  # Host a wrote again after it was replaced.
        ("a0 b7 c0", Lineage(), None),  # An older version of Stead moved the data to c.
    ],
)
def test_the_default_is_the_newest_backup_of_the_current_generation(history, lineage, expected):
    """Backup IDs count from 1. An `expected` of None means that the user must name a backup."""
    snapshots = make_snapshots(history)
    # An explicit ID is always accepted. An empty ID asks for the default.
    assert choose_backup("shop", snapshots, "1", lineage).id == "1"
    if expected is None:
        with raises_explained("conflict", "shop", snapshots[-1].id):
            choose_backup("shop", snapshots, "", lineage)
    else:
        assert choose_backup("shop", snapshots, "", lineage).id == expected


@pytest.mark.parametrize(("history", "backup_id"), [("", ""), ("a0", "f")])
def test_a_missing_backup_is_not_found(history, backup_id):
    with raises_explained("not_found", backup_id or "shop", has_advice=False):
        choose_backup("shop", make_snapshots(history), backup_id, Lineage())


def test_backups_of_an_outdated_host_do_not_expire_the_current_ones():
    expired = choose_expired(make_snapshots("a0 b7 b7 a0 a0 a0 a0 a0 a0"), NOW)
    # Five backups are kept: both of generation 7, and the last three of generation 0.
    assert {snapshot.id for snapshot in expired} == {"1", "4", "5", "6"}


def test_new_generation_exceeds_known_ones_even_with_wrong_clock():
    """A generation number is the current time as YYYYMMDDhhmmss, unless a known one is higher."""
    assert choose_next_generation([0], NOW) == 20241004000000
    assert choose_next_generation([0, 20991231000000], NOW) == 20991231000001


def test_newer_generation_takes_precedence_over_higher_revision():
    assert pick_newest_record([OLD_RECORD, NEW_RECORD]) == NEW_RECORD


def test_missed_restore_is_detected_from_local_state_or_backups():
    """`find_newer_data` returns the newer generation and its host, or (0, "") if there is none."""
    last, state = (
        LastDeployment(["root@b"], generation=7),
        BackupState(newer_generation=7, newer_host="b"),
    )
    assert find_newer_data(OLD_RECORD, last, BackupState()) == (7, "root@b")
    assert find_newer_data(OLD_RECORD, LastDeployment(), state) == (7, "b")
    assert (
        find_newer_data(NEW_RECORD, last, state)
        == find_newer_data(Record(), last, state)
        == (0, "")
    )


def test_record_of_abandoned_host_is_ignored_without_generation_numbers():
    current = replace(NEW_RECORD, generation=0, abandoned=("root@a",))
    assert pick_newest_record([OLD_RECORD, current]) == current


def test_previous_hosts_are_queried_even_if_target_has_record():
    logins = list_hosts_to_consult(
        OLD_RECORD,
        connected_ids={"a"},
        previous_logins=["root@b"],
        last=LastDeployment(["root@c"], generation=7),
        is_restore=True,
    )
    assert logins == ["root@b", "root@c"]


@pytest.mark.parametrize(
    ("state", "base_backup"),
    [
        (BackupState(saved=NOW), "1"),  # The last backup predates the restore.
        (BackupState(saved=NOW, generation=7), ""),  # The restored data has been backed up.
        (None, ""),  # The data host is unreachable.
    ],
)
def test_the_restored_backup_stays_the_default_only_until_a_newer_one_may_exist(state, base_backup):
    lineage = describe_lineage(
        replace(NEW_RECORD, restore=RESTORE),
        state,
        LastDeployment(),
        unreachable_logins=["root@b", "root@c"],
        is_from_copy=False,
    )
    # Only host c may have a newer generation, because the record already covers host b.
    assert (lineage.base_backup, lineage.unreachable_hosts) == (base_backup, ["root@c"])


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, RestoreAction.RESUME),
        ({"backup_id": "3f9c0a12ffff"}, RestoreAction.RESUME),
        ({"has_backup": True}, RestoreAction.REFUSE),
        ({"has_backup": True, "backup_id": "77"}, RestoreAction.START),
        ({"target_id": "a"}, RestoreAction.START),
        ({"is_older_checkout": True}, RestoreAction.START),
        ({"last": LastDeployment(generation=8)}, RestoreAction.START),
        ({"record": NEW_RECORD}, RestoreAction.START),
    ],
)
def test_only_an_unfinished_restore_without_newer_backups_is_resumed(changes, expected):
    """Backup 3f9c0a12 was being restored on host b. `has_backup` means that a newer one exists."""
    arguments = {
        "record": replace(
            NEW_RECORD, unfinished_restore="stead restore", restored_backup="3f9c0a12"
        ),
        "last": LastDeployment(),
        "backup_id": "",
        "target_id": "b",
        "has_backup": False,
        "is_older_checkout": False,
    }
    assert choose_restore_action(**arguments | changes) is expected


@five_hours_behind_utc()
def test_generations_do_not_depend_on_the_time_zone() -> None:
    assert format_generation(0) == 19700101000000


def test_the_users_machine_remembers_the_hosts_and_the_restored_backup():
    assert LastDeployment.from_record(OLD_RECORD) == LastDeployment(["root@a"])
    assert LastDeployment.from_record(replace(NEW_RECORD, restore=RESTORE)) == LastDeployment(
        ["root@b"], 7, "1"
    )


@pytest.mark.parametrize(
    ("record", "is_restore", "logins"),
    [
        (Record(), False, ["root@c"]),
        (OLD_RECORD, False, ["root@a"]),
        (NEW_RECORD, True, ["root@b"]),
    ],
)
def test_remembered_hosts_are_consulted_only_if_they_may_know_more(record, is_restore, logins):
    last = LastDeployment(["root@c"], generation=7)
    assert (
        list_hosts_to_consult(
            record, connected_ids=(), previous_logins=(), last=last, is_restore=is_restore
        )
        == logins
    )


@pytest.mark.parametrize(
    ("remembered", "state", "is_from_copy", "expected"),
    [
        (8, None, True, (8, "2", False)),
        (8, None, False, (8, "", False)),
        (7, None, True, (7, "1", False)),
        (7, BackupState(saved=NOW, generation=7), True, (7, "", True)),
        (7, BackupState(generation=7), False, (7, "1", False)),
    ],
)
def test_the_lineage_has_the_newest_known_generation(remembered, state, is_from_copy, expected):
    record, last = Record(generation=7, restore=RESTORE), LastDeployment([], remembered, "2")
    lineage = describe_lineage(record, state, last, ["root@c"], is_from_copy=is_from_copy)
    assert (lineage.generation, lineage.base_backup, lineage.is_in_use) == expected
    assert not lineage.unreachable_hosts


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({}, RestoreAction.RESUME),
        ({"at": "noon"}, RestoreAction.RESUME),
        ({"at": "latest"}, RestoreAction.START),
        ({"from_environment": "staging"}, RestoreAction.START),
    ],
)
def test_another_moment_or_source_starts_a_new_restore(options, expected):
    record = replace(
        NEW_RECORD, unfinished_restore="stead restore", restore=replace(RESTORE, target="noon")
    )
    assert (
        choose_restore_action(
            record,
            LastDeployment(generation=7),
            "",
            target_id="b",
            has_backup=False,
            is_older_checkout=False,
            **options,
        )
        is expected
    )


@pytest.mark.parametrize(
    ("history", "expected"), [("a0 a0 a0", "3"), ("a0 b7 b0", "2"), ("b7 c5", "1")]
)
def test_known_writers_and_older_generations_raise_no_doubt(history, expected):
    snapshots = make_snapshots(history)
    lineage = Lineage(generation=max(item.generation for item in snapshots), is_in_use=True)
    assert choose_backup("shop", snapshots, "", lineage).id == expected


@five_hours_behind_utc()
def test_an_error_lists_only_the_newest_backups():
    listing = format_listing(make_snapshots("x0 " + "b0 " * LISTED_BACKUPS_MAX))
    assert_mentions(listing, 2, "b", "2024-10-04T00:00:00Z")
    assert "x" not in listing
