"""What a member publishes in its turn: every host of the ring reads it."""

from __future__ import annotations

from pathlib import Path

from msgspec.structs import replace

from hart.root import Root
from supervisor.cluster.rollout.core.steps import LocalState, MemberReport, RolloutStep
from supervisor.cluster.rollout.member import REASON_DEBOUNCE_S
from supervisor.model.spec.spec import ServiceGroup
from tests.support.supervisor.simulated_supervisor import simulated


def saying(because: str, *, serving: bool = False) -> LocalState:
    return LocalState(
        report=replace(MemberReport(), step=RolloutStep.SWITCHING, reason=because, serving=serving)
    )


def test_a_reason_that_passes_is_not_published_and_one_that_lasts_is(tmp_path: Path) -> None:
    with simulated(Root(tmp_path)) as host:
        part = host.inside.rollout_driver.get_local_member(ServiceGroup("web", "default"))
        assert part.refresh(saying("draining"), 10)
        assert not part.refresh(saying("stopping"), 12)
        assert not part.refresh(saying("starting"), 12.1)
        assert part.refresh(saying("health-check period", serving=True), 12.2), (
            "others decide by this"
        )
        assert not part.refresh(saying("1 check", serving=True), 13)
        assert part.refresh(saying("2 checks", serving=True), 13 + REASON_DEBOUNCE_S), (
            "also one whose words keep changing"
        )
        assert part.local_state.report.reason == "2 checks"
