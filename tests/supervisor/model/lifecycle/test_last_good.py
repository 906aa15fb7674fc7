"""Tests for choosing the last known good release and settings to which a service rolls back."""

from __future__ import annotations

from dataclasses import replace

import pytest

from hart.ident import Ident
from supervisor.model.lifecycle.last_good import NO_GOOD_STATES, GoodState, GoodStates, restore_spec
from supervisor.model.spec.spec import Bind, DesiredState, ServiceSpec, Strategy

ONE, TWO, THREE = (Ident("t", "web", "1.0", f"2026010100000{number}") for number in (1, 2, 3))
SPEC = ServiceSpec(ident=Ident("t", "web"))


def make_state(release: Ident, spec: ServiceSpec = SPEC) -> GoodState:
    return GoodState(release, spec.render())


# Release ONE was the last to serve, and is stable: it has passed its health-check period.
# get_rollback_target() takes the failing state, and after_replacement() takes the replaced state.
STABLE = GoodStates(last_serving=make_state(ONE), last_stable=make_state(ONE))


def test_new_release_rolls_back_to_the_last_serving_release() -> None:
    assert STABLE.get_rollback_target(make_state(TWO)) == make_state(ONE)
    assert NO_GOOD_STATES.get_rollback_target(make_state(TWO)) is None, (
        "the first release has nothing to go back to"
    )


def test_stable_state_is_never_rolled_back() -> None:
    """A state that has passed its health-check period is restarted instead."""
    assert STABLE.get_rollback_target(make_state(ONE)) is None


def test_second_rollback_returns_to_the_last_stable_release() -> None:
    """The second release served for a moment, and was replaced by the third."""
    after = STABLE.after_replacement(make_state(TWO), is_serving=True, is_failing=False)
    assert after.get_rollback_target(make_state(THREE)) == make_state(TWO)
    assert after.without(make_state(THREE)).get_rollback_target(make_state(TWO)) == make_state(ONE)


def test_failing_release_is_not_a_rollback_target() -> None:
    """A release deployed as a fix must not be rolled back to the broken one."""
    assert (
        STABLE.after_replacement(
            make_state(ONE), is_serving=False, is_failing=True
        ).get_rollback_target(make_state(TWO))
        is None
    )
    assert STABLE.after_replacement(
        make_state(ONE), is_serving=False, is_failing=False
    ).get_rollback_target(make_state(TWO)) == make_state(ONE), "a stopped release is a valid target"


@pytest.mark.parametrize(
    ("spec", "is_equivalent"),
    [
        (replace(SPEC, binds=(Bind.parse("db:db.default"),)), False),
        (replace(SPEC, limits={"pids": 100.0}), False),
        (replace(SPEC, channel="dev", strategy=Strategy.AT_ONCE, desired=DesiredState.DOWN), True),
        (replace(SPEC, ident=ONE), True),
    ],
)
def test_states_differ_only_by_settings_that_affect_the_process(
    spec: ServiceSpec, is_equivalent: bool
) -> None:
    assert make_state(ONE, spec).is_equivalent(make_state(ONE)) is is_equivalent
    can_roll_back = STABLE.get_rollback_target(make_state(ONE, spec)) is not None
    assert can_roll_back == (not is_equivalent)


def test_state_saved_by_an_older_version_has_no_settings() -> None:
    assert GoodState(ONE).is_equivalent(make_state(ONE))
    assert restore_spec(replace(SPEC, ident=TWO, channel="dev"), GoodState(ONE)) == replace(
        SPEC, channel="dev"
    )


def test_restore_spec_applies_the_settings_of_the_good_state() -> None:
    """The ident is adjusted to match the good release.

    Unrelated settings keep their current values.
    """
    good = make_state(ONE, replace(SPEC, limits={"pids": 100.0}, channel="old"))
    assert restore_spec(replace(SPEC, ident=TWO, limits={"pids": 200.0}), good) == replace(
        SPEC, limits={"pids": 100.0}
    )
    assert restore_spec(replace(SPEC, ident=ONE), good) == replace(
        SPEC, ident=ONE, limits={"pids": 100.0}
    )
