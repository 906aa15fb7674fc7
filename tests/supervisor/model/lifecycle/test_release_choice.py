"""Tests for choosing the release that a service runs.

The "head" is the latest release in the service's channel. A release that was rolled back is
quarantined, so that it is not deployed again automatically.
"""

from __future__ import annotations

from dataclasses import replace

import pytest

from hart.ident import Ident
from supervisor.model.lifecycle.release_choice import (
    ChannelHead,
    ReleaseChoice,
    decide,
    expire_quarantine,
    find_available_update,
    get_polled_ident,
    keep_matching_choice,
    keeps_release,
    next_poll_s,
    poll_period_s,
    recover_release,
)
from supervisor.model.spec.spec import Condition, ServiceSpec, Strategy


def release(number: int, version: str = "1.0") -> Ident:
    return Ident("t", "web", version, f"2026010100000{number}")


SPEC = ServiceSpec(ident=Ident("t", "web"), strategy=Strategy.AT_ONCE)
RUNNING_2 = ReleaseChoice(release=release(2))


def test_newer_head_is_selected() -> None:
    assert decide(SPEC, RUNNING_2, release(3)).target == release(3)


@pytest.mark.parametrize(
    ("spec", "choice", "head", "reason"),
    [
        (replace(SPEC, strategy=Strategy.NONE), RUNNING_2, release(3), "strategy is none"),
        (replace(SPEC, ident=release(2)), RUNNING_2, release(3), "pinned to one release"),
        (SPEC, RUNNING_2, None, "not in channel stable"),
        (SPEC, RUNNING_2, release(2), "already running the latest release"),
        (SPEC, RUNNING_2, release(1), "older"),
        (SPEC, replace(RUNNING_2, quarantined=release(3)), release(3), "quarantine"),
        (
            SPEC,
            replace(RUNNING_2, fallback_release=release(1)),
            release(3),
            "still in its health-check period",
        ),
    ],
)
def test_skipped_update_has_a_reason(
    spec: ServiceSpec, choice: ReleaseChoice, head: Ident | None, reason: str
) -> None:
    verdict = decide(spec, choice, head)
    assert verdict.target is None
    assert reason in verdict.reason


def test_track_channel_allows_downgrades() -> None:
    assert decide(
        replace(SPEC, condition=Condition.TRACK_CHANNEL), RUNNING_2, release(1)
    ).target == release(1)


def test_head_newer_than_the_quarantined_release_is_selected() -> None:
    assert decide(SPEC, replace(RUNNING_2, quarantined=release(3)), release(4)).target == release(4)


def test_a_recorded_release_stays_until_the_spec_names_something_else() -> None:
    """A crash or a reboot never upgrades."""
    assert keep_matching_choice(SPEC, RUNNING_2) is RUNNING_2
    assert keep_matching_choice(replace(SPEC, ident=Ident("t", "web", "2.0")), RUNNING_2) is None


def test_changing_options_keeps_the_release() -> None:
    """Reloading without options selects the newest release, except with the rolling strategy."""
    assert keeps_release(SPEC, has_options=True)
    assert not keeps_release(SPEC, has_options=False)
    assert keeps_release(replace(SPEC, strategy=Strategy.ROLLING), has_options=False)


@pytest.mark.parametrize(("failures", "mean_s"), [(0, 60), (1, 120), (2, 240), (4, 600), (50, 600)])
def test_polling_has_jitter_and_backs_off_after_failures(failures: int, mean_s: float) -> None:
    """The period of 60 s doubles with each failure, up to 600 s, and varies by 20%."""
    assert next_poll_s(60, failures, random_fraction=0.0) == pytest.approx(mean_s * 0.8)
    assert next_poll_s(60, failures, random_fraction=0.5) == pytest.approx(mean_s)
    assert next_poll_s(60, failures, random_fraction=1.0) == pytest.approx(mean_s * 1.2)


def test_recovery_does_not_guess_among_installed_releases() -> None:
    """If the recorded choice is lost, the only installed release or the last one run is used.

    The newest installed release may be quarantined or not yet deployed.
    """
    one, two = release(1), release(2)
    assert recover_release([one], last_release="") == one
    assert recover_release([one, two], last_release=str(one)) == one
    assert recover_release([one, two], last_release="") is None
    assert recover_release([one, two], last_release=str(release(3))) is None
    assert recover_release([], last_release=str(one)) == one, "a missing release is reinstalled"
    assert recover_release([], last_release="") is None


def test_a_quarantine_ends_when_the_channel_has_another_release() -> None:
    """If the failed release later becomes the head again, it was promoted deliberately and is
    retried.
    """
    failed = ReleaseChoice(release=release(2), quarantined=release(3))
    assert expire_quarantine(failed, previous_head=release(3), head=release(3)) == failed
    for previous_head in (None, release(2)):  # The failed release was never the head.
        assert expire_quarantine(failed, previous_head, release(2)) == failed
    assert "until channel stable has another release" in decide(SPEC, failed, release(3)).reason
    for head in (release(2), release(4), None):
        assert decide(
            SPEC, expire_quarantine(failed, previous_head=release(3), head=head), release(3)
        ).target == release(3)


@pytest.mark.parametrize(
    ("spec", "running", "channel", "expected"),
    [
        (SPEC, 2, "stable", release(3)),
        (replace(SPEC, strategy=Strategy.NONE), 2, "stable", release(3)),
        (replace(SPEC, ident=release(2)), 2, "stable", release(3)),
        (SPEC, 3, "stable", None),
        (SPEC, 4, "stable", None),
        (replace(SPEC, condition=Condition.TRACK_CHANNEL), 4, "stable", release(3)),
        (SPEC, 2, "dev", None),
    ],
)
def test_a_newer_release_is_shown_for_every_strategy(
    spec: ServiceSpec, running: int, channel: str, expected: Ident | None
) -> None:
    """The head is release 3. It is ignored if it was observed in a different channel."""
    available = ChannelHead(release=release(3), channel=channel, seen_at=1.0)
    assert (
        find_available_update(spec, ReleaseChoice(release=release(running)), available) == expected
    )
    assert (
        # Without a running release or without a head, there is no update.
        find_available_update(spec, None, available)
        is find_available_update(spec, RUNNING_2, None)
        is None
    )


def test_depot_is_polled_less_often_without_automatic_updates() -> None:
    """The period is then 60 times as long, up to a day, but never shorter than configured."""
    manual = replace(SPEC, strategy=Strategy.NONE)
    assert [poll_period_s(SPEC, period) for period in (1, 60, 1e6)] == [1, 60, 1e6]
    assert [poll_period_s(manual, period) for period in (1, 60, 7200, 1e6)] == [
        60,
        3600,
        86_400,
        1e6,
    ]
    # A service that is pinned to one release still polls for any release of its package.
    assert (get_polled_ident(SPEC), get_polled_ident(replace(SPEC, ident=release(2)))) == (
        SPEC.ident,
        SPEC.ident,
    )
