"""Tests for the rollout status shown to users: blocking hosts, reasons and suggested commands."""

from __future__ import annotations

import dataclasses

import pytest
from msgspec.structs import replace

from supervisor.base.control.progress import RolloutEvent, TrafficSummary
from supervisor.cluster.rollout import freeze
from supervisor.cluster.rollout.core.document import (
    Mode,
    QuarantinedRelease,
    Result,
    RolloutOutcome,
    key_of,
    read,
)
from supervisor.cluster.rollout.core.status import (
    assess_rollout,
    build_event,
    build_history,
    build_member_rows,
    summarize_traffic,
)
from supervisor.cluster.rollout.core.steps import MemberReport, RevisionId, RolloutStep
from supervisor.cluster.rollout.core.transitions import refresh_report
from supervisor.gossip.keys.identity import MemberKey, sign_record
from supervisor.gossip.messages import MemberHealth, Record, RecordVersion
from supervisor.model.messages.deploy import HostOutcome, PastRollout, RolloutState
from supervisor.model.traffic.tally import Responses, Tally
from supervisor.model.verdict import Level
from tests.support.rollouts.decision_inputs import (
    DONE,
    PREPARED,
    ROLLOUT,
    local_member,
    report,
    view,
)

KEY = MemberKey(bytes(32))


def test_blocking_host_is_the_unavailable_host_and_not_the_waiting_one() -> None:
    """A script may skip the host that the status names."""
    not_serving = replace(DONE, serving=False)
    status = assess_rollout(ROLLOUT, view(not_serving, PREPARED, PREPARED), stalled_s=0.0)
    assert status.state == "rolling"
    assert status.blocking_host == "h1"
    assert "h2 is waiting: h1 is not serving" in status.reason


def test_serving_state_is_unknown_for_dead_hosts_and_stale_reports() -> None:
    older = replace(
        report(RolloutStep.DONE, revision_id=RevisionId(1, b"one")), rollout_id="before"
    )
    first, second, third = build_member_rows(
        ROLLOUT, view(report(RolloutStep.SWITCHING), older, PREPARED, health={0: MemberHealth.DEAD})
    )
    assert (first.is_serving, first.reachability) == (None, "dead")
    assert (second.step, second.running_description, second.is_serving) == (
        "not acknowledged",
        "",
        None,
    )
    assert (third.running_description, third.is_serving) == ("old", True)


def test_rollback_status_shows_the_reason_and_the_unacknowledged_host() -> None:
    """`rollout rollback` prints this status when it does not wait."""
    rollback = dataclasses.replace(ROLLOUT, mode=Mode.UNDO, command_reason="rollback by ann")
    status = assess_rollout(rollback, view(), stalled_s=0.0)
    assert (status.state, status.reason, status.blocking_host) == (
        "turning back",
        "rollback by ann; waiting for h1 to acknowledge",
        "h1",
    )


def test_hosts_with_the_same_failure_reason_are_grouped() -> None:
    reasons = ("no such table", "no space", "no such table")
    outcomes = tuple(
        RolloutOutcome(entry.id, entry.name, RolloutStep.FAILED, reason)
        for entry, reason in zip(ROLLOUT.roster, reasons, strict=True)
    )
    status = assess_rollout(
        dataclasses.replace(ROLLOUT, result=Result.ROLLED_BACK, outcomes=outcomes),
        view(),
        stalled_s=0.0,
    )
    assert status.reason == "h1, h3: no such table; h2: no space"


def test_freeze_description_names_its_author_and_the_unfreeze_command() -> None:
    """The command differs for a group freeze and a ring-wide freeze."""

    def make_freeze_records(key: str) -> dict[str, Record]:
        body = freeze.Freeze(author="ann@h1", reason="a match").body()
        return {
            key: sign_record(
                KEY, ring=bytes(8), record_key=key, version=RecordVersion(1, 0), body=body
            )
        }

    description = freeze.describe_freeze(
        make_freeze_records(freeze.key_of(ROLLOUT.group)), ROLLOUT.group, wall_s=0.0
    )
    assert description == (
        "web.default is frozen by ann@h1 (a match) until you run stead rollout unfreeze web.default"
    )
    assert freeze.describe_freeze(
        make_freeze_records(freeze.RING_FREEZE_KEY), ROLLOUT.group, wall_s=0.0
    ).endswith("until you run stead rollout unfreeze")


def test_rollout_rejected_by_all_members_reports_the_reason() -> None:
    """The reason must survive serialization, although a record has room for only a few reasons."""
    outcomes = [
        RolloutOutcome(
            entry.id,
            entry.name,
            "left",
            "t/web/2 does not match t/web/1, which is loaded on this host",
        )
        for entry in ROLLOUT.roster
    ]
    ended = ROLLOUT.with_result(Result.ABORTED, outcomes)
    record = sign_record(
        KEY,
        ring=bytes(8),
        record_key="group/web.default/change",
        version=RecordVersion(1, 0),
        body=ended.body(),
    )
    status = assess_rollout(read(record, ROLLOUT.group), view(), stalled_s=0.0)
    assert (status.state, status.reason) == (
        "aborted",
        "h1: t/web/2 does not match t/web/1, which is loaded on this host",
    )


@pytest.mark.parametrize(
    ("reason", "in_period", "expected"),
    [("any words", True, True), ("any words", False, False)],
)
def test_event_reports_the_health_check_period(
    reason: str, in_period: bool, expected: bool
) -> None:
    """`updating` maps each updating host to its position in the rollout."""
    sent = replace(report(RolloutStep.SWITCHING), reason=reason, in_health_check_period=in_period)
    observed = view(MemberReport.parse(sent.body(), "report"), PREPARED, PREPARED)
    event = build_event(ROLLOUT, observed, assess_rollout(ROLLOUT, observed, stalled_s=0.0))
    assert event == RolloutEvent(
        state="rolling",
        host="h1",
        step="switching",
        reason=reason,
        in_health_check=expected,
        updating={"h1": 1},
        total=3,
    )


@pytest.mark.parametrize(("unreachable_s", "can_skip"), [(1.0, False), (60.0, True)])
def test_event_advises_skipping_only_a_host_that_stays_unreachable(
    unreachable_s: float, can_skip: bool
) -> None:
    observed = dataclasses.replace(
        view(report(RolloutStep.SWITCHING), PREPARED, PREPARED),
        unreachable_s={ROLLOUT.roster[0].id: unreachable_s},
    )
    assert build_event(
        ROLLOUT, observed, assess_rollout(ROLLOUT, observed, stalled_s=0.0)
    ) == RolloutEvent(state="rolling", host="h1", can_skip=can_skip, updating={"h1": 1}, total=3)


@pytest.mark.parametrize(
    ("reason", "by_restore", "expected"),
    [
        ("any words", True, True),
        ("any words", False, False),
        ("a restore has replaced it", False, True),
    ],
)
def test_quarantine_by_a_restore_is_read_from_new_and_old_documents(
    reason: str, by_restore: bool, expected: bool
) -> None:
    """A new document has a flag. An older one is recognized by the text of its reason."""
    assert ROLLOUT.target.release is not None
    body = dataclasses.replace(
        ROLLOUT, quarantine=(QuarantinedRelease(ROLLOUT.target.release, reason, 1.0, by_restore),)
    ).body()
    record = sign_record(
        KEY, ring=bytes(8), record_key=key_of(ROLLOUT.group), version=RecordVersion(1, 0), body=body
    )
    assert read(record, ROLLOUT.group).quarantine[0].by_restore is expected


@pytest.mark.parametrize(
    ("first", "state"), [(PREPARED, RolloutState.PREPARING), (DONE, RolloutState.ROLLING)]
)
def test_an_unreachable_host_blocks_the_phase_that_the_rollout_has_reached(first, state) -> None:
    group_view = view(first, PREPARED, PREPARED, health={2: MemberHealth.DEAD})
    status = assess_rollout(ROLLOUT, group_view, stalled_s=0.0)
    assert (status.state, status.blocking_host) == (state, "h3")
    stalled = assess_rollout(ROLLOUT, group_view, stalled_s=ROLLOUT.policy.progress_s)
    assert (stalled.state, stalled.blocking_host) == (RolloutState.HALTED, "h3")


@pytest.mark.parametrize("excuse", ["serving", "failed", "never_served", "fails_with_base"])
def test_a_rollback_halts_only_if_it_has_taken_a_host_down(excuse) -> None:
    rollback = dataclasses.replace(ROLLOUT, alarm_reason="errors")
    down = report(RolloutStep.REVERTED, serving=False)
    status = assess_rollout(rollback, view(DONE, DONE, down), 0.0)
    assert (status.state, status.blocking_host) == (RolloutState.HALTED, "h3")
    excused = view(DONE, DONE, replace(down, **{excuse: True}))
    assert assess_rollout(rollback, excused, 0.0).state is RolloutState.ROLLING_BACK


def test_a_row_shows_the_members_own_reason() -> None:
    row, *_ = build_member_rows(ROLLOUT, view(report(RolloutStep.PREPARING, reason="no space")))
    assert (row.position, row.host, row.step, row.reason) == (1, "h1", "preparing", "no space")


def test_history_has_one_row_for_each_rollout() -> None:
    done = dataclasses.replace(
        ROLLOUT,
        result=Result.DONE,
        outcomes=(RolloutOutcome(bytes(16), "h1", RolloutStep.DONE, ""),),
        author="ann",
        proposal_reason="a fix",
        proposed_at=1.0,
        ended_at=2.0,
        replaced_steps_summary="3 prepared",
    )
    newer, older = (dataclasses.replace(ROLLOUT, id=name) for name in "yw")
    current, finished, replaced = build_history([newer, done, ROLLOUT, older], str)
    assert (current.result, current.at, current.ended) == ("open", "", "")
    assert (replaced.result, replaced.members) == (Result.SUPERSEDED, "3 prepared")
    assert finished == PastRollout(
        rollout_id="x",
        revision=5,
        result="done",
        to=str(ROLLOUT.target),
        from_=str(ROLLOUT.base),
        by="ann",
        operator_reason="a fix",
        at="1.0",
        ended="2.0",
        reason="",
        members="1 done",
        hosts=[HostOutcome(host="h1", step="done", reason="")],
    )


def test_traffic_is_added_up_and_judged_by_the_reachable_members() -> None:
    tally = Tally(
        baseline=Responses((100,), (1,)),
        control=Responses((20,), (2,)),
        candidate=Responses((10,), (4,)),
    )
    reports = [
        replace(DONE, traffic=replace(tally, level=level)) for level in (Level.PASSED, Level.FAILED)
    ]
    assert summarize_traffic(ROLLOUT, view(*reports)) == TrafficSummary(
        level=Level.FAILED, requests=20, errors=8, old_requests=240, old_errors=6
    )
    assert summarize_traffic(ROLLOUT, view(*reports, health={1: MemberHealth.DEAD})) is None


@pytest.mark.parametrize(
    ("step", "obstacle"),
    [
        (RolloutStep.PREPARING, "wait_reason"),
        (RolloutStep.PREPARED, "turn_blocked_reason"),
        (RolloutStep.PREPARED, "disk_error"),
        (RolloutStep.SWITCHING, "disk_error"),
    ],
)
def test_a_member_reports_its_obstacle(step, obstacle) -> None:
    member = local_member(step, **{obstacle: "blocked"})
    assert refresh_report(member.local_state, member, ROLLOUT).report == report(
        step, reason="blocked"
    )


def test_an_alarm_is_reported_once_for_the_group_and_in_each_row() -> None:
    outcomes = tuple(
        RolloutOutcome(entry.id, entry.name, RolloutStep.REVERTED, "errors")
        for entry in ROLLOUT.roster
    )
    closed = dataclasses.replace(
        ROLLOUT, result=Result.ROLLED_BACK, alarm_reason="errors", outcomes=outcomes
    )
    assert assess_rollout(closed, view(), 0.0).reason == "errors"
    assert [row.reason for row in build_member_rows(closed, view())] == ["errors"] * 3
