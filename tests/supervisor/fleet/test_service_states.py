"""The table of what a host does with one service, checked for every possible observation."""

from itertools import product

import pytest
from msgspec.structs import replace

from supervisor.fleet.core.service_states import (
    RULES,
    Action,
    Observation,
    State,
    classify,
)
from supervisor.fleet.core.status_types import Convergence

MANAGED = Observation(is_loaded=True, was_managed=True, is_untouched=True, has_expected_spec=True)
ASSIGNED, REMOVED = replace(MANAGED, is_assigned=True), replace(MANAGED, is_removed=True)


@pytest.fixture(scope="module")
def observations_by_state():
    names, by_state = Observation.__struct_fields__, {}
    for values in product((False, True), repeat=len(names)):
        seen = Observation(**dict(zip(names, values, strict=True)))
        by_state.setdefault(classify(seen), []).append(seen)
    return by_state


def test_every_observation_has_a_state_and_every_state_has_a_rule(observations_by_state):
    assert observations_by_state.keys() == RULES.keys() == set(State)
    assert {rule.action for rule in RULES.values()} == set(Action)


def test_every_state_that_has_not_converged_is_explained():
    for rule in RULES.values():
        assert rule.reason or rule.convergence is Convergence.CONVERGED
        assert (
            rule.remedy
            or rule.next_step
            or rule.convergence not in (Convergence.MANUAL, Convergence.STOPPED)
        )


@pytest.mark.parametrize(
    ("action", "required", "forbidden"),
    [
        (
            Action.UNLOAD,
            ["is_loaded", "is_removed", "was_managed", "is_untouched"],
            ["is_assigned", "is_retained", "lacks_successor", "is_unloading"],
        ),
        (Action.LOAD, ["is_assigned", "is_due"], ["is_loaded", "is_unloading"]),
        (Action.ADOPT, ["is_assigned", "is_loaded", "has_expected_spec"], ["is_unloading"]),
    ],
)
def test_no_action_is_taken_without_its_conditions(
    observations_by_state, action, required, forbidden
):
    states = {state for state, rule in RULES.items() if rule.action is action} - {State.STRAY}
    for seen in (seen for state in states for seen in observations_by_state[state]):
        assert all(getattr(seen, name) for name in required), seen
        assert not any(getattr(seen, name) for name in forbidden), seen


def test_an_assigned_service_is_unloaded_only_to_leave_a_stray_group(observations_by_state):
    assert RULES[State.STRAY].action is Action.UNLOAD
    for seen in observations_by_state[State.STRAY]:
        required = ("is_assigned", "is_loaded", "was_managed", "is_untouched", "is_stray")
        assert all(getattr(seen, name) for name in required), seen
        assert not seen.is_unloading, seen


@pytest.mark.parametrize(
    ("base", "fields", "action", "convergence"),
    [
        (ASSIGNED, {}, Action.NONE, "converged"),
        (ASSIGNED, {"is_loaded": False}, Action.LOAD, "pending"),
        (ASSIGNED, {"is_loaded": False, "is_due": False}, Action.NONE, "pending"),
        (ASSIGNED, {"is_unloading": True}, Action.NONE, "pending"),
        (ASSIGNED, {"was_managed": False}, Action.ADOPT, "pending"),
        (ASSIGNED, {"is_untouched": False}, Action.ADOPT, "pending"),
        (ASSIGNED, {"was_managed": False, "has_expected_spec": False}, Action.NONE, "manual"),
        (ASSIGNED, {"is_untouched": False, "has_expected_spec": False}, Action.NONE, "manual"),
        (ASSIGNED, {"has_expected_spec": False}, Action.NONE, "failed"),
        (ASSIGNED, {"is_behind": True}, Action.WATCH_ROLLOUT, "pending"),
        (ASSIGNED, {"is_starting": True}, Action.WATCH_START, "pending"),
        (ASSIGNED, {"is_starting": True, "is_stopped_by_hand": True}, Action.NONE, "stopped"),
        (ASSIGNED, {"is_started_by_hand": True}, Action.NONE, "manual"),
        (REMOVED, {}, Action.UNLOAD, "pending"),
        (REMOVED, {"is_retained": True}, Action.NONE, "converged"),
        (REMOVED, {"lacks_successor": True}, Action.NONE, "pending"),
        (REMOVED, {"is_removed": False}, Action.DISOWN, "manual"),
        (REMOVED, {"is_untouched": False}, Action.DISOWN, "manual"),
        (REMOVED, {"was_managed": False}, Action.FORGET, "converged"),
        (REMOVED, {"is_loaded": False}, Action.FORGET, "converged"),
    ],
)
def test_an_observation_decides_the_action_and_the_status(base, fields, action, convergence):
    rule = RULES[classify(replace(base, **fields))]
    assert (rule.action, rule.convergence) == (action, convergence)
