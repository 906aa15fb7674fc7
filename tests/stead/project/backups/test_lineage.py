"""Data of an older generation never decides, and only an unfinished restore is resumed."""

import pytest
from msgspec.structs import replace

from stead.project.backups.backup_catalog import Snapshot, choose_expired
from stead.project.backups.lineage import (
    LastDeployment,
    Lineage,
    RestoreAction,
    choose_backup,
    choose_next_generation,
    choose_restore_action,
    describe_lineage,
    find_newer_data,
    list_hosts_to_consult,
)
from steadlib.errors import ConflictError, NotFoundError
from supervisor.model.projects.backup_state import DAY_S, BackupState
from supervisor.model.projects.record import Deployment, Member, Record, Restore, pick_newest_record

NOW = 20_000 * DAY_S
RESTORE = Restore(id="shop-1", backup="1", release="shop/shop/1/1")
DEPLOYED = (Deployment(release=RESTORE.release),)
ON_A = Record(
    revision=900, hosts={"a": Member(login="root@a")}, data_host="a", deployments=DEPLOYED
)
ON_B = Record(
    revision=5,
    hosts={"b": Member(login="root@b")},
    data_host="b",
    generation=7,
    deployments=DEPLOYED,
)


def make(history: str) -> list[Snapshot]:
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
        ("a0 a0", Lineage(generation=7, base_backup="2"), "2"),
        ("a0 a0", Lineage(generation=7, base_backup="1"), None),
        ("a0 a0", Lineage(generation=7), None),
        ("a0 a0", Lineage(unreachable_hosts=["b"]), None),
        ("a0 b7", Lineage(is_in_use=True), None),  # The checkout lists an abandoned host.
        ("a0 b0 a0", Lineage(), None),
        ("a0 b7 c0", Lineage(), None),  # An older version of Stead moved the data to c.
    ],
)
def test_the_default_is_the_newest_backup_of_the_current_generation(history, lineage, expected):
    snapshots = make(history)
    assert choose_backup("shop", snapshots, "1", lineage).id == "1"
    if expected is None:
        with pytest.raises(ConflictError):
            choose_backup("shop", snapshots, "", lineage)
    else:
        assert choose_backup("shop", snapshots, "", lineage).id == expected


@pytest.mark.parametrize(("history", "backup_id"), [("", ""), ("a0", "f")])
def test_a_missing_backup_is_not_found(history, backup_id):
    with pytest.raises(NotFoundError):
        choose_backup("shop", make(history), backup_id, Lineage())


def test_backups_of_an_outdated_host_do_not_expire_the_current_ones():
    expired = choose_expired(make("a0 b7 b7 a0 a0 a0 a0 a0 a0"), NOW)
    assert {snapshot.id for snapshot in expired} == {"1", "4", "5", "6"}


def test_a_new_generation_is_higher_than_all_known_ones_whatever_the_clock_says():
    assert choose_next_generation([0], NOW) == 20241004000000
    assert choose_next_generation([0, 20991231000000], NOW) == 20991231000001


def test_a_record_of_an_older_generation_never_wins():
    assert pick_newest_record([ON_A, ON_B]) == ON_B


def test_the_laptop_or_the_backups_reveal_a_missed_restore():
    last, state = LastDeployment(["root@b"], 7), BackupState(newer_generation=7, newer_host="b")
    assert find_newer_data(ON_A, last, BackupState()) == (7, "root@b")
    assert find_newer_data(ON_A, LastDeployment(), state) == (7, "b")
    assert find_newer_data(ON_B, last, state) == find_newer_data(Record(), last, state) == (0, "")


def test_a_host_that_an_older_version_abandoned_never_wins():
    current = replace(ON_B, generation=0, abandoned=("root@a",))
    assert pick_newest_record([ON_A, current]) == current


def test_a_host_with_a_record_does_not_hide_the_hosts_that_it_replaces():
    logins = list_hosts_to_consult(
        ON_A,
        connected_ids={"a"},
        previous_logins=["root@b"],
        last=LastDeployment(["root@c"], 7),
        is_restore=True,
    )
    assert logins == ["root@b", "root@c"]


@pytest.mark.parametrize(
    ("state", "base_backup"),
    [
        (BackupState(saved=NOW), "1"),
        (BackupState(saved=NOW, generation=7), ""),
        (None, ""),
    ],
)
def test_the_restored_backup_stays_the_default_only_until_a_newer_one_may_exist(state, base_backup):
    lineage = describe_lineage(
        replace(ON_B, restore=RESTORE),
        state,
        LastDeployment(),
        ["root@b", "root@c"],
        is_from_copy=False,
    )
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
        ({"record": ON_B}, RestoreAction.START),
    ],
)
def test_only_an_unfinished_restore_without_newer_backups_is_resumed(changes, expected):
    arguments = {
        "record": replace(ON_B, unfinished_restore="stead restore", restored_backup="3f9c0a12"),
        "last": LastDeployment(),
        "backup_id": "",
        "target_id": "b",
        "has_backup": False,
        "is_older_checkout": False,
    }
    assert choose_restore_action(**arguments | changes) is expected
