"""Tests for detecting load balancer targets that receive no traffic.

One host polls the targets of all hosts in an AWS target group. It publishes the unhealthy ones to
the cluster in a record called a fact.
"""

import pytest

from steadlib.limits import RING_FACT_MAX
from steadlib.wire import encode
from supervisor.features.target_watch.core.unhealthy_targets import (
    encode_fact,
    find_polled_targets,
    find_unhealthy_targets,
    parse_fact,
)
from supervisor.model.lifecycle.registration import TargetReading, TargetState
from tests.support.supervisor.balancer_targets import WEB, A, B, C, make_host_targets


def test_first_live_host_polls_targets_of_all_live_hosts():
    targets_by_host = {
        A: make_host_targets("i-1:80"),
        B: make_host_targets("i-2:80", "i-2:81"),
        C: make_host_targets("i-3:80"),
    }
    assert find_polled_targets(targets_by_host, live_members={A, B}, own_id=A) == {
        WEB: {"i-1:80", "i-2:80", "i-2:81"}
    }
    assert find_polled_targets(targets_by_host, live_members={A, B}, own_id=B) == {}
    assert find_polled_targets(targets_by_host, live_members={B, C}, own_id=B) == {
        WEB: {"i-2:80", "i-2:81", "i-3:80"}
    }


def test_only_target_groups_are_polled():
    """Polling Cloud Map would cost one API call per instance."""
    assert (
        find_polled_targets(
            {A: make_host_targets("web-i-1", balancer="aws-cloud-map:srv-1")},
            live_members={A},
            own_id=A,
        )
        == {}
    )


def test_unhealthy_and_deregistered_targets_are_reported():
    """UNUSED means that the group has no listener, which is not the target's fault."""
    states = {
        "i-1:80": TargetState.HEALTHY,
        "i-2:80": TargetState.UNHEALTHY,
        "i-3:80": TargetState.UNUSED,
        "i-5:80": TargetState.UNHEALTHY,
    }
    readings = {target: TargetReading(state) for target, state in states.items()}
    # i-4 has no reading, so it is deregistered. i-5 is not one of the targets to check.
    assert find_unhealthy_targets(["i-1:80", "i-2:80", "i-3:80", "i-4:80"], readings) == {
        "i-2:80",
        "i-4:80",
    }


def test_fact_round_trips_and_is_truncated_to_size_limit():
    assert parse_fact(encode_fact([(WEB, "i-1:80")])) == {(WEB, "i-1:80")}
    large_fact = encode_fact((WEB, f"i-{number:017x}:80") for number in range(1000))
    assert len(large_fact) <= RING_FACT_MAX
    assert len(parse_fact(large_fact)) > 50, "truncation must keep a useful number of targets"


@pytest.mark.parametrize(
    "body", [b"", b"\xc0", encode({}), encode({"targets": 4}), encode({"targets": [["a"]]})]
)
def test_invalid_fact_parses_as_empty(body):
    assert parse_fact(body) == frozenset()
