"""One member looks at the targets of all hosts in a target group, and tells the others which get no
requests.
"""

import pytest

from steadlib.limits import RING_FACT_MAX
from steadlib.wire import encode
from supervisor.model.lifecycle.registration import TargetReading, TargetState
from supervisor.service.balancers.core.unhealthy_targets import (
    encode_fact,
    find_polled_targets,
    find_unhealthy_targets,
    parse_fact,
)
from tests.support.supervisor.balancer_targets import WEB, A, B, C, host


def test_one_member_looks_for_all_living_hosts():
    told = {A: host("i-1:80"), B: host("i-2:80", "i-2:81"), C: host("i-3:80")}
    assert find_polled_targets(told, {A, B}, A) == {WEB: {"i-1:80", "i-2:80", "i-2:81"}}
    assert find_polled_targets(told, {A, B}, B) == {}
    assert find_polled_targets(told, {B, C}, B) == {WEB: {"i-2:80", "i-2:81", "i-3:80"}}


def test_only_target_groups_are_looked_at():
    """Each look at an instance of Cloud Map costs a call."""
    assert find_polled_targets({A: host("web-i-1", balancer="aws-cloud-map:srv-1")}, {A}, A) == {}


def test_a_target_is_told_if_it_gets_no_requests():
    """Also one that somebody has deregistered. A group without a listener is no fault of its
    targets.
    """
    states = {
        "i-1:80": TargetState.HEALTHY,
        "i-2:80": TargetState.UNHEALTHY,
        "i-3:80": TargetState.UNUSED,
        "i-5:80": TargetState.UNHEALTHY,
    }
    found = {target: TargetReading(state) for target, state in states.items()}
    assert find_unhealthy_targets(["i-1:80", "i-2:80", "i-3:80", "i-4:80"], found) == {
        "i-2:80",
        "i-4:80",
    }


def test_facts_of_any_host():
    assert parse_fact(encode_fact([(WEB, "i-1:80")])) == {(WEB, "i-1:80")}
    many = encode_fact((WEB, f"i-{number:017x}:80") for number in range(1000))
    assert len(many) <= RING_FACT_MAX
    assert len(parse_fact(many)) > 50


@pytest.mark.parametrize(
    "bad", [b"", b"\xc0", encode({}), encode({"targets": 4}), encode({"targets": [["a"]]})]
)
def test_an_unreadable_fact_tells_nothing(bad):
    assert parse_fact(bad) == frozenset()
