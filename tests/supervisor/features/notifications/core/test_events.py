"""Tests of deriving notification events from two successive states of a cluster."""

from __future__ import annotations

from msgspec.structs import replace

from supervisor.features.notifications.core.events import (
    RingState,
    RolloutSnapshot,
    add_page_link,
    detect_events,
)
from supervisor.features.notifications.message import describe_event

ROLLOUT = RolloutSnapshot(
    rollout_id="x", status="rolling", reason="", target="t/web/2", started_by="ann"
)


def detect_kinds(before: RingState, now: RingState) -> list[str]:
    return [str(event.kind) for event in detect_events(before, now, at=100.0)]


def make_state(status: str, rollout_id: str = "x") -> RingState:
    return RingState(
        rollouts={"web.default": replace(ROLLOUT, status=status, rollout_id=rollout_id)}
    )


def test_each_rollout_transition_produces_its_event_once() -> None:
    """A rollout that starts and finishes between two polls produces both events."""
    assert detect_kinds(RingState(), make_state("preparing")) == ["rollout started"]
    assert detect_kinds(make_state("preparing"), make_state("rolling")) == []
    assert detect_kinds(make_state("rolling"), make_state("halted")) == ["rollout halted"]
    assert detect_kinds(make_state("rolling"), make_state("failed")) == ["rollout failed"]
    assert detect_kinds(make_state("halted"), make_state("halted")) == []
    assert detect_kinds(make_state("turning back"), make_state("rolled back")) == [
        "rollout rolled back"
    ]
    assert detect_kinds(make_state("done", rollout_id="w"), make_state("done")) == [
        "rollout started",
        "rollout done",
    ]


def test_rollback_event_names_the_release_being_rolled_back() -> None:
    (event,) = detect_events(
        RingState(),
        RingState(rollouts={"web.default": replace(ROLLOUT, is_rollback=True)}),
        at=100.0,
    )
    assert describe_event(event) == "The rollback of web.default from t/web/2 was started by ann."


def test_configuration_rollback_is_reported_once_with_a_link_to_its_group() -> None:
    rolled_back = RingState(
        config_rollbacks={"web.default": (3, "version 2 failed on h1: exit code 1")}
    )
    (event,) = detect_events(RingState(), rolled_back, at=100.0)
    assert detect_kinds(rolled_back, rolled_back) == detect_kinds(rolled_back, RingState()) == []
    assert describe_event(add_page_link(event, "https://h1:9631")).splitlines() == [
        (
            "The configuration of web.default was rolled back: version 2 failed on h1: "
            "exit code 1. Next: stead config history web.default"
        ),
        "https://h1:9631/groups/web.default",
    ]
    assert "page" not in add_page_link(event, "").detail
