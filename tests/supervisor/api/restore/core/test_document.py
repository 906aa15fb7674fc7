"""The order and the progress of a restore."""

from __future__ import annotations

import dataclasses

from msgspec.structs import replace

from supervisor.api.restore.core.document import (
    Restore,
    RestoreStep,
    StepState,
    assign_stages,
    derive_step_state,
    find_intervening_rollout,
    parse_restore,
)
from supervisor.cluster.rollout.core.document import Result
from supervisor.cluster.rollout.core.steps import RevisionId
from tests.support.rollouts.history_records import GROUP, record, rollout, state

STEP = RestoreStep(
    group=GROUP, stage=1, target=state(2), rollout_id="r2", previewed_rollout_id="r1"
)


def test_a_group_comes_after_those_that_it_is_bound_to() -> None:
    """Also through a group that does not change. A cycle has one stage."""
    binds = {"web": {"proxy"}, "proxy": {"api"}, "api": {"db", "queue"}, "queue": {"api"}}
    found = assign_stages(
        {name: frozenset(each) for name, each in binds.items()},
        ["web", "queue", "api", "db", "mail"],
    )
    assert found == {"db": 1, "mail": 1, "api": 2, "queue": 2, "web": 3}


def test_no_step_begins_before_its_stage_or_after_a_failure() -> None:
    def restore(*states: StepState) -> Restore:
        return Restore(
            id="a",
            target_time=1,
            steps=tuple(
                replace(STEP, stage=n, state=each)
                for n, each in zip((1, 1, 2), states, strict=True)
            ),
        )

    waiting, running, done, failed = StepState
    assert [step.stage for step in restore(waiting, waiting, waiting).due_steps] == [1, 1]
    assert not restore(done, running, waiting).due_steps
    assert [step.stage for step in restore(done, done, waiting).due_steps] == [2]
    assert [restore(failed, each, waiting).result for each in (running, waiting, done)] == [
        "under way",
        "stopped",
        "stopped",
    ]
    made = replace(
        restore(done, failed, waiting),
        previous_states={GROUP: state(1)},
        policy={"max_unavailable": "2"},
        urgent=True,
    )
    assert parse_restore(record(made.body())) == made


def test_a_step_has_the_state_of_its_rollout() -> None:
    before, own = rollout(1), rollout(2)
    assert derive_step_state(STEP, before)[0] is StepState.WAITING
    assert derive_step_state(STEP, [*before, own[0]])[0] is StepState.RUNNING
    assert derive_step_state(STEP, [*before, *own, *rollout(3)])[0] is StepState.DONE
    assert derive_step_state(STEP, [*before, *rollout(2, Result.ABORTED)])[0] is StepState.FAILED
    assert derive_step_state(STEP, [*before, own[0], *rollout(3)])[0] is StepState.FAILED


def test_a_proposal_that_lost_to_the_end_of_the_rollout_before_is_repeated() -> None:
    revisions = [
        rollout(1)[0],
        rollout(2)[0],
        dataclasses.replace(rollout(1)[1], revision_id=RevisionId(3, b"greater")),
    ]
    assert derive_step_state(STEP, revisions)[0] is StepState.WAITING
    assert find_intervening_rollout(STEP, revisions) is None


def test_only_a_person_or_a_channel_changes_a_group_meanwhile() -> None:
    other = dataclasses.replace(rollout(3)[0], author="bob@h1")
    assert find_intervening_rollout(STEP, [*rollout(1), other]) is other
    assert (
        find_intervening_rollout(STEP, [*rollout(1), dataclasses.replace(other, author="stead")])
        is None
    )
