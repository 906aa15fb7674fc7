"""Tests of a project's deployment history: rollback targets, forks and outdated git clones.

The history is a chain of numbered states, each with the release, variables, settings and hosts.
"""

from random import Random

import pytest
from msgspec.structs import replace

from stead.cli.project.releases import build_rows
from stead.clones import is_outdated_clone
from stead.files.project_file import Project
from stead.project import history
from steadlib.errors import ConflictError, NotFoundError
from steadlib.messages import to_plain
from supervisor.fleet.core.project_record import Deployment, FailedDeployment, Record, State

PROJECT = Project(name="shop", database="postgresql")
FIRST_STATE = State(
    command="up", deployment=Deployment(release="v1"), settings={"memory": "1"}, hosts=("web1",)
)
CHANGES = {
    "code": lambda state, n: replace(state, deployment=Deployment(release=f"v{n}")),
    "variable": lambda state, n: replace(state, config={"env": {"MODE": str(n)}}),
    "rollback": lambda state, n: replace(state, command="rollback", config={}),
    "host": lambda state, n: replace(state, hosts=(*state.hosts, f"web{n}")),
    "setting": lambda state, n: replace(state, settings={"memory": str(n)}),
    "restore": lambda state, n: replace(state, generation=n),
}


def build_history(*changes, by="ann"):
    """Return a history that starts with FIRST_STATE and has one more state for each change."""
    states = history.append_state((), FIRST_STATE)
    for number, change in enumerate(changes, start=2):
        states = history.append_state(states, replace(CHANGES[change](states[-1], number), by=by))
    return states


@pytest.mark.parametrize(
    ("changes", "target"),
    [(["code"], 1), (["code", "variable"], 2), (["code", "host"], 1), (["restore", "code"], 2)],
)
def test_a_rollback_returns_to_the_state_before_the_last_change(changes, target):
    """States are numbered from 1. Adding a host does not count as a change to roll back."""
    assert (
        history.choose_rollback_target(PROJECT, build_history(*changes), number=None).number
        == target
    )


@pytest.mark.parametrize(
    "changes", [[], ["host"], ["code", "restore"], ["code", "setting"], ["variable", "rollback"]]
)
def test_a_rollback_refuses_rather_than_reverting_an_earlier_change(changes):
    with pytest.raises(ConflictError):
        history.choose_rollback_target(PROJECT, build_history(*changes), number=None)


def test_an_interrupted_rollback_is_not_reverted_by_the_next_one():
    """A state without a command was left by an interrupted command.

    It counts as a rollback if it returns to the earlier state, and as a normal change otherwise.
    """
    states = history.append_state(build_history("code"), replace(FIRST_STATE, command=""))
    with pytest.raises(ConflictError):
        history.choose_rollback_target(PROJECT, states, number=None)
    changed = replace(FIRST_STATE, command="", deployment=Deployment(release="new"))
    states = history.append_state(states, changed)
    assert history.choose_rollback_target(PROJECT, states, number=None).number == 3


def test_rollback_to_number_cannot_cross_a_restore():
    states = build_history("restore", "code", "variable")
    assert history.choose_rollback_target(PROJECT, states, number=2).number == 2
    with pytest.raises(ConflictError):
        history.choose_rollback_target(PROJECT, states, number=1)
    with pytest.raises(NotFoundError):
        history.choose_rollback_target(PROJECT, states, number=9)


def test_a_long_history_keeps_its_newest_states_linked():
    rng = Random(1)
    states = build_history(*rng.choices(["code", "variable", "host"], k=50))
    # The last 20 of the 51 states are kept.
    assert [state.number for state in states] == list(range(32, 52))
    assert [state.parent for state in states[1:]] == [*map(history.hash_state, states[:-1])]
    # A state that changes nothing is not appended.
    assert history.append_state(states, replace(states[-1], by="bob", command="")) == states
    assert Record.from_wire(to_plain(Record(states=states))).states == states


def test_a_host_that_is_behind_is_not_a_fork():
    states = build_history("code", "variable")
    assert not history.is_fork(states, build_history("code"))
    assert history.is_fork(states, build_history("variable", by="bob"))


@pytest.mark.parametrize(("command", "url"), [("up", "new"), ("set", "old")])
def test_a_rollback_keeps_the_managed_keys_unless_the_user_has_set_them(command, url):
    """Stead manages `host`, `web` and DATABASE_URL. Only a change by `stead set` is the user's."""
    old = {"host": "127.0.0.1", "env": {"MODE": "old", "DATABASE_URL": "old"}, "a.b": {"c": 1}}
    moved = {**old, "host": "::", "web": {"domains": ["shop.test"]}}
    changed = {**moved, "env": {"NEW": "1", "DATABASE_URL": "new"}}
    states = [
        replace(FIRST_STATE, number=1, config=old),
        replace(FIRST_STATE, number=2, config=moved, command="host add"),
        replace(FIRST_STATE, number=3, config=changed, command=command),
    ]
    expected = {**moved, "env": {"MODE": "old", "DATABASE_URL": url}}
    assert history.build_rollback_config(states, states[0]) == expected
    assert history.choose_rollback_target(PROJECT, states, number=None).number == 2


def test_settings_source_is_updated_only_when_settings_change():
    source = Deployment(release="", by="bob")
    states = build_history()
    for change, expected in (("variable", ""), ("setting", "bob")):
        new = replace(CHANGES[change](states[-1], 7), settings_source=source)
        assert history.append_state(states, new)[-1].settings_source.by == expected


@pytest.mark.parametrize(
    ("checkout", "relation", "is_outdated"),
    [
        ({"by": "bob", "commit": "a"}, "included", True),
        ({"by": "bob", "commit": "a", "dirty": True}, "included", False),
        ({"by": "ann", "commit": "a"}, "included", False),
        ({"by": "bob", "commit": "b"}, "included", False),
        ({"by": "bob", "commit": "c"}, "unknown", True),
    ],
)
def test_a_clone_is_outdated_if_it_lacks_a_colleagues_settings(checkout, relation, is_outdated):
    """Ann deployed the settings from commit a with uncommitted edits (`dirty`).

    A colleague's clean checkout of the same commit cannot have those edits. `relation` says whether
    commit a is an ancestor of the checkout ("included") or missing from the clone ("unknown").
    """
    source = Deployment(release="", by="ann", commit="a", dirty=True)
    assert is_outdated_clone(Deployment(release="", **checkout), source, relation) is (is_outdated)


def test_failed_deployments_are_listed_in_order_but_the_current_state_stays_first_in_json():
    deployment = Deployment(release="shop/shop/1.0/20260101000000")
    record = Record(
        states=tuple(State(number=number, deployment=deployment) for number in (1, 2)),
        failures=tuple(
            FailedDeployment(after=after, command="up", by=by, at=0, deployment=deployment)
            for after, by in ((0, "ann"), (2, "bob"), (2, "cay"))
        ),
    )
    # The newest row is first. A failure has no number, so its author identifies it here.
    rows = build_rows(record, nests_failures=False)
    assert [row.number or row.by for row in rows] == ["cay", "bob", 2, 1, "ann"]
    # For JSON, each failure is nested in the state that it followed.
    rows = build_rows(record, nests_failures=True)
    assert [(row.number, len(row.failed_after)) for row in rows] == [(2, 2), (1, 0)]
