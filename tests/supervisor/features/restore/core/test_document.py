"""Tests of the order and progress of a rollout restore.

A restore has one step (a rollout) per service group, and runs these steps in numbered stages.
"""

from __future__ import annotations

import dataclasses

from msgspec.structs import replace

from supervisor.cluster.rollout.core.document import Result
from supervisor.cluster.rollout.core.steps import RevisionId
from supervisor.features.restore.core.document import (
    Restore,
    RestoreStep,
    StepState,
    derive_step_state,
    find_intervening_rollout,
    parse_restore,
)
from supervisor.model.groups.stages import assign_stages
from tests.support.rollouts.history_records import (
    GROUP,
    make_history_record,
    make_rollout_revisions,
    make_target,
)

STEP = RestoreStep(
    group=GROUP, stage=1, target=make_target(2), rollout_id="r2", previewed_rollout_id="r1"
)


def test_group_is_restored_after_its_dependencies() -> None:
    """Dependencies through an unchanged group count too. Groups in a cycle share a stage."""
    binds = {"web": {"proxy"}, "proxy": {"api"}, "api": {"db", "queue"}, "queue": {"api"}}
    stages = assign_stages(
        {name: frozenset(dependencies) for name, dependencies in binds.items()},
        ["web", "queue", "api", "db", "mail"],
    )
    assert stages == {"db": 1, "mail": 1, "api": 2, "queue": 2, "web": 3}


def test_no_step_begins_before_its_stage_or_after_a_failure() -> None:
    def make_restore(*states: StepState) -> Restore:
        return Restore(
            id="a",
            target_time=1,
            steps=tuple(
                replace(STEP, stage=n, state=step_state)
                for n, step_state in zip((1, 1, 2), states, strict=True)
            ),
        )

    waiting, running, done, failed = StepState
    assert [step.stage for step in make_restore(waiting, waiting, waiting).due_steps] == [1, 1]
    assert not make_restore(done, running, waiting).due_steps
    assert [step.stage for step in make_restore(done, done, waiting).due_steps] == [2]
    assert [
        make_restore(failed, step_state, waiting).result for step_state in (running, waiting, done)
    ] == [
        "under way",
        "stopped",
        "stopped",
    ]
    # The document also round-trips through its stored form.
    document = replace(
        make_restore(done, failed, waiting),
        previous_states={GROUP: make_target(1)},
        policy={"max_unavailable": "2"},
        urgent=True,
    )
    assert parse_restore(make_history_record(document.body())) == document


def test_a_step_has_the_state_of_its_rollout() -> None:
    """`STEP` owns rollout 2. Each rollout has two revisions: [0] started and [1] finished."""
    before, step_rollout = make_rollout_revisions(1), make_rollout_revisions(2)
    assert derive_step_state(STEP, before)[0] is StepState.WAITING
    assert derive_step_state(STEP, [*before, step_rollout[0]])[0] is StepState.RUNNING
    assert (
        derive_step_state(STEP, [*before, *step_rollout, *make_rollout_revisions(3)])[0]
        is StepState.DONE
    )
    assert (
        derive_step_state(STEP, [*before, *make_rollout_revisions(2, Result.ABORTED)])[0]
        is StepState.FAILED
    )
    assert (
        # Rollout 3 replaced the step's rollout before it finished.
        derive_step_state(STEP, [*before, step_rollout[0], *make_rollout_revisions(3)])[0]
        is StepState.FAILED
    )


def test_step_waits_again_if_its_rollout_lost_a_race_with_the_previous_one() -> None:
    revisions = [
        make_rollout_revisions(1)[0],
        make_rollout_revisions(2)[0],
        # Rollout 1 finishes with the same revision number (3) that started rollout 2, and wins the
        # tie.
        dataclasses.replace(make_rollout_revisions(1)[1], revision_id=RevisionId(3, b"greater")),
    ]
    assert derive_step_state(STEP, revisions)[0] is StepState.WAITING
    assert find_intervening_rollout(STEP, revisions) is None


def test_rollout_by_stead_itself_does_not_count_as_intervening() -> None:
    other = dataclasses.replace(make_rollout_revisions(3)[0], author="bob@h1")
    assert find_intervening_rollout(STEP, [*make_rollout_revisions(1), other]) is other
    assert (
        find_intervening_rollout(
            STEP, [*make_rollout_revisions(1), dataclasses.replace(other, author="stead")]
        )
        is None
    )
