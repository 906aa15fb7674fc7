"""The index of a roster: it answers as a look at all members does, and asks only about those that
have changed.
"""

from __future__ import annotations

import dataclasses
from random import Random

from msgspec.structs import replace

from supervisor.cluster.rollout.core.closing import build_revision
from supervisor.cluster.rollout.core.decide import decide
from supervisor.cluster.rollout.core.decision import MemberInputs, RolloutAction
from supervisor.cluster.rollout.core.progress import View
from supervisor.cluster.rollout.core.status import build_member_rows
from supervisor.cluster.rollout.core.steps import (
    LocalState,
    MemberReport,
    RolloutStep,
    RunningState,
)
from supervisor.gossip.messages import MemberHealth, MemberId
from supervisor.model.spec.update_policy import AbsentPolicy, Amount
from tests.support.rollouts.large_rollouts import of
from tests.support.rollouts.situations import NEW, OLD, PLACES, PREPARED, report

LARGE = of(1000)
IDS = [seat.id for seat in LARGE.roster]
ALIVE = dict.fromkeys(IDS, MemberHealth.ALIVE)


class Counted(dict[MemberId, MemberReport]):
    """Reports that count how often one is looked up."""

    reads = 0

    def get(self, member: MemberId) -> MemberReport | None:  # type: ignore[override]
        self.reads += 1
        return super().get(member)


def member(member_id: MemberId, said: MemberReport) -> MemberInputs:
    mine = LocalState(report=said, target=NEW, base=OLD, policy=LARGE.policy)
    return MemberInputs(
        id=member_id,
        local_state=mine,
        running_state=PLACES[said.running_state],
        serving=True,
        served_s=1.0,
        requested_preparation=NEW,
        is_preparation_done=True,
    )


def test_a_view_that_follows_another_one_gives_the_decisions_of_a_new_one() -> None:
    """Also where members with other reports of their own use it in turn."""
    chance, change = (
        Random(1),
        dataclasses.replace(
            of(6), policy=dataclasses.replace(LARGE.policy, max_unavailable=Amount(2))
        ),
    )
    ids = [seat.id for seat in change.roster]
    usual = [RolloutStep.PREPARED, RolloutStep.DONE] * 8 + [*RolloutStep]
    view, actions = (
        View(reports=dict.fromkeys(ids, PREPARED), health=dict.fromkeys(ids, MemberHealth.ALIVE)),
        set(),
    )
    for _ in range(400):
        changed, health = (
            chance.choice(ids),
            chance.choice([MemberHealth.ALIVE] * 8 + [*MemberHealth]),
        )
        said = report(chance.choice(usual), serving=chance.random() < 0.9)
        now = View(reports={**view.reports, changed: said}, health={**view.health, changed: health})
        view, me = (
            now.with_cache_from(view, change, [changed]),
            member(chance.choice(ids), report(chance.choice(usual))),
        )
        decision = decide(change, me, view)
        assert decision == decide(change, me, dataclasses.replace(view))
        actions.add(decision.action)
    assert actions >= {
        RolloutAction.BEGIN,
        RolloutAction.REVERT,
        RolloutAction.STOP,
        RolloutAction.REORDER,
    }


def test_one_changed_report_of_a_thousand_is_all_that_a_decision_reads_again() -> None:
    """Forward and back, for the member that also acts for the group."""
    for steps in (
        {},
        {
            IDS[0]: report(RolloutStep.DONE),
            IDS[1]: report(RolloutStep.DONE),
            IDS[2]: report(RolloutStep.NOT_STARTED),
        },
    ):
        before = View(reports=dict.fromkeys(IDS, PREPARED) | steps, health=ALIVE)
        me = member(IDS[0], before.reports[IDS[0]])
        decision = decide(LARGE, me, before)
        reports = Counted({**before.reports, IDS[500]: replace(PREPARED, reason="it waits")})
        assert (
            decide(
                LARGE,
                me,
                View(reports=reports, health=ALIVE).with_cache_from(before, LARGE, [IDS[500]]),
            )
            == decision
        )
        assert reports.reads < 50


def test_the_status_of_a_thousand_members_reads_each_report_a_few_times() -> None:
    reports = Counted(dict.fromkeys(IDS, replace(PREPARED, serving=False)) | {IDS[0]: PREPARED})
    found = build_member_rows(LARGE, View(reports=reports, health=ALIVE))
    assert found[0].reason.endswith(
        "and 989 more are not serving, and at most 1 may be unavailable"
    )
    assert reports.reads < 30 * len(IDS)


def test_members_that_were_lost_together_are_skipped_in_one_revision() -> None:
    """All members acknowledge each revision."""
    change, lost = (
        dataclasses.replace(
            LARGE, policy=dataclasses.replace(LARGE.policy, absent=AbsentPolicy(60.0))
        ),
        IDS[100:130],
    )
    silence = dict.fromkeys(lost, 61.0) | {lost[-1]: 59.0}
    view = View(
        reports=dict.fromkeys(IDS, PREPARED),
        health=ALIVE | dict.fromkeys(lost, MemberHealth.DEAD),
        unreachable_s=silence,
    )
    me = member(IDS[0], report(RolloutStep.DONE, at=RunningState.TARGET))
    written = build_revision(
        change, decide(change, me, view), me.id, me.local_state, view, wall_s=0.0
    )
    assert [each.id for each in written.skipped] == lost[:-1]
