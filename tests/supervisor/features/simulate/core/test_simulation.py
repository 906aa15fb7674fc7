"""Tests for the rollout simulator, which predicts a rollout's outcome under injected faults."""

from __future__ import annotations

from dataclasses import replace

import pytest

from hart.ident import Ident
from steadlib.errors import FormatError
from supervisor.cluster.rollout.core.document import Rollout, RosterEntry
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.features.simulate.core.simulation import (
    Injection,
    MemberProfile,
    simulate_rollout,
    summarize_runs,
)
from supervisor.features.simulate.messages import RehearsalSummary
from supervisor.model.spec.spec import ServiceGroup
from supervisor.model.spec.update_policy import AbsentPolicy, Amount, Policy

OLD, NEW = (
    RolloutTarget(Ident("t", "web", "1.0", f"2026010100000{number}"), 0) for number in (1, 2)
)
NAMES = [f"h{number}" for number in range(5)]
SHORT_DEADLINES = Policy(deadline_s=40.0, progress_s=60.0)  # Keeps the simulated time short.


def simulate(*faults: str, policy: Policy | None = None, runs: int = 1) -> RehearsalSummary:
    """Simulate a rollout to five hosts.

    In a fault, `:N` is a time in seconds and `@HOST` selects one host. A release that "sickens"
    becomes unhealthy after it has started.
    """
    profiles = [
        MemberProfile(id=name.encode().ljust(16), name=name, running_state=OLD, start_s=2.0)
        for name in NAMES
    ]
    rollout = Rollout(
        group=ServiceGroup("web", "default"),
        id="x",
        target=NEW,
        base=OLD,
        roster=tuple(RosterEntry(profile.id, profile.name) for profile in profiles),
        policy=policy or Policy(),
    )
    return summarize_runs(
        rollout,
        simulate_rollout(
            rollout, profiles, [Injection.parse(text) for text in faults], range(runs)
        ),
    )


def test_successful_rollout_takes_the_sum_of_its_member_updates() -> None:
    """Five members are updated one at a time, and each takes about 13 seconds."""
    summary = simulate()
    assert summary.results == ["done"]
    assert summary.has_stuck_run is False
    assert summary.most_unavailable == 1
    assert summary.lowest_serving == 4
    shortest, longest = summary.duration_range_s  # type: ignore[misc]
    assert 60 < shortest <= longest < 100


def test_updating_two_members_at_a_time_is_faster_but_reduces_capacity() -> None:
    summary = simulate(policy=Policy(max_unavailable=Amount(2)))
    assert (summary.most_unavailable, summary.lowest_serving) == (2, 3)
    # One member at a time takes more than 60 s.
    assert summary.duration_range_s[1] < 60  # type: ignore[index]


@pytest.mark.parametrize(
    "fault", ["fails=crash", "fails=never-ready", "fails=sickens:3", "fails=crash@h3"]
)
def test_failing_release_is_rolled_back_with_at_most_one_member_unavailable(fault: str) -> None:
    summary = simulate(fault, policy=SHORT_DEADLINES)
    assert (summary.results, summary.has_stuck_run, summary.most_unavailable) == (
        ["rolled back"],
        False,
        1,
    )


@pytest.mark.parametrize("fault", ["silent=h2", "dies=h2"])
def test_unreachable_member_blocks_the_rollout_unless_the_policy_skips_it(fault: str) -> None:
    summary = simulate(fault, policy=SHORT_DEADLINES)
    assert (summary.has_stuck_run, summary.results) == (True, ["does not end by itself"])
    assert "h2 has been unreachable" in str(summary.reason)
    summary = simulate(
        fault,
        policy=replace(
            SHORT_DEADLINES, absent=AbsentPolicy(after_s=60.0, share=Amount(20, percent=True))
        ),
    )
    assert (summary.has_stuck_run, summary.results) == (False, ["done"])


def test_slow_member_fails_only_if_it_misses_the_deadline() -> None:
    assert simulate("slow=h1:20", policy=SHORT_DEADLINES).results == ["done"]
    assert simulate("slow=h1:60", policy=SHORT_DEADLINES).results == ["rolled back"]


@pytest.mark.parametrize(
    "text",
    [
        "",
        "fails",
        "fails=oddly",
        "slow=h1",
        "slow=h1:soon",
        "dies=",
        "fails=crash:-1",
        "explodes=h1",
    ],
)
def test_an_unknown_fault_is_refused_with_an_example(text: str) -> None:
    with pytest.raises(FormatError, match="not a known fault") as caught:
        Injection.parse(text)
    # An error's `next` is the step that it suggests to the user.
    assert "fails=crash" in str(caught.value.next)


def test_fault_for_an_unknown_host_is_refused() -> None:
    """Otherwise a misspelled host name would produce a misleading successful simulation."""
    with pytest.raises(FormatError, match="h9"):
        simulate("dies=h9")
