"""Generated sequences of backups, outages and restores keep the promises in recovery_model.py."""

import pytest
from msgspec.structs import replace

from stead.project.backups import backup_copy, lineage
from stead.project.restoring import choice
from supervisor.model.projects.backup_state import BackupState
from tests.support.projects.archive_model import run_archive_sequence
from tests.support.projects.recovery_model import run_sequence

SEEDS = range(1000)


def test_no_sequence_loses_data_or_hides_a_failure():
    restores = sum(len(run_sequence(seed).bases) for seed in SEEDS)
    assert restores > 2 * len(SEEDS)


def trust_the_record_of_the_target(patch):
    original = lineage.list_hosts_to_consult

    def list_hosts(record, **arguments):
        if record.hosts:
            arguments |= {"previous_logins": [], "last": lineage.LastDeployment()}
        return original(record, **arguments)

    patch.setattr(lineage, "list_hosts_to_consult", list_hosts)


def skip_tests_after_failure(patch):
    original = BackupState.needs_test
    patch.setattr(
        BackupState,
        "needs_test",
        lambda state, now_s: original(replace(state, problem="", tests={}), now_s),
    )


def resume_despite_newer_backups(patch):
    original = lineage.choose_restore_action
    patch.setattr(
        lineage,
        "choose_restore_action",
        lambda *arguments, **options: original(*arguments, **options | {"has_backup": False}),
    )


def always_mirror(patch):
    patch.setattr(backup_copy, "choose_copy_action", lambda *_, **__: backup_copy.CopyAction.MIRROR)


@pytest.mark.parametrize(
    "plant",
    [
        trust_the_record_of_the_target,
        skip_tests_after_failure,
        resume_despite_newer_backups,
        always_mirror,
    ],
)
def test_a_planted_fault_is_found(monkeypatch, plant):
    plant(monkeypatch)
    with pytest.raises(AssertionError) as raised:
        [run_sequence(seed) for seed in SEEDS]
    print(raised.value, raised.value.__notes__[0].splitlines()[0])


def test_no_sequence_with_a_log_archive_restores_other_data_than_requested():
    replays = sum(run_archive_sequence(seed).replay_count for seed in SEEDS)
    assert replays > len(SEEDS)


def take_the_nearest_log(patch):
    def find_log_end(sources, generation, **_):
        return next(iter(choice.list_logs(sources, None, generation)), None)

    patch.setattr(choice, "find_log_end", find_log_end)


def trust_a_returned_host(patch):
    patch.setattr(choice, "is_replaced", lambda *_: False)


def ignore_gaps(patch):
    patch.setattr(choice, "find_log_at", lambda sources, _: choice.find_log_end(sources, 0))


def search_only_one_log(patch):
    original = choice.find_log_at
    patch.setattr(choice, "find_log_at", lambda sources, moment: original(sources[:1], moment))


def resume_despite_another_moment(patch):
    original = lineage.choose_restore_action
    patch.setattr(
        lineage,
        "choose_restore_action",
        lambda *arguments, **options: original(*arguments, **options | {"at": ""}),
    )


@pytest.mark.parametrize(
    "plant",
    [
        take_the_nearest_log,
        trust_a_returned_host,
        ignore_gaps,
        search_only_one_log,
        resume_despite_another_moment,
    ],
)
def test_a_planted_fault_in_the_use_of_the_log_is_found(monkeypatch, plant):
    plant(monkeypatch)
    with pytest.raises(AssertionError) as raised:
        [run_archive_sequence(seed) for seed in SEEDS]
    print(raised.value, raised.value.__notes__[0].splitlines()[0])
