"""Tests for deciding whether a member of a bound group has stopped."""

from dataclasses import replace

import pytest

from hart.ident import Ident
from supervisor.gossip.messages import MemberHealth
from supervisor.model.groups.census import Census, GroupMember, Sys, build_census
from supervisor.model.spec.spec import ServiceGroup
from supervisor.model.template_rendering.core.lost_servers import has_stopped

ALIVE = MemberHealth.ALIVE
SERVER = GroupMember(
    group=ServiceGroup.parse("db.default"),
    pkg=Ident.parse("t/db/1/20260101000000"),
    sys=Sys(version="", member_id="01", ip="192.0.2.1", hostname="h1"),
    state="ready",
)


@pytest.mark.parametrize(
    ("fields", "is_stopped"),
    [
        ({"state": "down", "is_inactive": True}, True),
        ({"state": "waiting"}, True),
        ({"state": "waiting", "is_restarting": True}, False),
        ({"state": "ready"}, False),  # It fails its health check, or has been withdrawn.
        ({"state": "draining"}, False),
        ({"state": ""}, False),  # Its fact is stale.
    ],
)
def test_a_server_that_is_not_serving_may_not_have_stopped(fields, is_stopped):
    census = build_census([replace(SERVER, **fields)])
    assert has_stopped(SERVER, census, host_health=ALIVE, is_published=True) is is_stopped


@pytest.mark.parametrize("health", [MemberHealth.SUSPECT, MemberHealth.DEAD, None])
def test_a_server_that_is_out_of_reach_may_have_started_again(health):
    census = build_census([replace(SERVER, state="down")])
    assert not has_stopped(SERVER, census, host_health=health, is_published=True)


def test_a_missing_server_has_stopped_only_if_its_host_has_unloaded_it():
    assert has_stopped(SERVER, Census(), host_health=ALIVE, is_published=False)
    assert not has_stopped(SERVER, Census(), host_health=ALIVE, is_published=True)
    rebooting = Census(rebooting=(SERVER,))
    assert not has_stopped(SERVER, rebooting, host_health=ALIVE, is_published=False)
