"""Tests of deriving notification events from two successive states of a cluster."""

from __future__ import annotations

from msgspec.structs import replace

from supervisor.features.notifications.core.events import (
    DAY_S,
    RingState,
    RolloutSnapshot,
    add_page_link,
    detect_events,
    iter_expiring,
)
from supervisor.features.notifications.message import describe_event

ROLLOUT = RolloutSnapshot(
    rollout_id="x", status="rolling", reason="", target="t/web/2", started_by="ann"
)
EXPIRES_AT = 1_800_000_000.0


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


def test_warnings_are_issued_once_at_14_and_2_days_before_expiry() -> None:
    warning_days = [
        day
        for day in range(30, -2, -1)
        for _ in iter_expiring(
            {"x": EXPIRES_AT}, EXPIRES_AT - (day + 1) * DAY_S, EXPIRES_AT - day * DAY_S
        )
    ]  # Poll once a day.
    assert warning_days == [14, 2]


def test_renewed_or_short_lived_credential_produces_no_event() -> None:
    before = RingState(expiry_times={"token": EXPIRES_AT}, at=EXPIRES_AT - 15 * DAY_S)
    # An unchanged token crosses the 14-day threshold and produces an event.
    now = EXPIRES_AT - 14 * DAY_S
    assert [
        event.detail["until"]
        for event in detect_events(
            before, RingState(expiry_times={"token": EXPIRES_AT}, at=now), now
        )
    ] == ["2027-01-15"]
    assert (
        # A renewed token has a different expiry time.
        detect_events(before, RingState(expiry_times={"token": EXPIRES_AT + 1}, at=now), now) == []
    )
    assert (
        # A token issued for one day never crosses a threshold.
        detect_events(RingState(at=now), RingState(expiry_times={"new": now + DAY_S}, at=now), now)
        == []
    )
