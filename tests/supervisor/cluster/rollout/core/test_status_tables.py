"""The state, the blocking host and the rows that users see in each phase of a rollout."""

from dataclasses import replace
from unittest.mock import ANY

import pytest
from msgspec import structs

from supervisor.cluster.rollout.core import status
from supervisor.cluster.rollout.core.document import ABSENT, LEFT_OUT, Mode, Result, RolloutOutcome
from supervisor.cluster.rollout.core.progress import NO_MEMBER, NOT_ACKNOWLEDGED, RolloutProgress
from supervisor.cluster.rollout.core.steps import LocalState, RevisionId
from supervisor.cluster.rollout.core.steps import RolloutStep as Step
from supervisor.gossip.messages import MemberHealth
from supervisor.model.messages.deploy import MemberProgress, RolloutFailure
from supervisor.model.messages.deploy import RolloutState as State
from supervisor.model.spec.update_policy import TrafficCheck
from supervisor.model.traffic.tally import Tally
from supervisor.model.verdict import Level
from tests.support.explanations import assert_mentions
from tests.support.rollouts.decision_inputs import (
    ALL_PREPARED,
    DONE,
    IDS,
    NEW,
    OLD,
    PREPARED,
    ROLLOUT,
    report,
    view,
    with_policy,
)

FAILED = report(Step.FAILED, failed=True, reason="crash")
REVERTED, DOWN = report(Step.REVERTED), report(Step.DONE, serving=False)
EARLIER = RevisionId(4, b"")
MANUAL = with_policy(auto_rollback=False)
PAUSED, CANCELLED = (
    replace(ROLLOUT, mode=mode, command_reason="ann") for mode in (Mode.PAUSED, Mode.BACK)
)


def lose_h3(*reports, lost_s=status.UNREACHABLE_BLOCKS_S):
    return replace(view(*reports, health={2: MemberHealth.DEAD}), unreachable_s={IDS[2]: lost_s})


def make_outcomes(step, *names, reason="why"):
    return tuple(RolloutOutcome(IDS[0], name, step, reason) for name in names)


@pytest.mark.parametrize(
    ("rollout", "group", "state", "host", "finished", "facts"),
    [
        (ROLLOUT, view(PREPARED), State.PREPARING, "h2", 0, ["h2"]),
        (
            ROLLOUT,
            view(report(Step.PREPARING, reason="depot")),
            State.PREPARING,
            "h1",
            0,
            [Step.PREPARING, "depot"],
        ),
        (ROLLOUT, ALL_PREPARED, State.ROLLING, "h1", 0, ["h1"]),
        (
            ROLLOUT,
            view(DONE, DONE, report(Step.PREPARED, reason="frozen")),
            State.ROLLING,
            "h3",
            2,
            ["frozen"],
        ),
        (
            ROLLOUT,
            view(DOWN, DONE, report(Step.PREPARED, serving=False)),
            State.ROLLING,
            "h3",
            1,
            [],
        ),
        (
            ROLLOUT,
            view(PREPARED, report(Step.SWITCHING), DONE),
            State.ROLLING,
            "h2",
            1,
            [Step.SWITCHING],
        ),
        (ROLLOUT, view(DONE, DONE, DONE), State.ROLLING, "", 3, []),
        (ROLLOUT, lose_h3(), State.PREPARING, "h3", 0, ["stead rollout skip web.default h3"]),
        (ROLLOUT, lose_h3(lost_s=14), State.PREPARING, "h1", 0, []),
        (replace(ROLLOUT, roster=()), view(), State.HALTED, "", 0, []),
        (PAUSED, view(DONE), State.PAUSED, "", 1, ["ann"]),
        (MANUAL, view(DONE, FAILED), State.HALTED, "h2", 2, ["h2", "crash"]),
        (replace(MANUAL, alarm_reason="errors"), view(), State.HALTED, "", 0, ["errors"]),
        (
            ROLLOUT,
            view(DONE, report(Step.REVERTING), FAILED),
            State.ROLLING_BACK,
            "h2",
            1,
            ["crash", "h2"],
        ),
        (CANCELLED, lose_h3(DONE, report(Step.REVERTING)), State.ROLLING_BACK, "h3", 0, ["ann"]),
        (CANCELLED, lose_h3(REVERTED, DONE, REVERTED), State.ROLLING_BACK, "h2", 2, []),
        (
            CANCELLED,
            view(REVERTED, REVERTED, report(Step.REVERTED, serving=False)),
            State.ROLLING_BACK,
            "",
            3,
            ["ann"],
        ),
        (
            CANCELLED,
            view(DONE, DONE, report(Step.REVERTED, serving=False)),
            State.HALTED,
            "h3",
            1,
            ["ann", OLD, "stead rollout skip web.default h3"],
        ),
        (
            ROLLOUT,
            view(*[structs.replace(DONE, failed=True, never_served=True)] * 3),
            State.ROLLING,
            "h1",
            0,
            [],
        ),
    ],
)
def test_the_status_of_an_open_rollout(rollout, group, state, host, finished, facts):
    situation = status.assess_rollout(rollout, group, 0)
    assert (situation.state, situation.blocking_host) == (state, host)
    assert_mentions(situation.reason, *facts)
    event = status.build_event(rollout, group, situation)
    assert (event.state, event.finished) == (state, finished)
    assert event.can_skip is (host == "h3" and bool(group.unreachable_s))
    stalled = status.assess_rollout(rollout, group, rollout.policy.progress_s)
    assert stalled.state is (state if rollout is PAUSED else State.HALTED)
    assert_mentions(stalled.reason, *facts)


@pytest.mark.parametrize(
    ("result", "fields", "facts"),
    [
        (
            Result.DONE,
            {"skipped": make_outcomes(ABSENT, "h1", "h2", "h3", "h4")},
            ["h1", "h4", "why"],
        ),
        (
            Result.DONE,
            {
                "outcomes": make_outcomes(Step.WITHDRAWN, "h1"),
                "left_out": make_outcomes(LEFT_OUT, "h2", reason=""),
                "unnamed_count": 7,
            },
            ["h1", "why", "h2", 7],
        ),
        (
            Result.ABORTED,
            {"outcomes": make_outcomes(Step.WITHDRAWN, "h1"), "command_reason": "ann"},
            ["ann; h1"],
        ),
        (
            Result.FAILED,
            {"outcomes": make_outcomes(Step.FAILED, "h1", "h2", "h3", "omitted")},
            [f"{status.NOT_ROLLED_BACK}; h1", "h3", "…"],
        ),
        (
            Result.ROLLED_BACK,
            {
                "outcomes": make_outcomes(Step.FAILED, "h1", "h2", "h3")
                + make_outcomes(Step.WITHDRAWN, "omitted")
                + make_outcomes(Step.REVERTED, "omitted", reason="failed on h1: why")
            },
            ["h3: why"],
        ),
    ],
)
def test_the_result_names_the_hosts_that_need_attention(result, fields, facts):
    rollout = replace(ROLLOUT, result=result, **fields)
    reason = status.assess_rollout(rollout, view(), 0).reason
    assert_mentions(reason, *facts)
    assert "omitted" not in reason
    assert status.build_history([rollout], str)[0].reason == reason


@pytest.mark.parametrize(
    ("rollout", "reports", "step", "running", "facts"),
    [
        (ROLLOUT, [DONE, PREPARED, PREPARED], Step.PREPARED, "old", []),
        (ROLLOUT, [PREPARED] * 3, Step.PREPARED, "old", ["h1"]),
        (ROLLOUT, [DOWN, PREPARED, PREPARED], Step.PREPARED, "old", ["h1"]),
        (ROLLOUT, [PREPARED, DONE], Step.DONE, "new", []),
        (CANCELLED, [PREPARED] * 3, Step.PREPARED, "old", []),
        (ROLLOUT, [], NOT_ACKNOWLEDGED, "", []),
        (
            ROLLOUT,
            [None, report(Step.DONE, revision_id=EARLIER)],
            NOT_ACKNOWLEDGED,
            "new",
            [Step.DONE, 4],
        ),
        (
            ROLLOUT,
            [None, report(Step.SWITCHING, revision_id=EARLIER, reason="port")],
            Step.SWITCHING,
            "new",
            ["port"],
        ),
        (
            replace(ROLLOUT, outcomes=(RolloutOutcome(IDS[1], "h2", Step.FAILED, "crash"),)),
            [None, DONE],
            Step.FAILED,
            "new",
            ["crash"],
        ),
    ],
)
def test_the_row_of_the_second_member(rollout, reports, step, running, facts):
    row = status.build_member_rows(rollout, view(*reports, health={1: MemberHealth.SUSPECT}))[1]
    assert row == MemberProgress(
        position=2,
        host="h2",
        member=IDS[1].hex(),
        step=step,
        running_description=running,
        is_serving=True if running else None,
        reachability="yes",
        reason=ANY if facts else "",
    )
    for fact in facts:
        assert_mentions(row.reason, fact)


def test_hosts_outside_the_roster_have_rows_without_a_position():
    stranger = RolloutOutcome(bytes(16), "h9", LEFT_OUT, "stopped")
    rollout = replace(
        ROLLOUT.with_member_skipped(IDS[2], "lost", absent=True), left_out=(stranger,)
    )
    rows = status.build_member_rows(rollout, lose_h3())[2:]
    assert [(row.position, row.host, row.step, row.reachability, row.reason) for row in rows] == [
        (None, "h3", ABSENT, "dead", "lost"),
        (None, "h9", LEFT_OUT, "never", "stopped"),
    ]


def test_an_unreachable_host_is_shown_with_the_length_of_its_outage():
    lost = lose_h3(lost_s=17.2)
    stopped = replace(lost, stopped_supervisors=frozenset(IDS))
    reasons = {status.build_member_rows(ROLLOUT, group)[2].reason for group in (lost, stopped)}
    assert ["17" in reason for reason in reasons] == [True, True]
    assert "17" in status.assess_rollout(ROLLOUT, lost, 0).reason


@pytest.mark.parametrize(
    ("rollout", "failure"),
    [
        (ROLLOUT, RolloutFailure("h3", "crash")),
        (CANCELLED, RolloutFailure("", "ann")),
        (replace(MANUAL, alarm_reason="errors"), RolloutFailure("", "errors")),
        (replace(ROLLOUT, attempt=2), None),
    ],
)
def test_a_command_or_an_alarm_precedes_a_failed_member_as_the_cause(rollout, failure):
    assert status.find_failure(rollout, view(None, DONE, FAILED)) == failure


@pytest.mark.parametrize(
    ("changes", "level", "is_shown"),
    [
        ({}, Level.PASSED, True),
        ({}, Level.UNVERIFIED, True),
        ({"result": Result.ROLLED_BACK}, Level.PASSED, False),
        ({"result": Result.ROLLED_BACK}, Level.FAILED, True),
        ({"mode": Mode.BACK}, Level.FAILED, False),
        ({"base_never_served": True}, Level.FAILED, False),
        ({"attempt": 2}, Level.FAILED, False),
    ],
)
def test_traffic_is_shown_only_if_it_bears_on_the_result(changes, level, is_shown):
    rollout = replace(with_policy(traffic_check=TrafficCheck.ERRORS), **changes)
    group = view(
        structs.replace(DONE, traffic=Tally(level=level)), DONE, health={0: MemberHealth.SUSPECT}
    )
    traffic = status.build_event(rollout, group, status.assess_rollout(rollout, group, 0)).traffic
    assert (traffic and traffic.level) == (level if is_shown else None)


def test_a_summary_names_only_the_members_that_need_attention():
    summary = status.summarize_steps(
        RolloutProgress(ROLLOUT, NO_MEMBER, LocalState(), view(DONE, FAILED)).steps()
    )
    assert_mentions(summary, Step.DONE, Step.FAILED, NOT_ACKNOWLEDGED, "h2", "h3")
    assert "h1" not in summary


def test_a_superseded_rollout_names_its_successor():
    newest, _, oldest = status.build_history(
        [replace(PAUSED, id="z", target=OLD), replace(ROLLOUT, id="y"), ROLLOUT], str
    )
    assert newest.reason == "ann"
    assert_mentions(oldest.reason, NEW)
