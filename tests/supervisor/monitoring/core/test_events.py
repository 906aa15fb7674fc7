"""Events of a ring: what has happened."""

from __future__ import annotations

from msgspec.structs import replace

from supervisor.monitoring.notifications.core.events import (
    RingState,
    RolloutSnapshot,
    add_page_link,
    detect_events,
)
from supervisor.monitoring.notifications.message import describe_event

NEWS = RolloutSnapshot(
    rollout_id="x", status="rolling", reason="", target="t/web/2", started_by="ann"
)


def kinds(before: RingState, now: RingState) -> list[str]:
    return [str(event.kind) for event in detect_events(before, now, 100.0)]


def rollout(word: str, change: str = "x") -> RingState:
    return RingState(rollouts={"web.default": replace(NEWS, status=word, rollout_id=change)})


def test_a_rollout_is_told_from_its_start_to_its_end() -> None:
    """Nothing is told twice, and an end between two looks is not missed."""
    assert kinds(RingState(), rollout("preparing")) == ["rollout started"]
    assert kinds(rollout("preparing"), rollout("rolling")) == []
    assert kinds(rollout("rolling"), rollout("halted")) == ["rollout halted"]
    assert kinds(rollout("rolling"), rollout("failed")) == ["rollout failed"]
    assert kinds(rollout("halted"), rollout("halted")) == []
    assert kinds(rollout("turning back"), rollout("rolled back")) == ["rollout rolled back"]
    assert kinds(rollout("done", "w"), rollout("done")) == ["rollout started", "rollout done"]


def test_a_rollback_does_not_announce_the_release_that_it_takes_back() -> None:
    (event,) = detect_events(
        RingState(), RingState(rollouts={"web.default": replace(NEWS, is_rollback=True)}), 100.0
    )
    assert describe_event(event) == "The rollback of web.default from t/web/2 was started by ann."


def test_a_configuration_that_failed_is_told_once_with_the_page_of_its_group() -> None:
    undone = RingState(config_rollbacks={"web.default": (3, "version 2 failed on h1: exit code 1")})
    (event,) = detect_events(RingState(), undone, 100.0)
    assert kinds(undone, undone) == kinds(undone, RingState()) == []
    assert describe_event(add_page_link(event, "https://h1:9631")).splitlines() == [
        (
            "The configuration of web.default was rolled back: version 2 failed on h1: "
            "exit code 1. Next: stead config history web.default"
        ),
        "https://h1:9631/groups/web.default",
    ]
    assert "page" not in add_page_link(event, "").detail
