"""Which release runs, and when it changes."""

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
RUNS_2 = ReleaseChoice(release=release(2))


def test_a_newer_head_is_taken() -> None:
    assert decide(SPEC, RUNS_2, release(3)).target == release(3)


@pytest.mark.parametrize(
    ("spec", "choice", "head", "because"),
    [
        (replace(SPEC, strategy=Strategy.NONE), RUNS_2, release(3), "strategy is none"),
        (replace(SPEC, ident=release(2)), RUNS_2, release(3), "pinned to one release"),
        (SPEC, RUNS_2, None, "not in channel stable"),
        (SPEC, RUNS_2, release(2), "already running the latest release"),
        (SPEC, RUNS_2, release(1), "older"),
        (SPEC, replace(RUNS_2, quarantined=release(3)), release(3), "quarantine"),
        (
            SPEC,
            replace(RUNS_2, fallback_release=release(1)),
            release(3),
            "still in its health-check period",
        ),
    ],
)
def test_otherwise_it_stays_and_says_why(
    spec: ServiceSpec, choice: ReleaseChoice, head: Ident | None, because: str
) -> None:
    verdict = decide(spec, choice, head)
    assert verdict.target is None
    assert because in verdict.reason


def test_track_channel_goes_back_too() -> None:
    assert decide(
        replace(SPEC, condition=Condition.TRACK_CHANNEL), RUNS_2, release(1)
    ).target == release(1)


def test_a_head_that_moved_on_from_the_quarantined_one_is_tried() -> None:
    assert decide(SPEC, replace(RUNS_2, quarantined=release(3)), release(4)).target == release(4)


def test_a_recorded_release_stays_until_the_spec_names_something_else() -> None:
    """A crash or a reboot never upgrades."""
    assert keep_matching_choice(SPEC, RUNS_2) is RUNS_2
    assert keep_matching_choice(replace(SPEC, ident=Ident("t", "web", "2.0")), RUNS_2) is None


def test_who_changes_options_changes_no_release() -> None:
    """A service that takes turns never moves out of turn; any other takes the newest when nothing
    but that is asked.
    """
    assert keeps_release(SPEC, has_options=True)
    assert not keeps_release(SPEC, has_options=False)
    assert keeps_release(replace(SPEC, strategy=Strategy.ROLLING), has_options=False)


@pytest.mark.parametrize(
    ("unanswered", "middle"), [(0, 60), (1, 120), (2, 240), (4, 600), (50, 600)]
)
def test_polls_are_spread_and_slow_down_while_nobody_answers(
    unanswered: int, middle: float
) -> None:
    assert next_poll_s(60, unanswered, 0.0) == pytest.approx(middle * 0.8)
    assert next_poll_s(60, unanswered, 0.5) == pytest.approx(middle)
    assert next_poll_s(60, unanswered, 1.0) == pytest.approx(middle * 1.2)


def test_after_a_loss_no_release_is_taken_because_it_is_there() -> None:
    """The newest may be in quarantine, or only prepared."""
    one, two = release(1), release(2)
    assert recover_release([one], "") == one
    assert recover_release([one, two], str(one)) == one
    assert recover_release([one, two], "") is None
    assert recover_release([one, two], str(release(3))) is None
    assert recover_release([], str(one)) == one, "it is installed again"
    assert recover_release([], "") is None


def test_a_quarantine_ends_when_the_channel_has_another_release() -> None:
    """Also when the one that failed comes back after that: somebody has promoted it again."""
    failed = ReleaseChoice(release=release(2), quarantined=release(3))
    assert expire_quarantine(failed, release(3), release(3)) == failed
    for previous_head in (None, release(2)):  # The failed release was never the head.
        assert expire_quarantine(failed, previous_head, release(2)) == failed
    assert "until channel stable has another release" in decide(SPEC, failed, release(3)).reason
    for head in (release(2), release(4), None):
        assert decide(
            SPEC, expire_quarantine(failed, release(3), head), release(3)
        ).target == release(3)


@pytest.mark.parametrize(
    ("spec", "runs", "channel", "found"),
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
    spec: ServiceSpec, runs: int, channel: str, found: Ident | None
) -> None:
    """What was seen in another channel than the service's says nothing."""
    available = ChannelHead(release=release(3), channel=channel, seen_at=1.0)
    assert find_available_update(spec, ReleaseChoice(release=release(runs)), available) == found
    assert (
        find_available_update(spec, None, available)
        is find_available_update(spec, RUNS_2, None)
        is None
    )


def test_a_depot_is_asked_rarely_where_nothing_follows_from_it() -> None:
    quiet = replace(SPEC, strategy=Strategy.NONE)
    assert [poll_period_s(SPEC, period) for period in (1, 60, 1e6)] == [1, 60, 1e6]
    assert [poll_period_s(quiet, period) for period in (1, 60, 7200, 1e6)] == [
        60,
        3600,
        86_400,
        1e6,
    ]
    assert (get_polled_ident(SPEC), get_polled_ident(replace(SPEC, ident=release(2)))) == (
        SPEC.ident,
        SPEC.ident,
    )
