"""When a service uses a relay, and where the relay points."""

from dataclasses import replace

import pytest

from hart.relay.route import Route
from supervisor.model.groups.census import build_census
from supervisor.model.groups.relay_routes import choose_route, needs_relay
from tests.support.ring.census import make_group_member

GROUP = "redis.default"
FIRST, SECOND = (make_group_member(f"h{number}", port=number) for number in (1, 2))


@pytest.mark.parametrize(
    ("leader", "known_leader", "has_electors", "is_starting", "expected"),
    [
        pytest.param("", None, False, True, False, id="single server"),
        pytest.param("a", None, True, True, True, id="start"),
        pytest.param("", None, True, True, True, id="start during an election"),
        pytest.param("a", "", True, False, True, id="server becomes replicated"),
        pytest.param("b", "a", True, False, True, id="change of leader"),
        pytest.param("a", "a", True, False, False, id="upgrade"),
        pytest.param("a", None, True, False, False, id="upgrade without a recorded leader"),
        pytest.param("", "a", True, False, False, id="election"),
    ],
)
def test_a_relay_is_added_at_a_start_or_for_a_new_leader(
    leader, known_leader, has_electors, is_starting, expected
) -> None:
    assert expected is needs_relay(
        leader=leader, known_leader=known_leader, has_electors=has_electors, is_starting=is_starting
    )


def choose(members, leader=None, server=None, own_ips=()):
    census = build_census(members)
    if leader is not None:
        census = replace(census, leaders={GROUP: (leader.sys.member_id, 1)})
    route = choose_route(Route(port=9, owner=None, server=server), census, GROUP, own_ips)
    return route.server, route.is_leader


def test_the_route_points_to_the_leader_and_to_loopback_if_that_is_local() -> None:
    assert choose([FIRST, SECOND], SECOND) == ((SECOND.sys.ip, 2), True)
    assert choose([FIRST, SECOND], SECOND, own_ips=[SECOND.sys.ip]) == (("127.0.0.1", 2), True)


def test_without_a_leader_the_route_keeps_its_server_while_that_is_a_member() -> None:
    last = (SECOND.sys.ip, 2)
    assert choose([FIRST, replace(SECOND, serving=False)], server=last) == (last, False)
    assert choose([], server=last) == (last, False)
    assert choose([FIRST], server=last) == ((FIRST.sys.ip, 1), False)
    assert choose([FIRST, SECOND]) == ((FIRST.sys.ip, 1), False)
