"""Tests for the cached index of a rollout's roster (its ordered list of members).

The index must yield the same decisions as a full scan while rereading only changed reports.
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
from tests.support.rollouts.decision_inputs import NEW, OLD, PREPARED, TARGETS_BY_STATE, report
from tests.support.rollouts.large_rollouts import make_large_rollout

LARGE = make_large_rollout(1000)
IDS = [entry.id for entry in LARGE.roster]
ALIVE = dict.fromkeys(IDS, MemberHealth.ALIVE)


class CountingReports(dict[MemberId, MemberReport]):
    """A mapping of member reports that counts lookups."""

    reads = 0

    def get(self, member_id: MemberId) -> MemberReport | None:  # type: ignore[override]
        self.reads += 1
        return super().get(member_id)


def make_inputs(member_id: MemberId, member_report: MemberReport) -> MemberInputs:
    mine = LocalState(report=member_report, target=NEW, base=OLD, policy=LARGE.policy)
    return MemberInputs(
        id=member_id,
        local_state=mine,
        running_state=TARGETS_BY_STATE[member_report.running_state],
        serving=True,
        served_s=1.0,
        requested_preparation=NEW,
        is_preparation_done=True,
    )


def test_cached_view_yields_the_same_decisions_as_a_fresh_view() -> None:
    """This also holds when different members share the cached view."""
    rng, rollout = (
        Random(1),
        dataclasses.replace(
            make_large_rollout(6),
            policy=dataclasses.replace(LARGE.policy, max_unavailable=Amount(2)),
        ),
    )
    ids = [entry.id for entry in rollout.roster]
    weighted_steps = [RolloutStep.PREPARED, RolloutStep.DONE] * 8 + [*RolloutStep]
    view, actions = (
        View(reports=dict.fromkeys(ids, PREPARED), health=dict.fromkeys(ids, MemberHealth.ALIVE)),
        set(),
    )
    for _ in range(400):
        changed, health = (
            rng.choice(ids),
            rng.choice([MemberHealth.ALIVE] * 8 + [*MemberHealth]),
        )
        member_report = report(rng.choice(weighted_steps), serving=rng.random() < 0.9)
        updated_view = View(
            reports={**view.reports, changed: member_report},
            health={**view.health, changed: health},
        )
        view, inputs = (
            updated_view.with_cache_from(view, rollout, [changed]),
            make_inputs(rng.choice(ids), report(rng.choice(weighted_steps))),
        )
        decision = decide(rollout, inputs, view)
        # A copy of the view has no cache.
        assert decision == decide(rollout, inputs, dataclasses.replace(view))
        actions.add(decision.action)
    # The random reports must have exercised the main kinds of decision.
    assert actions >= {
        RolloutAction.BEGIN,
        RolloutAction.REVERT,
        RolloutAction.STOP,
        RolloutAction.REORDER,
    }


def test_decision_rereads_only_the_changed_report() -> None:
    """The test covers an update and a rollback, on the member that also coordinates the group."""
    for steps in (
        {},
        {
            IDS[0]: report(RolloutStep.DONE),
            IDS[1]: report(RolloutStep.DONE),
            IDS[2]: report(RolloutStep.NOT_STARTED),
        },
    ):
        before = View(reports=dict.fromkeys(IDS, PREPARED) | steps, health=ALIVE)
        inputs = make_inputs(IDS[0], before.reports[IDS[0]])
        decision = decide(LARGE, inputs, before)
        reports = CountingReports(
            {**before.reports, IDS[500]: replace(PREPARED, reason="it waits")}
        )
        assert (
            decide(
                LARGE,
                inputs,
                View(reports=reports, health=ALIVE).with_cache_from(before, LARGE, [IDS[500]]),
            )
            == decision
        )
        # A full scan would read all 1,000 reports.
        assert reports.reads < 50


def test_the_status_of_a_thousand_members_reads_each_report_a_few_times() -> None:
    reports = CountingReports(
        dict.fromkeys(IDS, replace(PREPARED, serving=False)) | {IDS[0]: PREPARED}
    )
    rows = build_member_rows(LARGE, View(reports=reports, health=ALIVE))
    # The reason names 10 of the 999 members that are down.
    assert rows[0].reason.endswith("and 989 more are not serving, and at most 1 may be unavailable")
    # A quadratic algorithm would read each report about 1,000 times.
    assert reports.reads < 30 * len(IDS)


def test_members_that_were_lost_together_are_skipped_in_one_revision() -> None:
    """Revisions are expensive, because every member has to acknowledge each one."""
    rollout, lost = (
        dataclasses.replace(
            LARGE, policy=dataclasses.replace(LARGE.policy, absent=AbsentPolicy(after_s=60.0))
        ),
        IDS[100:130],
    )
    # The last lost member has not been unreachable long enough to be skipped.
    unreachable_s = dict.fromkeys(lost, 61.0) | {lost[-1]: 59.0}
    view = View(
        reports=dict.fromkeys(IDS, PREPARED),
        health=ALIVE | dict.fromkeys(lost, MemberHealth.DEAD),
        unreachable_s=unreachable_s,
    )
    inputs = make_inputs(IDS[0], report(RolloutStep.DONE, at=RunningState.TARGET))
    written = build_revision(
        rollout, decide(rollout, inputs, view), inputs.id, inputs.local_state, view, wall_s=0.0
    )
    assert [outcome.id for outcome in written.skipped] == lost[:-1]
