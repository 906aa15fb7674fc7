"""Tests of warnings about expiring certificates and tokens."""

from __future__ import annotations

from supervisor.features.notifications.core.events import RingState, detect_events
from supervisor.features.notifications.core.expiry import DAY_S, iter_expiring

EXPIRES_AT = 1_800_000_000.0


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
