"""Tests for deciding whether a running service applies changed files immediately or waits."""

import pytest

from supervisor.model.template_rendering.core.restart_or_reload import FileAction
from supervisor.model.template_rendering.core.timing import (
    Change,
    Timing,
    choose_timing,
    has_new_leader,
)

RESTART, RELOAD = FileAction.RESTART, FileAction.RECONFIGURE


@pytest.mark.parametrize(
    ("action", "flags", "timing"),
    [
        (RESTART, "", Timing.NOW),
        # With the rolling strategy, members take turns, unless the operator skips the rollout.
        (RESTART, "is_rolling", Timing.IN_TURN),
        (RESTART, "is_rolling is_applied_at_once", Timing.NOW),
        # A change of leader never waits, because a former leader must stop at once.
        (RESTART, "is_rolling changes_leader lacks_strict_bind", Timing.NOW),
        # Without a leader or a required dependency (strict bind), the service could not start
        # again. It waits for them, unless the leader or its own configuration has changed.
        (RESTART, "lacks_leader", Timing.WHEN_BOUND),
        (RESTART, "lacks_leader changes_leader", Timing.NOW),
        (RESTART, "lacks_strict_bind", Timing.WHEN_BOUND),
        (RESTART, "lacks_strict_bind changes_config", Timing.NOW),
        # A client of stopped servers needs no turn, but it must be able to start again.
        (RESTART, "is_rolling has_lost_servers", Timing.NOW),
        (RESTART, "is_rolling has_lost_servers lacks_strict_bind", Timing.WHEN_BOUND),
        # A reload stops no process, unless the service has workers.
        (RELOAD, "is_rolling lacks_strict_bind", Timing.NOW),
        (RELOAD, "is_rolling has_workers", Timing.IN_TURN),
        # A starting process may have no signal handler yet.
        (RELOAD, "is_starting_up", Timing.WHEN_READY),
        (RELOAD, "is_starting_up changes_leader", Timing.NOW),
        (FileAction.REWRITE, "is_rolling has_workers is_starting_up", Timing.NOW),
    ],
)
def test_a_change_waits_only_if_applying_it_now_could_cause_an_outage(action, flags, timing):
    assert choose_timing(Change(action=action, **dict.fromkeys(flags.split(), True))) is timing


def test_a_leader_whose_address_arrives_after_its_lease_is_new():
    """`has_new_leader()` compares the old template values with the new ones."""
    lease_only = {"leader_term": 13, "leader": None}
    complete = {"leader_term": 13, "leader": {"sys": {"ip": "192.0.2.1"}}}
    assert has_new_leader(lease_only, complete)
    assert has_new_leader(complete, {**complete, "leader_term": 14})
    assert not has_new_leader(complete, complete)
    assert not has_new_leader(complete, lease_only)


@pytest.mark.parametrize(("is_unbound", "timing"), [(False, Timing.NOW), (True, Timing.WHEN_BOUND)])
def test_client_follows_a_new_leader_at_once_if_it_can_start(is_unbound, timing):
    change = Change(
        action=FileAction.RESTART,
        changes_bound_leader=True,
        is_rolling=True,
        lacks_strict_bind=is_unbound,
    )
    assert choose_timing(change) is timing
