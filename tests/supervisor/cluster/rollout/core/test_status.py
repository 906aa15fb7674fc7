"""What people are shown of a change: who holds it up, who serves, and what to type."""

from __future__ import annotations

import dataclasses

import pytest
from msgspec.structs import replace

from supervisor.base.control.progress import RolloutEvent
from supervisor.cluster.rollout import freeze
from supervisor.cluster.rollout.core.document import (
    Mode,
    QuarantinedRelease,
    Result,
    RolloutOutcome,
    key_of,
    read,
)
from supervisor.cluster.rollout.core.status import assess_rollout, build_event, build_member_rows
from supervisor.cluster.rollout.core.steps import MemberReport, RevisionId, RolloutStep
from supervisor.gossip.keys.identity import MemberKey, sign_record
from supervisor.gossip.messages import MemberHealth, Record, RecordVersion
from tests.support.rollouts.situations import CHANGE, DONE, PREPARED, report, view

KEY = MemberKey(bytes(32))


def test_who_is_waited_for_holds_it_up_and_not_who_waits() -> None:
    """A script may skip the one that is named."""
    away = replace(DONE, serving=False)
    stands = assess_rollout(CHANGE, view(away, PREPARED, PREPARED), 0.0)
    assert (
        stands.state,
        stands.blocking_host,
        "h2 is waiting: h1 is not serving" in stands.reason,
    ) == (
        "rolling",
        "h1",
        True,
    )


def test_of_a_dead_host_nobody_says_that_it_serves() -> None:
    """It said so before it died; and what it had under an older change says nothing of this one."""
    older = replace(report(RolloutStep.DONE, mark=RevisionId(1, b"one")), rollout_id="before")
    first, second, third = build_member_rows(
        CHANGE, view(report(RolloutStep.SWITCHING), older, PREPARED, health={0: MemberHealth.DEAD})
    )
    assert (first.is_serving, first.reachability) == (None, "dead")
    assert (second.step, second.running_description, second.is_serving) == (
        "not acknowledged",
        "",
        None,
    )
    assert (third.running_description, third.is_serving) == ("old", True)


def test_a_way_back_says_why_and_which_host_has_not_answered_yet() -> None:
    """As `deploy rollback` shows it when it returns at once."""
    back = dataclasses.replace(CHANGE, mode=Mode.UNDO, command_reason="rollback by ann")
    stands = assess_rollout(back, view(), 0.0)
    assert (stands.state, stands.reason, stands.blocking_host) == (
        "turning back",
        "rollback by ann; waiting for h1 to acknowledge",
        "h1",
    )


def test_a_reason_that_several_hosts_have_stands_once() -> None:
    reasons = ("no such table", "no space", "no such table")
    outcomes = tuple(
        RolloutOutcome(seat.id, seat.name, RolloutStep.FAILED, why)
        for seat, why in zip(CHANGE.roster, reasons, strict=True)
    )
    stands = assess_rollout(
        dataclasses.replace(CHANGE, result=Result.ROLLED_BACK, outcomes=outcomes), view(), 0.0
    )
    assert stands.reason == "h1, h3: no such table; h2: no space"


def test_a_freeze_names_who_said_it_and_the_command_that_ends_it() -> None:
    """Of the group where that is held, else of the ring."""

    def shelf(key: str) -> dict[str, Record]:
        body = freeze.Freeze(author="ann@h1", reason="a match").body()
        return {
            key: sign_record(
                KEY, ring=bytes(8), record_key=key, version=RecordVersion(1, 0), body=body
            )
        }

    held = freeze.describe_freeze(shelf(freeze.key_of(CHANGE.group)), CHANGE.group, 0.0)
    assert held == (
        "web.default is frozen by ann@h1 (a match) until you run stead rollout unfreeze web.default"
    )
    assert freeze.describe_freeze(shelf(freeze.RING_FREEZE_KEY), CHANGE.group, 0.0).endswith(
        "until you run stead rollout unfreeze"
    )


def test_a_change_that_no_member_takes_says_why() -> None:
    """Also after it was written to the ring, whose records have room for few reasons."""
    left = [
        RolloutOutcome(
            seat.id,
            seat.name,
            "left",
            "t/web/2 does not match t/web/1, which is loaded on this host",
        )
        for seat in CHANGE.roster
    ]
    ended = CHANGE.with_result(Result.ABORTED, left)
    sealed = sign_record(
        KEY,
        ring=bytes(8),
        record_key="group/web.default/change",
        version=RecordVersion(1, 0),
        body=ended.body(),
    )
    stands = assess_rollout(read(sealed, CHANGE.group), view(), 0.0)
    assert (stands.state, stands.reason) == (
        "aborted",
        "h1: t/web/2 does not match t/web/1, which is loaded on this host",
    )


@pytest.mark.parametrize(
    ("reason", "proving", "expected"),
    [("any words", True, True), ("any words", False, False), ("health-check period", False, True)],
)
def test_event_reports_the_health_check_period_of_new_and_old_members(
    reason: str, proving: bool, expected: bool
) -> None:
    sent = replace(report(RolloutStep.SWITCHING), reason=reason, in_health_check_period=proving)
    observed = view(MemberReport.parse(sent.body(), "report"), PREPARED, PREPARED)
    event = build_event(CHANGE, observed, assess_rollout(CHANGE, observed, 0.0))
    assert event == RolloutEvent(
        state="rolling",
        host="h1",
        step="switching",
        reason=reason,
        in_health_check=expected,
        updating={"h1": 1},
        total=3,
    )


@pytest.mark.parametrize(("unheard_s", "can_skip"), [(1.0, False), (60.0, True)])
def test_event_advises_skipping_only_a_host_that_stays_unreachable(
    unheard_s: float, can_skip: bool
) -> None:
    observed = dataclasses.replace(
        view(report(RolloutStep.SWITCHING), PREPARED, PREPARED),
        unreachable_s={CHANGE.roster[0].id: unheard_s},
    )
    assert build_event(CHANGE, observed, assess_rollout(CHANGE, observed, 0.0)) == RolloutEvent(
        state="rolling", host="h1", can_skip=can_skip, updating={"h1": 1}, total=3
    )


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
    assert CHANGE.target.release is not None
    body = dataclasses.replace(
        CHANGE, quarantine=(QuarantinedRelease(CHANGE.target.release, reason, 1.0, by_restore),)
    ).body()
    record = sign_record(
        KEY, ring=bytes(8), record_key=key_of(CHANGE.group), version=RecordVersion(1, 0), body=body
    )
    assert read(record, CHANGE.group).quarantine[0].by_restore is expected
