"""Tests for debouncing the reports that a member gossips to the whole ring while it updates."""

from __future__ import annotations

from pathlib import Path

from msgspec.structs import replace

from hart.root import Root
from supervisor.cluster.rollout.core.steps import LocalState, MemberReport, RolloutStep
from supervisor.cluster.rollout.member import REASON_DEBOUNCE_S
from supervisor.model.spec.spec import ServiceGroup
from tests.support.supervisor.simulated_supervisor import simulated


def make_state(reason: str, *, serving: bool = False) -> LocalState:
    return LocalState(
        report=replace(MemberReport(), step=RolloutStep.SWITCHING, reason=reason, serving=serving)
    )


def test_transient_reason_is_debounced_and_lasting_reason_is_published(tmp_path: Path) -> None:
    with simulated(Root(tmp_path)) as host:
        member = host.internals.rollout_driver.get_local_member(ServiceGroup("web", "default"))
        # `refresh` returns whether the report is published.
        assert member.refresh(make_state("draining"), now=10)
        assert not member.refresh(make_state("stopping"), now=12)
        assert not member.refresh(make_state("starting"), now=12.1)
        assert member.refresh(make_state("health-check period", serving=True), now=12.2), (
            "a change of `serving` is published immediately"
        )
        assert not member.refresh(make_state("1 check", serving=True), now=13)
        assert member.refresh(make_state("2 checks", serving=True), now=13 + REASON_DEBOUNCE_S), (
            "a reason that keeps changing is published after the debounce time"
        )
        assert member.local_state.report.reason == "2 checks"
