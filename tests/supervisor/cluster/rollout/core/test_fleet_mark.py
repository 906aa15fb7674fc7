"""How a rollout records and decides a step of a fleet's change."""

from dataclasses import replace

import pytest

from steadlib.limits import ROLLOUT_REASON_MAX
from steadlib.wire import decode, encode
from supervisor.cluster.rollout.core import document
from supervisor.cluster.rollout.core.document import Mode, Result, RolloutOutcome
from supervisor.cluster.rollout.core.fleet_mark import FleetMark, StepState
from supervisor.cluster.rollout.core.steps import RolloutStep
from tests.support.explanations import assert_mentions
from tests.support.rollouts.decision_inputs import IDS, ROLLOUT
from tests.support.rollouts.records import make_rollout_record

FAILURES = [Result.ROLLED_BACK, Result.FAILED, Result.ABORTED]


def build_mark(state, reason=""):
    return FleetMark(step_id="step", revision=3, state=StepState(state), reason=reason)


def read_rollout(body):
    return document.read(make_rollout_record(body), ROLLOUT.group)


@pytest.mark.parametrize(
    ("state", "success", "failure"),
    [("running", "done", "failed"), ("returning", "returned", "stays")],
)
def test_the_result_of_a_rollout_decides_its_step(state, success, failure):
    rollout = replace(ROLLOUT, mark=build_mark(state))
    assert rollout.settled_mark == rollout.mark
    assert replace(rollout, result=Result.DONE).settled_mark == build_mark(success)
    for result in FAILURES:
        mark = replace(rollout, result=result).settled_mark
        assert mark == build_mark(failure, mark.reason)
        assert_mentions(mark.reason)


@pytest.mark.parametrize("state", [None, "starting", "done", "failed", "returned", "stays"])
def test_a_later_rollout_does_not_decide_an_inherited_mark(state):
    mark = state and build_mark(state, "cause")
    for result in Result:
        assert replace(ROLLOUT, mark=mark, result=result).settled_mark == mark


def test_a_failure_is_explained_by_a_command_or_by_the_host_that_failed():
    outcomes = (
        RolloutOutcome(IDS[0], "h1", document.SKIPPED, "unreachable"),
        RolloutOutcome(IDS[1], "h2", RolloutStep.FAILED, "crash " * ROLLOUT_REASON_MAX),
    )
    rollout = replace(
        ROLLOUT, mark=build_mark("running"), result=Result.ROLLED_BACK, outcomes=outcomes
    )
    assert_mentions(rollout.settled_mark.reason, "h2", "crash")
    assert len(rollout.settled_mark.reason) <= ROLLOUT_REASON_MAX
    aborted = replace(rollout, mode=Mode.BACK, command_reason="aborted by ann")
    assert_mentions(aborted.settled_mark.reason, "ann")


def test_a_cancellation_is_stored_and_outlasts_the_rollout():
    mark = FleetMark(step_id="step", revision=3, state=StepState.RUNNING, is_cancelled=True)
    stored = read_rollout(replace(ROLLOUT, mark=mark, mode=Mode.BACK, result=Result.ABORTED).body())
    assert stored.settled_mark.state is StepState.FAILED
    assert stored.settled_mark.is_cancelled


@pytest.mark.parametrize(
    ("mark", "command_reason", "is_cancelled"),
    [
        (build_mark("running"), "was cancelled: db.default crashed", True),
        (build_mark("returned", "was cancelled: db.default crashed"), "", True),
        (build_mark("running"), "aborted by ann", False),
        (build_mark("failed", "crashed"), "was cancelled: db.default crashed", False),
    ],
)
def test_a_cancellation_is_read_as_version_0_5_stored_it(mark, command_reason, is_cancelled):
    stored = read_rollout(replace(ROLLOUT, mark=mark, command_reason=command_reason).body())
    assert stored.mark.is_cancelled is is_cancelled


@pytest.mark.parametrize("mark", [None, build_mark("running"), build_mark("stays", "its data")])
def test_a_mark_survives_encoding(mark):
    assert read_rollout(replace(ROLLOUT, mark=mark).body()).mark == mark


@pytest.mark.parametrize(
    "value", ["text", {}, {"step_id": "step", "revision": 3, "state": "from a newer version"}]
)
def test_an_invalid_mark_leaves_the_rollout_readable(value):
    rollout = read_rollout(encode(decode(ROLLOUT.body(), thing="rollout") | {"fleet": value}))
    assert (rollout.id, rollout.mark) == (ROLLOUT.id, None)
