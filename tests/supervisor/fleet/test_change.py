"""The actions that carry a change forward, and those that undo it after a failure.

Unless a test says otherwise, the groups db, api and web change in this order.
"""

from itertools import product

import pytest
from msgspec.structs import replace

from supervisor.cluster.rollout.core.fleet_mark import StepState
from supervisor.fleet.core.change import (
    Change,
    ChangeProgress,
    GroupStep,
    RetainedService,
    StepAction,
    StepProgress,
)
from supervisor.model.groups.config import ConfigId
from tests.support.explanations import assert_mentions

CHANGE = Change(id="change", revision=1)
FAILURES = {"failed", "returning", "returned", "stays"}


def build_step(
    group,
    stage,
    state,
    *,
    has_hosts=True,
    has_left_base=None,
    reason="",
    is_cancelled=False,
    **fields,
):
    """By default, a group has left its base once its step has succeeded, and until it is back."""
    if has_left_base is None:
        has_left_base = state in ("done", "returning", "stays")
    step = GroupStep(
        id=group, group=group, stage=stage, config=ConfigId(2), base_config=ConfigId(1), **fields
    )
    return StepProgress(
        step=step,
        state=StepState(state),
        reason=reason,
        is_cancelled=is_cancelled,
        has_hosts=has_hosts,
        has_left_base=has_left_base,
    )


def build_progress(*steps):
    return ChangeProgress(CHANGE, steps)


def build_tiers(states, **fields_by_group):
    tiers = enumerate(zip(("db", "api", "web"), states.split(), strict=True), start=1)
    steps = (
        build_step(group, stage, state, **fields_by_group.get(group, {}))
        for stage, (group, state) in tiers
    )
    return build_progress(*steps)


@pytest.mark.parametrize(
    ("states", "actions"),
    [
        ("waiting waiting waiting", {"db": StepAction.BEGIN}),
        ("starting waiting waiting", {"db": StepAction.CONFIRM}),
        ("running waiting waiting", {"db": StepAction.WATCH}),
        ("done waiting waiting", {"api": StepAction.BEGIN}),
        ("running done waiting", {"db": StepAction.WATCH}),
        ("done done running", {"web": StepAction.WATCH}),
        ("done done done", {}),
    ],
)
def test_a_step_begins_when_all_earlier_stages_are_done(states, actions):
    assert build_tiers(states).list_actions() == actions


@pytest.mark.parametrize(
    ("states", "actions", "is_returning"),
    [
        ("failed waiting waiting", {}, False),
        ("done failed waiting", {"db": StepAction.RETURN}, True),
        ("done done failed", {"api": StepAction.RETURN}, True),
        ("done returning failed", {"api": StepAction.WATCH}, True),
        ("done returned failed", {"db": StepAction.RETURN}, True),
        ("returned returned failed", {}, False),
        ("done failed running", {"web": StepAction.CANCEL}, True),
        ("done stays failed", {"db": StepAction.RETURN}, True),
        ("stays returned failed", {}, False),
    ],
)
def test_after_a_failure_the_groups_return_in_reverse_order(states, actions, is_returning):
    progress = build_tiers(states)
    assert (progress.list_actions(), progress.is_returning) == (actions, is_returning)


@pytest.mark.parametrize(
    ("states", "api", "returning"),
    [
        pytest.param("done done failed", {"may_return": False}, "db", id="base-did-not-work"),
        pytest.param("done done failed", {"has_hosts": False}, "db", id="no-hosts"),
        pytest.param("done done failed", {"has_left_base": False}, "db", id="still-at-its-base"),
        pytest.param("done failed waiting", {"has_left_base": True}, "api", id="failed-off-base"),
        pytest.param("done waiting failed", {"has_left_base": True}, "db", id="moved-by-hand"),
        pytest.param(
            "done waiting failed",
            {"has_left_base": True, "is_ahead": True},
            "api",
            id="moved-by-an-earlier-change",
        ),
    ],
)
def test_only_a_group_that_a_change_has_moved_from_a_working_base_returns(states, api, returning):
    assert build_tiers(states, api=api).list_actions() == {returning: StepAction.RETURN}


@pytest.mark.parametrize(
    ("state", "other_state", "move"),
    [("waiting", "running", StepAction.BEGIN), ("running", "failed", StepAction.CANCEL)],
)
def test_the_groups_of_one_stage_run_and_fail_together(state, other_state, move):
    progress = build_progress(build_step("api", 1, state), build_step("web", 1, other_state))
    assert progress.list_actions()["api"] is move


@pytest.mark.parametrize("is_addition", [False, True])
def test_a_repair_is_not_cancelled_and_delays_no_return(is_addition):
    """Its rollout may wait for an approval or a window without end."""
    web = {"may_return": False, "is_addition": is_addition}
    progress = build_tiers("done failed running", web=web)
    assert progress.list_actions() == {"web": StepAction.WATCH, "db": StepAction.RETURN}


@pytest.mark.parametrize("state", ["waiting", "starting"])
def test_a_group_without_hosts_delays_nothing(state):
    absent = {"has_hosts": False}
    assert (
        build_tiers(f"{state} waiting waiting", db=absent).list_actions()["api"] is StepAction.BEGIN
    )
    progress = build_tiers(f"{state} done done", db=absent)
    assert (progress.is_complete, progress.is_done) == (True, False)


@pytest.mark.parametrize(
    ("states", "addition", "actions"),
    [
        ("done failed waiting", "db", {}),
        ("starting failed waiting", "db", {"db": StepAction.CONFIRM}),
        ("done failed waiting", "web", {"db": StepAction.RETURN}),
        ("returned failed waiting", "web", {"web": StepAction.BEGIN}),
        ("returned failed done", "web", {}),
        ("failed waiting waiting", "db", {}),
    ],
)
def test_an_addition_is_made_despite_a_failure_and_never_returns(states, addition, actions):
    fields = {addition: {"is_addition": True, "may_return": False}}
    assert build_tiers(states, **fields).list_actions() == actions


def test_no_combination_of_states_mixes_the_directions_or_removes_too_early():
    for states in product(StepState, repeat=3):
        progress = build_tiers(" ".join(states))
        has_failed = not FAILURES.isdisjoint(states)
        forbidden = (
            {StepAction.BEGIN, StepAction.CONFIRM}
            if has_failed
            else {StepAction.CANCEL, StepAction.RETURN}
        )
        assert progress.has_failed is has_failed, states
        assert forbidden.isdisjoint(progress.list_actions().values()), states
        assert progress.is_complete is (set(states) == {StepState.DONE}), states


def test_a_failure_is_blamed_on_the_group_that_failed_by_itself():
    text = build_tiers(
        "stays failed failed",
        db={"reason": "data"},
        api={"reason": "stopped", "is_cancelled": True},
        web={"reason": "crashed, which takes more words to explain"},
    ).describe_failure()
    assert_mentions(text, "web", "crashed")
    assert {"db", "api"}.isdisjoint(text.split())
    assert_mentions(build_tiers("failed waiting waiting").describe_failure())


def test_the_removals_name_each_service_and_all_keys_together():
    services = {"cache": RetainedService("", ())}
    change = replace(CHANGE, retained_services=services, retained_keys=("first", "second"))
    assert (CHANGE.list_removals(), change.list_removals()) == ([], ["cache", "origin_keys"])


@pytest.mark.parametrize(
    ("is_addition", "state"), [(False, StepState.STAYS), (True, StepState.DONE)]
)
def test_only_an_existing_client_keeps_its_server_from_returning(is_addition, state):
    def build(group, step_state, **fields):
        step = GroupStep(
            id=group, group=group, stage=0, config=ConfigId(2), base_config=ConfigId(1), **fields
        )
        return StepProgress(step=step, state=step_state, has_left_base=True)

    client = {"servers": ("db.default",), "may_return": False, "is_addition": is_addition}
    steps = (
        build("db.default", StepState.DONE),
        build("worker.default", StepState.DONE, **client),
        build("shop.default", StepState.FAILED),
    )
    progress = ChangeProgress(Change(id="1", revision=1), steps).hold_servers()
    assert progress.steps[0].state is state
