"""Tests for finding the load balancer targets that a crashed host has left registered.

Each host publishes its targets to the cluster in a record called a fact. One surviving host removes
the orphaned targets, and only after the crashed host's cloud instance has terminated.
"""

import pytest

from steadlib.limits import RING_FACT_MAX
from supervisor.features.target_watch.core.stale_targets import HostTargets, find_orphaned_targets
from supervisor.model.spec.load_balancer import strip_balancer_options
from tests.support.supervisor.balancer_targets import WEB, A, B, C, D, make_host_targets


def test_first_live_host_on_same_load_balancer_removes_orphaned_targets():
    targets_by_host = {
        A: make_host_targets("10.0.0.9:1", balancer="aws-target-group:other"),
        B: make_host_targets("10.0.0.2:80"),
        C: make_host_targets("10.0.0.3:80"),
        D: make_host_targets("10.0.0.4:80"),
    }
    # D has crashed. A uses another load balancer, so B is the first live host on WEB.
    live_hosts = {A, B, C}
    assert [
        find_orphaned_targets(targets_by_host, live_hosts, host_id) for host_id in (A, B, C)
    ] == [
        {},
        {D: [(WEB, "10.0.0.4:80")]},
        {},
    ]
    # Once B has crashed too, C cleans up after both.
    assert find_orphaned_targets(targets_by_host, live_members={A, C}, own_id=C) == {
        B: [(WEB, "10.0.0.2:80")],
        D: [(WEB, "10.0.0.4:80")],
    }


def test_target_registered_by_live_host_is_kept():
    """A new instance may have the address of the dead one."""
    targets_by_host = {
        A: make_host_targets("10.0.0.4:80"),
        D: make_host_targets("10.0.0.4:80", "10.0.0.4:81"),
    }
    assert find_orphaned_targets(targets_by_host, live_members={A}, own_id=A) == {
        D: [(WEB, "10.0.0.4:81")]
    }


def test_targets_of_host_without_instance_id_are_kept():
    """Without a cloud instance ID, there is no way to verify that the host has terminated."""
    assert (
        find_orphaned_targets(
            {A: make_host_targets("10.0.0.1:80"), D: make_host_targets("10.0.0.4:80", instance="")},
            live_members={A},
            own_id=A,
        )
        == {}
    )


@pytest.mark.slow
def test_fact_round_trips_within_size_limit_and_invalid_facts_are_ignored():
    """A host with a newer version may publish load balancer types that this one does not know."""
    targets = make_host_targets("10.0.0.4:80")
    assert HostTargets.parse(targets.body()) == targets
    for invalid in (
        b"",
        b"\xc0",
        HostTargets(targets=(("later-kind:x", "y"),)).body(),
        # A target must be a string.
        make_host_targets(4).body(),
    ):
        assert HostTargets.parse(invalid) is None
    assert (
        len(make_host_targets(*(f"10.0.{number}.1:80" for number in range(900))).body())
        <= RING_FACT_MAX
    )
    # Only options that identify the load balancer are kept. An unknown type gives "".
    assert (
        strip_balancer_options(f"{WEB},port=http,drain=3,region=eu-west-1"),
        strip_balancer_options("later-kind:x"),
    ) == (
        f"{WEB},region=eu-west-1",
        "",
    )
