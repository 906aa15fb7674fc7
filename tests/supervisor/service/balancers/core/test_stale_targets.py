"""What a crashed host has left in load balancers is removed by one member, and only when its
instance has ended.
"""

import pytest

from steadlib.limits import RING_FACT_MAX
from supervisor.service.balancers.core.stale_targets import (
    HostTargets,
    find_orphaned_targets,
    strip_balancer_options,
)
from tests.support.supervisor.balancer_targets import WEB, A, B, C, D, host


def test_the_first_living_member_with_the_same_load_balancer_removes_them():
    told = {
        A: host("10.0.0.9:1", balancer="aws-target-group:other"),
        B: host("10.0.0.2:80"),
        C: host("10.0.0.3:80"),
        D: host("10.0.0.4:80"),
    }
    living = {A, B, C}
    assert [find_orphaned_targets(told, living, each) for each in (A, B, C)] == [
        {},
        {D: [(WEB, "10.0.0.4:80")]},
        {},
    ]
    assert find_orphaned_targets(told, {A, C}, C) == {
        B: [(WEB, "10.0.0.2:80")],
        D: [(WEB, "10.0.0.4:80")],
    }


def test_a_target_that_a_living_host_has_registered_stays():
    """A new instance may have the address of the dead one."""
    told = {A: host("10.0.0.4:80"), D: host("10.0.0.4:80", "10.0.0.4:81")}
    assert find_orphaned_targets(told, {A}, A) == {D: [(WEB, "10.0.0.4:81")]}


def test_a_host_that_is_no_instance_cannot_be_checked():
    assert (
        find_orphaned_targets({A: host("10.0.0.1:80"), D: host("10.0.0.4:80", instance="")}, {A}, A)
        == {}
    )


@pytest.mark.slow
def test_facts_of_any_host():
    """A later version may know other load balancers; what is unreadable counts as nothing."""
    said = host("10.0.0.4:80")
    assert HostTargets.parse(said.body()) == said
    for bad in (b"", b"\xc0", HostTargets(targets=(("later-kind:x", "y"),)).body(), host(4).body()):
        assert HostTargets.parse(bad) is None
    assert len(host(*(f"10.0.{number}.1:80" for number in range(900))).body()) <= RING_FACT_MAX
    assert (
        strip_balancer_options(f"{WEB},port=http,drain=3,region=eu-west-1"),
        strip_balancer_options("later-kind:x"),
    ) == (
        f"{WEB},region=eu-west-1",
        "",
    )
