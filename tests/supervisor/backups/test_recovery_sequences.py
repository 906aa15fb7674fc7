"""Model-based tests with random sequences of backups, outages and restores.

The invariants are asserted in recovery_model.py and archive_model.py. The helper functions here
each inject a bug into the production code, to prove that the models detect it.
"""

import pytest
from msgspec.structs import replace

from stead.hosts import backup_copy
from supervisor.backups import restore_choice
from supervisor.model.backups.backup_state import BackupState
from tests.support.projects import lineage
from tests.support.projects.archive_model import run_archive_sequence
from tests.support.projects.recovery_model import run_sequence

SEEDS = range(1000)


def test_no_sequence_loses_data_or_hides_a_failure():
    restores = sum(len(run_sequence(seed).bases) for seed in SEEDS)
    # Check that the sequences contain enough restores to be meaningful.
    assert restores > 2 * len(SEEDS)


def trust_the_record_of_the_target(monkeypatch):
    original = lineage.list_hosts_to_consult

    def list_hosts(record, **arguments):
        if record.hosts:
            arguments |= {"previous_logins": [], "last": lineage.LastDeployment()}
        return original(record, **arguments)

    monkeypatch.setattr(lineage, "list_hosts_to_consult", list_hosts)


def skip_tests_after_failure(monkeypatch):
    original = BackupState.needs_test
    monkeypatch.setattr(
        BackupState,
        "needs_test",
        lambda state, now_s: original(replace(state, problem="", tests={}), now_s),
    )


def resume_despite_newer_backups(monkeypatch):
    original = lineage.choose_restore_action
    monkeypatch.setattr(
        lineage,
        "choose_restore_action",
        lambda *arguments, **options: original(*arguments, **options | {"has_backup": False}),
    )


def always_mirror(monkeypatch):
    monkeypatch.setattr(
        backup_copy, "choose_copy_action", lambda *_, **__: backup_copy.CopyAction.MIRROR
    )


@pytest.mark.parametrize(
    "inject_bug",
    [
        trust_the_record_of_the_target,
        skip_tests_after_failure,
        resume_despite_newer_backups,
        always_mirror,
    ],
)
def test_model_detects_injected_bug(monkeypatch, inject_bug):
    inject_bug(monkeypatch)
    with pytest.raises(AssertionError) as raised:
        [run_sequence(seed) for seed in SEEDS]
    print(raised.value, raised.value.__notes__[0].splitlines()[0])


def test_point_in_time_restores_always_return_requested_data():
    replays = sum(run_archive_sequence(seed).replay_count for seed in SEEDS)
    assert replays > len(SEEDS)


def take_the_nearest_log(monkeypatch):
    def find_log_end(sources, generation, **_):
        return next(iter(restore_choice.list_logs(sources, None, generation)), None)

    monkeypatch.setattr(restore_choice, "find_log_end", find_log_end)


def trust_a_returned_host(monkeypatch):
    monkeypatch.setattr(restore_choice, "is_replaced", lambda *_: False)


def ignore_gaps(monkeypatch):
    monkeypatch.setattr(
        restore_choice, "find_log_at", lambda sources, _: restore_choice.find_log_end(sources, 0)
    )


def search_only_one_log(monkeypatch):
    original = restore_choice.find_log_at
    monkeypatch.setattr(
        restore_choice, "find_log_at", lambda sources, moment: original(sources[:1], moment)
    )


def resume_despite_another_moment(monkeypatch):
    original = lineage.choose_restore_action
    monkeypatch.setattr(
        lineage,
        "choose_restore_action",
        lambda *arguments, **options: original(*arguments, **options | {"at": ""}),
    )


@pytest.mark.parametrize(
    "inject_bug",
    [
        take_the_nearest_log,
        trust_a_returned_host,
        ignore_gaps,
        search_only_one_log,
        resume_despite_another_moment,
    ],
)
def test_archive_model_detects_injected_bug(monkeypatch, inject_bug):
    inject_bug(monkeypatch)
    with pytest.raises(AssertionError) as raised:
        [run_archive_sequence(seed) for seed in SEEDS]
    print(raised.value, raised.value.__notes__[0].splitlines()[0])
