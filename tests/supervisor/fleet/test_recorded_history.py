"""A converted project keeps its history, and rolls back only where that was possible before."""

import pytest
from msgspec.structs import replace

from steadlib.errors import ConflictError
from supervisor.fleet.core import project_history
from supervisor.fleet.core.project_history import Aspect, Command, choose_target
from supervisor.fleet.core.project_record import Deployment, FailedDeployment, Record, State
from supervisor.fleet.core.recorded_history import find_newest_checkout, import_history
from supervisor.model.groups.config import ConfigDocument

FIRST, SECOND = (
    Deployment(release=f"a/shop/1/{n}", commit=str(n) * 40, committed_at=n, started_at=10 * n)
    for n in (1, 2)
)
RELEASES = {FIRST.release, SECOND.release}
CONFIGS = [ConfigDocument(7, 'env.MOOD = "calm"'), ConfigDocument(6, 'env.MOOD = "fine"')]


def build_state(number, command, deployment, mood, **fields):
    config = {"env": {"MOOD": mood}}
    return State(
        number=number, command=command, at=99, deployment=deployment, config=config, **fields
    )


STATES = (
    build_state(4, "up", FIRST, "gone"),
    build_state(5, "set", FIRST, "fine"),
    build_state(6, "up", SECOND, "fine"),
    build_state(7, "set", SECOND, "calm"),
)


def test_each_state_keeps_its_number_its_change_and_its_configuration():
    entries = import_history(Record(states=STATES), CONFIGS, {})
    assert [(item.number, item.describe_change()) for item in entries] == [
        (4, ""),
        (5, "MOOD"),
        (6, "code"),
        (7, "MOOD"),
    ]
    assert [item.config for item in entries[1:]] == [CONFIGS[1].id, CONFIGS[1].id, CONFIGS[0].id]
    assert not any(entries[0].config.matches(config.id) for config in CONFIGS)
    assert entries[2].at == SECOND.started_at  # `restore --before-release` returns to this time.
    assert choose_target("shop", entries, None, RELEASES).number == 6


def test_no_rollback_crosses_a_restore_or_follows_a_failure():
    restored = replace(STATES[-1], command="restore", generation=20260101)
    entries = import_history(Record(states=(*STATES[:-1], restored), generation=20260101), [], {})
    assert entries[-1].generation == 0
    with pytest.raises(ConflictError):
        choose_target("shop", entries, 6, RELEASES)

    failure = FailedDeployment(after=7, command="up", by="ann", at=100, deployment=FIRST)
    entries = import_history(Record(states=STATES, failures=(failure,)), CONFIGS, {})
    with pytest.raises(ConflictError):
        choose_target("shop", entries, None, RELEASES)


def test_the_conversion_itself_is_no_change_but_the_next_edit_is():
    entries = import_history(Record(states=STATES), CONFIGS, {})
    converted = replace(entries[-1], command=Command.UP, digests={Aspect.SETTINGS: "a"})
    entries = project_history.append(entries, converted, [])
    assert len(entries) == len(STATES)
    edited = replace(converted, digests={Aspect.SETTINGS: "b"})
    assert project_history.append(entries, edited, [])[-1].aspects == (Aspect.SETTINGS,)


def test_a_clone_must_include_the_later_of_the_code_and_the_settings():
    state = build_state(1, "host add", FIRST, "fine", settings_source=SECOND)
    assert find_newest_checkout(Record(states=(state,))).commit == SECOND.commit
    assert find_newest_checkout(Record()) is None
