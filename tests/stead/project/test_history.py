"""A project's history decides where a rollback leads, and detects forks and outdated clones."""

from random import Random

import pytest
from msgspec.structs import replace

from stead.project import history
from stead.project.configuration.project_file import Project
from steadlib.errors import ConflictError, NotFoundError
from steadlib.messages import to_plain
from supervisor.model.projects.record import Deployment, Record, State

PROJECT = Project(name="shop", database="postgresql")
FIRST = State(
    command="up", deployment=Deployment(release="v1"), settings={"memory": "1"}, hosts=("web1",)
)
CHANGES = {
    "code": lambda state, n: replace(state, deployment=Deployment(release=f"v{n}")),
    "variable": lambda state, n: replace(state, variables={"env": {"MODE": str(n)}}),
    "host": lambda state, n: replace(state, hosts=(*state.hosts, f"web{n}")),
    "setting": lambda state, n: replace(state, settings={"memory": str(n)}),
    "restore": lambda state, n: replace(state, generation=n),
}


def build(*changes, by="ann"):
    states = history.append_state((), FIRST)
    for number, change in enumerate(changes, start=2):
        states = history.append_state(states, replace(CHANGES[change](states[-1], number), by=by))
    return states


@pytest.mark.parametrize(
    ("changes", "target"),
    [(["code"], 1), (["code", "variable"], 2), (["code", "host"], 1), (["restore", "code"], 2)],
)
def test_a_rollback_returns_to_the_state_before_the_last_change(changes, target):
    assert history.choose_rollback_target(PROJECT, build(*changes), None).number == target


@pytest.mark.parametrize("changes", [[], ["host"], ["code", "restore"], ["code", "setting"]])
def test_a_rollback_refuses_rather_than_reverting_an_earlier_change(changes):
    with pytest.raises(ConflictError):
        history.choose_rollback_target(PROJECT, build(*changes), None)


def test_a_number_selects_a_state_of_the_current_data():
    states = build("restore", "code", "variable")
    assert history.choose_rollback_target(PROJECT, states, 2).number == 2
    with pytest.raises(ConflictError):
        history.choose_rollback_target(PROJECT, states, 1)
    with pytest.raises(NotFoundError):
        history.choose_rollback_target(PROJECT, states, 9)


def test_a_long_history_keeps_its_newest_states_linked():
    rng = Random(1)
    states = build(*rng.choices(list(CHANGES), k=50))
    assert [state.number for state in states] == list(range(32, 52))
    assert [state.parent for state in states[1:]] == [*map(history.hash_state, states[:-1])]
    assert history.append_state(states, replace(states[-1], by="bob", command="")) == states
    assert Record.from_wire(to_plain(Record(states=states))).states == states


def test_a_host_that_is_behind_is_not_a_fork():
    states = build("code", "variable")
    assert not history.is_fork(states, build("code"))
    assert history.is_fork(states, build("variable", by="bob"))


def test_a_rollback_keeps_what_depends_on_the_hosts():
    old = {"host": "127.0.0.1", "env": {"MODE": "old", "DATABASE_URL": "a"}, "a.b": {"c": 1}}
    new = {"host": "::", "env": {"NEW": "1", "DATABASE_URL": "b"}, "redis": {"password": "x"}}
    assert history.replace_variables(PROJECT, new, history.extract_variables(PROJECT, old)) == {
        "host": "::",
        "env": {"MODE": "old", "DATABASE_URL": "b"},
        "a.b": {"c": 1},
        "redis": {"password": "x"},
    }


def test_the_source_of_the_settings_changes_only_with_them():
    source = Deployment(release="", by="bob")
    states = build()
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
    source = Deployment(release="", by="ann", commit="a", dirty=True)
    assert history.is_outdated_clone(Deployment(release="", **checkout), source, relation) is (
        is_outdated
    )
